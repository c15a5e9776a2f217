//! Checks that the response to a list request is a complete page.
//!
//! `object_store` takes any XML for a list. The maintenance page of a gateway would be an empty
//! archive, and a backup would then begin a new one and delete the bases of the old one.

use hyper::{Method, Uri};
use quick_xml::events::Event;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    is_truncated: Option<String>,
    next_continuation_token: Option<String>,
}

pub(super) fn is_list_request(method: &Method, uri: &Uri) -> bool {
    let mut fields = uri.query().unwrap_or_default().split('&');
    method == Method::GET && fields.any(|it| matches!(it, "list-type=2" | "comp=list"))
}

pub(super) fn is_page(content: &[u8]) -> bool {
    let text = String::from_utf8_lossy(content);
    let text = text.trim_start_matches('\u{feff}');
    let mut reader = quick_xml::Reader::from_str(text);
    let root = loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => break root,
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    };
    let can_continue = |page: Page| {
        page.is_truncated.as_deref() != Some("true")
            || page.next_continuation_token.is_some_and(|it| !it.is_empty())
    };
    matches!(root.local_name().as_ref(), "ListBucketResult" | "EnumerationResults")
        && quick_xml::de::from_str(text).is_ok_and(can_continue)
}

#[cfg(test)]
mod tests {
    use super::is_page;

    #[test]
    fn only_a_complete_list_is_a_page() {
        let list =
            |inner: &str| format!("<ListBucketResult xmlns=\"a\">{inner}</ListBucketResult>");
        let truncated = "<IsTruncated>true</IsTruncated>";
        for (body, expected) in [
            (list("<Contents/><IsTruncated>false</IsTruncated><Contents/>"), true),
            (list(&format!("{truncated}<NextContinuationToken>a</NextContinuationToken>")), true),
            ("\u{feff}<?xml version=\"1.0\"?><EnumerationResults/>".to_owned(), true),
            (list(truncated), false),
            ("<ListBucketResult><Contents>".to_owned(), false),
            ("<html>Maintenance</html>".to_owned(), false),
            ("<Error><Code>InternalError</Code></Error>".to_owned(), false),
            (String::new(), false),
        ] {
            assert_eq!(is_page(body.as_bytes()), expected, "{body}");
        }
    }
}
