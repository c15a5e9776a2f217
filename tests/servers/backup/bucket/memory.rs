//! A mock of S3, of Google's XML API and of Azure, which lists its objects in small pages.

use std::collections::BTreeMap;
use std::time::SystemTime;

use super::message::{Request, error, response};
use super::{Api, Fault};

const PAGE_OBJECTS: usize = 7;
pub(super) const HEADERS: &str = "ETag: \"1\"\r\nLast-Modified: Sun, 27 Dec 2026 12:00:00 GMT\r\n";

#[derive(Default)]
pub(super) struct Objects {
    stored: BTreeMap<String, (Vec<u8>, SystemTime)>,
    /// The keys that are in an archive tier.
    pub(super) archived: Vec<String>,
}

fn decoded(text: &str) -> String {
    let text = text.replace('+', " ");
    let mut parts = text.split('%');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |done, part| {
        format!("{done}{}{}", char::from(u8::from_str_radix(&part[..2], 16).unwrap()), &part[2..])
    })
}

impl Objects {
    pub(super) fn keys(&self) -> Vec<String> {
        self.stored.keys().cloned().collect()
    }

    pub(super) fn respond(&mut self, request: &Request, api: Api, fault: Fault) -> Vec<u8> {
        let words = Vec::from_iter(request.head.split(' '));
        let target = words[1].trim_start_matches("/devstoreaccount1");
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let Some(key) = path.strip_prefix("/backups").map(|it| decoded(it.trim_start_matches('/')))
        else {
            return error(request, 404, "NoSuchBucket");
        };
        if query.contains("comp=batch") {
            return self.respond_to_batch(request, fault);
        }
        // Google ignores `If-None-Match` in a write. The generation 0 means that no object exists.
        let (condition, login, version) = match api {
            Api::Google => (
                "x-goog-if-generation-match: 0",
                "authorization: Bearer ey",
                "x-goog-generation: 7\r\n",
            ),
            Api::Azure => ("if-none-match: *", "sig=", ""),
            Api::S3 if fault == Fault::Versioned => {
                ("if-none-match: *", "authorization: AWS4", "x-amz-version-id: 7\r\n")
            }
            Api::S3 => ("if-none-match: *", "authorization: AWS4", ""),
        };
        let is_conditional = request.head.contains(condition) && fault != Fault::IgnoresConditions;
        // The status and the code of S3, Google and Azure.
        let refuse = |errors: [(u16, &str); 3]| {
            error(request, errors[api as usize].0, errors[api as usize].1)
        };
        let denied = (403, "AccessDenied");
        let locked = [denied, (403, "RetentionPolicyNotMet"), (409, "BlobImmutableDueToPolicy")];
        match (words[0], self.stored.get(&key)) {
            _ if !request.head.contains(login) => error(request, 401, "AuthenticationRequired"),
            ("GET", _) if key.is_empty() => {
                response(200, "", self.list(&decoded(query), api).as_bytes())
            }
            ("PUT", _) if fault == Fault::ReadOnly => error(request, 403, "AccessDenied"),
            ("PUT", _) if fault == Fault::RejectsConditions => {
                error(request, 501, "NotImplemented")
            }
            ("PUT" | "DELETE", Some(_)) if fault == Fault::RefusesDeletes => refuse(locked),
            ("PUT", Some(_)) if is_conditional => {
                let failed = (412, "PreconditionFailed");
                refuse([failed, failed, (409, "BlobAlreadyExists")])
            }
            ("PUT", _) => {
                self.stored.insert(key, (request.body.clone(), SystemTime::now()));
                response(200, &[HEADERS, version].concat(), b"")
            }
            ("DELETE", Some(_)) => {
                self.stored.remove(&key);
                response(204, "", b"")
            }
            ("GET", Some(_)) if self.archived.contains(&key) => {
                let offline = (403, "InvalidObjectState");
                refuse([offline, offline, (409, "BlobArchived")])
            }
            ("GET", Some((object, _))) => response(200, HEADERS, object),
            (_, Some(_)) => response(200, HEADERS, b""),
            ("GET" | "HEAD", None) if fault == Fault::HidesMissing => refuse([denied; 3]),
            (_, None) => refuse([(404, "NoSuchKey"), (404, "NoSuchKey"), (404, "BlobNotFound")]),
        }
    }

    /// Azure's client sends each delete as the only part of a batch.
    fn respond_to_batch(&mut self, batch: &Request, fault: Fault) -> Vec<u8> {
        let body = str::from_utf8(&batch.body).unwrap();
        let line = body.lines().find(|line| line.starts_with("DELETE ")).unwrap();
        let request = Request { head: format!("{line}\r\n{}", batch.head), body: Vec::new() };
        let head = b"--b\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n";
        let body =
            [head, &self.respond(&request, Api::Azure, fault)[..], b"\r\n--b--\r\n"].concat();
        response(202, "Content-Type: multipart/mixed; boundary=b\r\n", &body)
    }

    fn list(&self, query: &str, api: Api) -> String {
        let field = |name| query.split('&').find_map(|it| it.strip_prefix(name)).unwrap_or("");
        let (prefix, after) =
            (field("prefix="), field("continuation-token=").max(field("marker=")));
        let listed =
            self.stored.iter().filter(|(key, _)| key.starts_with(prefix) && ***key > *after);
        let page = Vec::from_iter(listed.take(PAGE_OBJECTS));
        let objects = String::from_iter(page.iter().map(|(key, (object, time))| {
            let (size, time) = (object.len(), jiff::Timestamp::try_from(*time).unwrap());
            match api {
                Api::Azure => format!(
                    "<Blob><Name>{key}</Name><Properties><Last-Modified>{}</Last-Modified>\
                     <Content-Length>{size}</Content-Length><Content-Type/></Properties></Blob>",
                    time.strftime("%a, %d %b %Y %T GMT")
                ),
                _ => format!(
                    "<Contents><Key>{key}</Key><Size>{size}</Size>\
                     <LastModified>{time:.3}</LastModified></Contents>"
                ),
            }
        }));
        let next = page.get(PAGE_OBJECTS - 1).map_or(String::new(), |(key, _)| match api {
            Api::Azure => format!("<NextMarker>{key}</NextMarker>"),
            _ => {
                format!("<NextContinuationToken>{key}</NextContinuationToken>")
                    + "<IsTruncated>true</IsTruncated>"
            }
        });
        match api {
            Api::Azure => format!(
                "<EnumerationResults><Prefix>{prefix}</Prefix><Blobs>{objects}</Blobs>{next}\
                 </EnumerationResults>"
            ),
            _ => format!("<ListBucketResult xmlns=\"urn:s3\">{objects}{next}</ListBucketResult>"),
        }
    }
}
