//! Where an archive is, and how its storage is reached.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

const FORMS: &str =
    "expected a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";

/// The argument `DEST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// A local directory.
    Directory(PathBuf),
    /// An object store.
    Bucket(BucketUrl),
}

/// The settings of an object store that do not come from variables.
#[derive(Clone, Debug, Default)]
pub struct StorageOptions {
    /// The URL of a service with S3's API.
    pub s3_endpoint: Option<String>,
    /// A file in the format of `~/.aws/credentials`.
    pub s3_credentials: Option<PathBuf>,
    /// Whether the credentials come from the metadata service of this machine.
    pub instance_role: bool,
}

impl StorageOptions {
    pub(crate) fn is_for_s3(&self) -> bool {
        self.s3_endpoint.is_some() || self.s3_credentials.is_some()
    }

    /// Whether any option is set.
    #[must_use]
    pub fn is_given(&self) -> bool {
        self.is_for_s3() || self.instance_role
    }
}

/// A prefix in a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    pub(crate) service: Service,
    pub(crate) bucket: String,
    /// It is empty or ends with a slash.
    pub(crate) prefix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    S3,
    Google,
    Azure,
}

impl Service {
    const ALL: [Service; 3] = [Service::S3, Service::Google, Service::Azure];

    fn scheme(self) -> &'static str {
        match self {
            Service::S3 => "s3",
            Service::Google => "gs",
            Service::Azure => "az",
        }
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{}/{}", self.service.scheme(), self.bucket, self.prefix)
    }
}

impl Destination {
    /// Parses a path or a URL.
    ///
    /// # Errors
    /// The URL is invalid; the text says how to write it.
    pub fn parse(text: OsString) -> Result<Destination, String> {
        let is_scheme = |it: &str| it.chars().all(|it| it.is_ascii_alphanumeric());
        let url = text.to_str().and_then(|it| it.split_once("://")).filter(|it| is_scheme(it.0));
        let Some((scheme, rest)) = url else {
            let starts_with = |start: &str| text.as_encoded_bytes().starts_with(start.as_bytes());
            let is_mistyped_url = ["s3:", "gs:/", "az:/"].into_iter().any(starts_with);
            return match text.is_empty() || text == "-" || is_mistyped_url {
                true => Err(FORMS.to_owned()),
                false => Ok(Destination::Directory(text.into())),
            };
        };
        let service = Service::ALL.into_iter().find(|it| scheme.eq_ignore_ascii_case(it.scheme()));
        let service = service.ok_or_else(|| {
            format!("{FORMS}; for another service with S3's API, add --s3-endpoint URL")
        })?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        if bucket.is_empty() || !bucket.chars().all(is_allowed) {
            return Err(format!("the name of the bucket is invalid; {FORMS}"));
        }
        let names = prefix.split('/').filter(|name| !name.is_empty());
        if names.clone().any(|name| matches!(name, "." | "..")) {
            return Err("the prefix must not contain `.` or `..` between slashes".to_owned());
        }
        if prefix.contains(|it: char| it.is_ascii_control()) {
            return Err("the prefix must not contain a tab or another control character".to_owned());
        }
        let (bucket, prefix) = (bucket.to_owned(), names.map(|name| format!("{name}/")).collect());
        Ok(Destination::Bucket(BucketUrl { service, bucket, prefix }))
    }

    /// The argument that names it.
    #[must_use]
    pub fn argument(&self) -> OsString {
        match self {
            Destination::Directory(path) => path.into(),
            Destination::Bucket(url) => url.to_string().trim_end_matches('/').into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Destination;

    #[test]
    fn a_destination_is_a_directory_or_a_prefix_in_a_bucket() {
        let parse = |text: &str| Destination::parse(text.into());
        assert_eq!(parse("a/b://c"), Ok(Destination::Directory("a/b://c".into())));
        for (text, expected) in
            [("s3://b", "s3://b/"), ("GS://b//x y/z/", "gs://b/x y/z/"), ("az://b/c", "az://b/c/")]
        {
            let Ok(Destination::Bucket(url)) = parse(text) else { panic!("{text}") };
            assert_eq!(url.to_string(), expected);
        }
        for invalid in
            ["", "-", "s3:/b", "gs:/b", "https://host/b", "s3://", "s3://a@b/c", "s3://b/../c"]
        {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
