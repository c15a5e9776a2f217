//! An archive in a bucket of Amazon S3, or of another service with its API.

use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use kvstore::config::system_ca_file;
use roxmltree::{Document, Node};
use ureq::Agent;
use ureq::http::{Request, StatusCode, Uri};
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

use super::credentials::{CredentialSource, variable};
use super::signature::{Unsigned, encode, sign};
use super::{Created, Page, Storage, StorageError};
use crate::args::S3Args;
use crate::backup::envelope::FILE_BYTES_MAX;
use crate::failure::Failure;
use crate::output::visible;
use crate::text_lines::read_small_file;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(10);

pub(super) struct Bucket {
    agent: Agent,
    scheme: String,
    host: String,
    /// The path of the bucket, which ends with a slash.
    root: String,
    name: String,
    prefix: String,
    region: String,
    credentials: CredentialSource,
}

fn transient(text: impl ToString) -> StorageError {
    StorageError { text: text.to_string(), is_transient: true }
}

impl Bucket {
    pub(super) fn new(name: &str, prefix: &str, args: &S3Args) -> Result<Bucket, Failure> {
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        if !region.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it)) {
            return Err(Failure::usage("AWS_REGION is invalid; write it like eu-central-1"));
        }
        let endpoint = (args.s3_endpoint.clone())
            .or_else(|| variable("AWS_ENDPOINT_URL_S3"))
            .or_else(|| variable("AWS_ENDPOINT_URL"));
        let (scheme, host, root) = locate(endpoint.as_deref(), name, &region)?;
        let credentials = CredentialSource::find(args.s3_credentials.as_deref())?;
        let roots = if scheme == "https" { trusted()? } else { RootCerts::new_with_certs(&[]) };
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(kvstore::tls::provider())
            .root_certs(roots);
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections_per_host(10)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(STALL_TIMEOUT))
            .timeout_per_write(Some(STALL_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT));
        let (agent, name, prefix) = (config.build().into(), name.to_owned(), prefix.to_owned());
        Ok(Bucket { agent, scheme, host, root, name, prefix, region, credentials })
    }

    /// Returns the status and the body. The status is a success, or else `expected`.
    fn send(
        &self,
        method: &str,
        (key, query): (&str, &str),
        body: &[u8],
        expected: Option<StatusCode>,
    ) -> Result<(StatusCode, Vec<u8>), StorageError> {
        let path = self.root.clone() + &Vec::from_iter(key.split('/').map(encode)).join("/");
        let mut headers = vec![("host", self.host.clone())];
        headers.extend((method == "PUT").then(|| ("if-none-match", "*".to_owned())));
        let unsigned = Unsigned { method, path: &path, query, headers, body };
        let credentials = self.credentials.get().map_err(transient)?;
        let headers = sign(unsigned, &credentials, &self.region, Timestamp::now());
        let separator = if query.is_empty() { "" } else { "?" };
        let url = format!("{}://{}{path}{separator}{query}", self.scheme, self.host);
        let request = Request::builder().method(method).uri(url);
        let request = headers.into_iter().fold(request, |it, (name, value)| it.header(name, value));
        let sent = match method {
            "PUT" => request.body(body).map(|it| self.agent.run(it)),
            _ => request.body(()).map(|it| self.agent.run(it)),
        };
        let failed = |error: &dyn std::error::Error| self.connection_failed(&error.to_string());
        let response = sent.map_err(|it| failed(&it))?.map_err(|it| failed(&it))?;
        let (head, body) = response.into_parts();
        let (mut reader, mut content) = (body.into_reader().take(FILE_BYTES_MAX), Vec::new());
        reader.read_to_end(&mut content).map_err(|it| failed(&it))?;
        if head.status.is_success() {
            return Ok((head.status, content));
        }
        let mut error = ErrorResponse::parse(head.status, &content);
        if (self.scheme.as_str(), head.status.as_u16(), error.code.as_str()) == ("http", 400, "") {
            error.message = "if the endpoint uses TLS, write https://".to_owned();
        }
        if Some(head.status) == expected && error.code != "NoSuchBucket" {
            return Ok((head.status, content));
        }
        let region = head.headers.get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        Err(error.explain(region.filter(|region| *region != self.region)))
    }

    fn connection_failed(&self, cause: &str) -> StorageError {
        let proxy = self.agent.config().proxy().map(|it| it.host());
        let advice = match proxy {
            _ if cause.contains("UnknownIssuer") => "; name its CA with AWS_CA_BUNDLE".to_owned(),
            _ if cause.contains("InvalidContentType") => {
                "; it has no TLS, so use http://".to_owned()
            }
            Some(proxy) => format!("; unless NO_PROXY lists it, the proxy {proxy} is used"),
            None => String::new(),
        };
        transient(format!("{}: {cause}{advice}", self.host))
    }

    fn send_for(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
        expected: StatusCode,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let key = format!("{}{path}", self.prefix);
        let (status, content) = self.send(method, (&key, ""), body, Some(expected))?;
        Ok((status != expected).then_some(content))
    }
}

impl Storage for Bucket {
    fn location(&self, path: &str) -> String {
        format!("s3://{}/{}{path}", self.name, self.prefix).trim_end_matches('/').to_owned()
    }

    fn prepare(&self, _: &str) -> Result<(), StorageError> {
        Ok(())
    }

    fn list(&self, directory: &str, token: Option<&str>) -> Result<Page, StorageError> {
        let prefix = format!("{}{directory}/", self.prefix);
        let token = token.map(|it| format!("continuation-token={}&", encode(it)));
        let query = format!("delimiter=%2F&list-type=2&prefix={}", encode(&prefix));
        let (_, content) =
            self.send("GET", ("", &(token.unwrap_or_default() + &query)), &[], None)?;
        let text = String::from_utf8_lossy(&content);
        let document = Document::parse(&text).ok();
        let invalid = || transient(format!("{} returned an invalid list of objects", self.host));
        let root = (document.as_ref().map(Document::root_element))
            .filter(|root| root.tag_name().name() == "ListBucketResult")
            .ok_or_else(invalid)?;
        let objects = root.children().filter(|node| node.tag_name().name() == "Contents");
        let files = objects.filter_map(|object| {
            let name = child(object, "Key")?.strip_prefix(&prefix)?;
            Some((name.to_owned(), child(object, "Size")?.parse().ok()?))
        });
        let next = (child(root, "IsTruncated") == Some("true"))
            .then(|| child(root, "NextContinuationToken").map(str::to_owned).ok_or_else(invalid));
        Ok(Page { files: files.collect(), next: next.transpose()? })
    }

    fn exists(&self, path: &str) -> Result<bool, StorageError> {
        Ok(self.send_for("HEAD", path, &[], StatusCode::NOT_FOUND)?.is_some())
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, StorageError> {
        self.send_for("GET", path, &[], StatusCode::NOT_FOUND)
    }

    fn create(&self, path: &str, content: &[u8]) -> Result<Created, StorageError> {
        let created = self.send_for("PUT", path, content, StatusCode::PRECONDITION_FAILED)?;
        Ok(created.map_or(Created::Exists, |_| Created::New))
    }

    fn remove(&self, path: &str) -> Result<(), StorageError> {
        self.send_for("DELETE", path, &[], StatusCode::NOT_FOUND).map(drop)
    }
}

fn child<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.tag_name().name() == name)?.text()
}

struct ErrorResponse {
    status: StatusCode,
    code: String,
    message: String,
}

impl ErrorResponse {
    fn parse(status: StatusCode, content: &[u8]) -> ErrorResponse {
        let text = String::from_utf8_lossy(content);
        let document = Document::parse(&text).ok();
        let field = |name| {
            let found = document.as_ref().and_then(|it| child(it.root_element(), name));
            visible(String::from_iter(found.unwrap_or_default().chars().take(300)).as_bytes())
        };
        ErrorResponse { status, code: field("Code"), message: field("Message") }
    }

    /// `region` is that of the bucket, if another one is configured.
    fn explain(self, region: Option<&str>) -> StorageError {
        let ErrorResponse { status, code, message } = self;
        let is_transient = status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED
            || matches!(status.as_u16(), 408 | 409 | 429)
            || code == "RequestTimeout";
        let mut text = if code.is_empty() { format!("HTTP status {status}") } else { code };
        if !message.is_empty() {
            text.extend([": ", message.trim_end_matches('.')]);
        }
        text.extend(region.map(|it| format!("; set AWS_REGION={}", visible(it.as_bytes()))));
        StorageError { text, is_transient }
    }
}

/// Returns the scheme, the host and the path of the bucket.
fn locate(
    endpoint: Option<&str>,
    bucket: &str,
    region: &str,
) -> Result<(String, String, String), Failure> {
    let amazon = format!("s3.{region}.amazonaws.com");
    let endpoint = match endpoint {
        Some(endpoint) => endpoint,
        // Amazon's certificate does not match a bucket with a dot in the host name.
        None if bucket.contains('.') => &format!("https://{amazon}"),
        None => return Ok(("https".to_owned(), format!("{bucket}.{amazon}"), "/".to_owned())),
    };
    let uri = endpoint.parse::<Uri>().ok().filter(|uri| uri.query().is_none());
    let parts = uri.as_ref().and_then(|uri| {
        let scheme = uri.scheme_str().filter(|it| matches!(*it, "http" | "https"))?;
        let host = uri.authority().map(|it| it.as_str()).filter(|it| !it.contains('@'))?;
        let root = format!("{}/{bucket}/", uri.path().trim_end_matches('/'));
        Some((scheme.to_owned(), host.to_owned(), root))
    });
    parts.ok_or_else(|| {
        Failure::usage("the endpoint of S3 is invalid")
            .hint("write --s3-endpoint or AWS_ENDPOINT_URL like https://s3.example.com:9000")
    })
}

fn trusted() -> Result<RootCerts, Failure> {
    let path = variable("AWS_CA_BUNDLE").map_or_else(system_ca_file, PathBuf::from);
    let failed = |text: String| {
        Failure::usage(text).hint("name a file of trusted CA certificates with AWS_CA_BUNDLE")
    };
    let text = read_small_file(&path).map_err(failed)?;
    let certificates =
        Vec::from_iter(parse_pem(text.as_bytes()).map_while(Result::ok).filter_map(|item| {
            if let PemItem::Certificate(certificate) = item { Some(certificate) } else { None }
        }));
    match certificates.is_empty() {
        true => Err(failed(format!("{} contains no certificate", path.display()))),
        false => Ok(RootCerts::new_with_certs(&certificates)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_in_the_host_name_only_at_amazon() {
        let locate = |endpoint, name| {
            let (scheme, host, root) = locate(endpoint, name, "eu-west-1").ok()?;
            Some(format!("{scheme}://{host}{root}"))
        };
        assert_eq!(locate(None, "b").unwrap(), "https://b.s3.eu-west-1.amazonaws.com/");
        assert_eq!(locate(None, "a.b").unwrap(), "https://s3.eu-west-1.amazonaws.com/a.b/");
        assert_eq!(locate(Some("http://h:9000/s3/"), "b").unwrap(), "http://h:9000/s3/b/");
        for invalid in ["h:9000", "ftp://h", "http://user:secret@h", "http://h?x"] {
            assert_eq!(locate(Some(invalid), "b"), None, "{invalid}");
        }
    }
}
