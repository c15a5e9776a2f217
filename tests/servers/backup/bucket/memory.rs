//! A mock of S3 and of Google's XML API, which lists its objects in small pages.

use std::collections::BTreeMap;

use super::message::{Request, error, response};
use super::{Api, Fault};

const PAGE_OBJECTS: usize = 7;
const HEADERS: &str = "ETag: \"1\"\r\nLast-Modified: Sun, 27 Dec 2026 12:00:00 GMT\r\n";

#[derive(Default)]
pub(super) struct Objects(BTreeMap<String, Vec<u8>>);

fn decoded(text: &str) -> String {
    let text = text.replace('+', " ");
    let mut parts = text.split('%');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |done, part| {
        format!("{done}{}{}", char::from(u8::from_str_radix(&part[..2], 16).unwrap()), &part[2..])
    })
}

impl Objects {
    pub(super) fn respond(&mut self, request: &Request, api: Api, fault: Fault) -> Vec<u8> {
        let words = Vec::from_iter(request.head.split(' '));
        let Some(key) =
            words[1].strip_prefix("/backups").map(|it| decoded(it.trim_start_matches('/')))
        else {
            return error(request, 404, "NoSuchBucket");
        };
        // Google ignores `If-None-Match` in a write. The generation 0 means that no object exists.
        let (condition, login, version) = match api {
            Api::Google => {
                ("x-goog-if-generation-match: 0", "Bearer ey", "x-goog-generation: 7\r\n")
            }
            _ if fault == Fault::Versioned => {
                ("if-none-match: *", "AWS4", "x-amz-version-id: 7\r\n")
            }
            _ => ("if-none-match: *", "AWS4", ""),
        };
        let is_conditional = request.head.contains(condition) && fault != Fault::IgnoresConditions;
        match (words[0], self.0.get(&key)) {
            _ if !request.head.contains(&format!("authorization: {login}")) => {
                error(request, 401, "AuthenticationRequired")
            }
            ("GET", _) if key.starts_with('?') => {
                response(200, "", self.list(&key[1..]).as_bytes())
            }
            ("PUT", _) if fault == Fault::ReadOnly => error(request, 403, "AccessDenied"),
            ("PUT", _) if fault == Fault::RejectsConditions => {
                error(request, 501, "NotImplemented")
            }
            ("PUT", Some(_)) if is_conditional => error(request, 412, "PreconditionFailed"),
            ("PUT", _) => {
                self.0.insert(key, request.body.clone());
                response(200, &[HEADERS, version].concat(), b"")
            }
            ("DELETE", Some(_)) => {
                self.0.remove(&key);
                response(204, "", b"")
            }
            ("GET", Some(object)) => response(200, HEADERS, object),
            (_, Some(_)) => response(200, HEADERS, b""),
            ("GET" | "HEAD", None) if fault == Fault::HidesMissing => {
                error(request, 403, "AccessDenied")
            }
            (_, None) => error(request, 404, "NoSuchKey"),
        }
    }

    fn list(&self, query: &str) -> String {
        let field = |name| query.split('&').find_map(|it| it.strip_prefix(name)).unwrap_or("");
        let (prefix, after) = (field("prefix="), field("continuation-token="));
        let listed = self.0.iter().filter(|(key, _)| key.starts_with(prefix) && ***key > *after);
        let page = Vec::from_iter(listed.take(PAGE_OBJECTS));
        let objects = String::from_iter(page.iter().map(|(key, object)| {
            let time = "<LastModified>2026-12-27T12:00:00.000Z</LastModified>";
            format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", object.len())
        }));
        let next = page.get(PAGE_OBJECTS - 1).map_or(String::new(), |(key, _)| {
            format!("<NextContinuationToken>{key}</NextContinuationToken>")
                + "<IsTruncated>true</IsTruncated>"
        });
        format!("<ListBucketResult xmlns=\"urn:s3\">{objects}{next}</ListBucketResult>")
    }
}
