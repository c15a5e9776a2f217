//! Where an archive is: in a directory, or in a bucket of S3.

mod credentials;
mod directory;
mod s3;
mod signature;

use std::ffi::OsString;
use std::path::PathBuf;

use self::directory::Directory;
use crate::args::S3Args;
use crate::failure::Failure;

/// The argument `DEST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Directory(PathBuf),
    /// A bucket, and a prefix that is empty or ends with a slash.
    S3(String, String),
}

#[derive(Debug)]
pub(super) struct StorageError {
    pub(super) text: String,
    /// The same request may succeed later.
    pub(super) is_transient: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Created {
    New,
    Exists,
}

#[derive(Debug)]
pub(super) struct Page {
    /// Names and sizes.
    pub(super) files: Vec<(String, u64)>,
    pub(super) next: Option<String>,
}

/// Files that are created whole and never replaced. Paths are relative to the archive.
pub(super) trait Storage: Send + Sync {
    /// The full path or URL.
    fn location(&self, path: &str) -> String;

    /// Makes a directory ready for [`create`](Self::create).
    fn prepare(&self, directory: &str) -> Result<(), StorageError>;

    /// Lists a directory, which may not exist. `token` is the `next` of the previous page.
    fn list(&self, directory: &str, token: Option<&str>) -> Result<Page, StorageError>;

    fn exists(&self, path: &str) -> Result<bool, StorageError>;

    /// Reads a file, but no more of it than a valid one can have.
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, StorageError>;

    /// Creates a file atomically and durably, unless it exists.
    fn create(&self, path: &str, content: &[u8]) -> Result<Created, StorageError>;

    /// Removes a file, if it exists.
    fn remove(&self, path: &str) -> Result<(), StorageError>;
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

pub(super) fn open(destination: &Destination, args: &S3Args) -> Result<Box<dyn Storage>, Failure> {
    Ok(match destination {
        Destination::Directory(_) if args.is_given() => {
            return Err(Failure::usage(
                "an option for S3 was given, but DEST is a local directory",
            )
            .hint("write DEST as s3://BUCKET/PREFIX"));
        }
        Destination::Directory(path) => Box::new(Directory(path.clone())),
        Destination::S3(bucket, prefix) => Box::new(s3::Bucket::new(bucket, prefix, args)?),
    })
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
