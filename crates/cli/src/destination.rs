//! The argument that names an archive.

use std::ffi::OsString;
use std::path::PathBuf;

/// The argument `DEST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Directory(PathBuf),
    /// A bucket, and a prefix that is empty or ends with a slash.
    S3(String, String),
}

impl Destination {
    pub(crate) fn parse(text: OsString) -> Result<Destination, String> {
        let is_scheme = |it: &str| it.chars().all(|it| it.is_ascii_alphanumeric());
        let url = text.to_str().and_then(|it| it.split_once("://")).filter(|it| is_scheme(it.0));
        let Some((scheme, rest)) = url else {
            return match text.is_empty()
                || text == "-"
                || text.as_encoded_bytes().starts_with(b"s3:")
            {
                true => Err("expected a directory, or s3://BUCKET/PREFIX".to_owned()),
                false => Ok(Destination::Directory(text.into())),
            };
        };
        if !scheme.eq_ignore_ascii_case("s3") {
            return Err("expected a directory, or s3://BUCKET/PREFIX; for another service with \
                        S3's API, add --s3-endpoint URL"
                .to_owned());
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        if bucket.is_empty() || !bucket.chars().all(is_allowed) {
            return Err("the name of the bucket is invalid; write s3://BUCKET/PREFIX".to_owned());
        }
        let names = prefix.split('/').filter(|name| !name.is_empty());
        if names.clone().any(|name| matches!(name, "." | "..")) {
            return Err("the prefix must not contain `.` or `..` between slashes".to_owned());
        }
        Ok(Destination::S3(bucket.to_owned(), names.map(|name| format!("{name}/")).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::Destination;

    #[test]
    fn a_destination_is_a_directory_or_a_prefix_in_a_bucket() {
        let parse = |text: &str| Destination::parse(text.into());
        assert_eq!(parse("a/b://c"), Ok(Destination::Directory("a/b://c".into())));
        assert_eq!(parse("s3://b"), Ok(Destination::S3("b".into(), String::new())));
        assert_eq!(parse("S3://b//x y/z/"), Ok(Destination::S3("b".into(), "x y/z/".into())));
        for invalid in
            ["", "-", "s3:/b", "gs://b", "https://host/b", "s3://", "s3://a@b/c", "s3://b/../c"]
        {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
