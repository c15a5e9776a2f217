//! Signs a request for S3 with AWS Signature Version 4.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

use super::credentials::Credentials;
use crate::snapshot::hex;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A request whose path and query are encoded, and whose query is sorted.
pub(super) struct Unsigned<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) query: &'a str,
    /// With names in lower case.
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: &'a [u8],
}

/// Encodes a name in a path, or a value in a query.
pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

/// Returns all headers of the request.
pub(super) fn sign(
    Unsigned { method, path, query, mut headers, body }: Unsigned<'_>,
    credentials: &Credentials,
    region: &str,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let (date, time) = (now.strftime("%Y%m%d").to_string(), now.strftime("%Y%m%dT%H%M%SZ"));
    let hash = digest::digest(&digest::SHA256, body);
    let body = hex(hash.as_ref());
    // A bucket with Object Lock requires a checksum in addition to the signature.
    headers
        .extend((method == "PUT").then(|| ("x-amz-checksum-sha256", BASE64_STANDARD.encode(hash))));
    headers.extend([("x-amz-content-sha256", body.clone()), ("x-amz-date", time.to_string())]);
    headers.extend(credentials.session_token.clone().map(|it| ("x-amz-security-token", it)));
    headers.sort();
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let names = Vec::from_iter(headers.iter().map(|(name, _)| *name)).join(";");
    let request = sha256([method, path, query, &lines, &names, &body].join("\n").as_bytes());
    let scope = [&date, region, "s3", "aws4_request"];
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{}\n{request}", scope.join("/"));
    let secret = format!("AWS4{}", credentials.secret).into_bytes();
    let signature = scope.into_iter().chain([text.as_str()]).fold(secret, |key, data| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), data.as_bytes()).as_ref().to_vec()
    });
    let (key_id, scope, signature) = (&credentials.key_id, scope.join("/"), hex(&signature));
    headers.push((
        "authorization",
        format!(
            "AWS4-HMAC-SHA256 Credential={key_id}/{scope},SignedHeaders={names},\
             Signature={signature}"
        ),
    ));
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example "GET Bucket (List Objects)" of the Amazon S3 API Reference.
    #[test]
    fn the_signature_is_that_of_the_specification() {
        let credentials = Credentials {
            key_id: "AKIAIOSFODNN7EXAMPLE".into(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            session_token: None,
        };
        let headers = vec![("host", "examplebucket.s3.amazonaws.com".to_owned())];
        let request =
            Unsigned { method: "GET", path: "/", query: "max-keys=2&prefix=J", headers, body: b"" };
        let now = "2013-05-24T00:00:00Z".parse().unwrap();
        let (_, authorization) = sign(request, &credentials, "us-east-1", now).pop().unwrap();
        let expected = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert!(authorization.ends_with(expected), "{authorization}");
    }
}
