//! The options with which a command reaches and decrypts an archive.

use std::path::PathBuf;

use archive::{Destination, StorageOptions};
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};

/// How an object store is reached.
#[derive(Args, Debug)]
pub(crate) struct StorageArgs {
    /// URL of a service with S3's API [default: AWS_ENDPOINT_URL, or Amazon S3]
    #[arg(long, value_name = "URL")]
    pub(crate) s3_endpoint: Option<String>,
    /// AWS credentials file [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE")]
    pub(crate) s3_credentials: Option<PathBuf>,
    /// Get the credentials for a bucket from the metadata service of this cloud machine
    #[arg(long, conflicts_with = "s3_credentials")]
    pub(crate) instance_role: bool,
}

impl From<&StorageArgs> for StorageOptions {
    fn from(args: &StorageArgs) -> StorageOptions {
        StorageOptions {
            s3_endpoint: args.s3_endpoint.clone(),
            s3_credentials: args.s3_credentials.clone(),
            instance_role: args.instance_role,
        }
    }
}

/// How an archive is decrypted.
#[derive(Args, Debug, Default)]
pub(crate) struct ReadArchiveArgs {
    /// File with a private age key, for an encrypted archive; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) identity: Vec<PathBuf>,
}

pub(super) fn destination() -> impl TypedValueParser<Value = Destination> {
    OsStringValueParser::new().try_map(Destination::parse)
}
