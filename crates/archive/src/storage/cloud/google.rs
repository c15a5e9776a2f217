//! Configures the client of Google Cloud Storage from the options and from Google's variables.

use std::path::Path;

use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde_json::Value;

use super::client::SYSTEM_CA_VARIABLE;
use super::http::{Http, parse_endpoint};
use super::{no_retries, root_cause, variable};
use crate::destination::StorageOptions;
use crate::settings::SettingsError;
use crate::settings::read_small_file;
use kvstore::escape::visible;

const INSTANCE_ROLE: &str = "on GKE or Compute Engine, you can use --instance-role instead";

pub(super) fn open(
    bucket: &str,
    options: &StorageOptions,
) -> Result<GoogleCloudStorage, SettingsError> {
    let endpoint = variable("GOOGLE_BASE_URL");
    let endpoint = endpoint.as_deref().unwrap_or("https://storage.googleapis.com");
    let url = parse_endpoint(endpoint, "GOOGLE_BASE_URL")?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_http_connector(Http::new(&url, SYSTEM_CA_VARIABLE, None)?)
        .with_retry(no_retries())
        .with_bucket_name(bucket)
        .with_base_url(endpoint.trim_end_matches('/'))
        .with_disable_bulk_delete(true);
    let builder = match variable("GOOGLE_APPLICATION_CREDENTIALS") {
        // The builder uses the metadata service if it finds no other credentials.
        _ if options.instance_role => builder,
        Some(path) => with_file(builder, &path)?,
        None => {
            return Err(SettingsError::new("no credentials for Google Cloud Storage were given")
                .hint("name the key of a service account with GOOGLE_APPLICATION_CREDENTIALS")
                .hint(INSTANCE_ROLE));
        }
    };
    builder.build().map_err(|error| {
        SettingsError::new(format!(
            "the credentials for Google are invalid: {}",
            root_cause(&error)
        ))
    })
}

fn with_file(
    builder: GoogleCloudStorageBuilder,
    path: &str,
) -> Result<GoogleCloudStorageBuilder, SettingsError> {
    let text = read_small_file(Path::new(path)).map_err(SettingsError::new)?;
    let unusable = |problem: String| {
        SettingsError::new(format!("{} {problem}", visible(path.as_bytes())))
            .hint("use the JSON key of a service account")
            .hint(INSTANCE_ROLE)
    };
    let document: Value =
        serde_json::from_str(&text).map_err(|error| unusable(format!("is not JSON: {error}")))?;
    match document.get("type").and_then(Value::as_str) {
        Some("service_account") => Ok(builder.with_service_account_key(text)),
        Some("authorized_user") => Ok(builder.with_application_credentials(path)),
        Some(other) => Err(unusable(format!("has the unsupported type {other:?}"))),
        None => Err(unusable("has no field \"type\"".to_owned())),
    }
}
