//! Configures the client of S3 from the options and from AWS's variables.
//!
//! `AmazonS3Builder::from_env` is not used. It would contact the metadata service whenever other
//! credentials are incomplete, and accepts variables that disable conditional writes.

use std::path::PathBuf;
use std::sync::Arc;

use hyper::Uri;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

use super::aws_profile::ProfileFile;
use super::http::{Http, parse_endpoint};
use super::{first_variable, no_retries, root_cause, variable};
use crate::destination::StorageOptions;
use crate::settings::SettingsError;

/// The beginning of a region's name, and the domain of its partition.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

pub(super) fn open(bucket: &str, options: &StorageOptions) -> Result<AmazonS3, SettingsError> {
    let file = profile_file(options)?;
    let region = first_variable(&["AWS_REGION", "AWS_DEFAULT_REGION"])
        .or_else(|| file.as_ref()?.first.region.clone())
        .unwrap_or_else(|| "us-east-1".to_owned());
    if !region.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it)) {
        return Err(SettingsError::new(
            "the region is invalid; write AWS_REGION like eu-central-1",
        ));
    }
    let endpoint = (options.s3_endpoint.clone())
        .or_else(|| first_variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
    let is_virtual_hosted = switch("AWS_VIRTUAL_HOSTED_STYLE_REQUEST")?;
    let url = bucket_url(endpoint.as_deref(), bucket, &region, is_virtual_hosted)?;
    let builder = AmazonS3Builder::new()
        .with_http_connector(Http::new(&url, "AWS_CA_BUNDLE", Some(&region))?)
        .with_retry(no_retries())
        .with_bucket_name(bucket)
        .with_region(&region)
        // With this setting, the endpoint is the URL of the bucket, whichever style it has.
        .with_virtual_hosted_style_request(true)
        .with_endpoint(url.to_string().trim_end_matches('/'))
        // A bucket with Object Lock requires a checksum in addition to the signature.
        .with_checksum_algorithm(Checksum::SHA256)
        .with_disable_bulk_delete(true);
    let builder = match file {
        Some(file) => builder.with_credentials(Arc::new(file)),
        None if options.instance_role => with_instance_role(builder)?,
        None => with_variables(builder, &region)?,
    };
    with_encryption(builder)?.build().map_err(|error| {
        SettingsError::new(format!("the settings for S3 are invalid: {}", root_cause(&error)))
    })
}

fn switch(name: &str) -> Result<Option<bool>, SettingsError> {
    let parse = |text: String| match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(SettingsError::new(format!("{name} is invalid; write true or false"))),
    };
    variable(name).map(parse).transpose()
}

fn service_url(service: &str, region: &str) -> String {
    let partition = PARTITIONS.iter().find(|(start, _)| region.starts_with(start));
    format!("https://{service}.{region}.{}", partition.map_or("amazonaws.com", |it| it.1))
}

fn bucket_url(
    endpoint: Option<&str>,
    bucket: &str,
    region: &str,
    is_virtual_hosted: Option<bool>,
) -> Result<Uri, SettingsError> {
    let parse = |url: &str| parse_endpoint(url, "--s3-endpoint or AWS_ENDPOINT_URL");
    let service = parse(endpoint.unwrap_or(&service_url("s3", region)))?.to_string();
    // Amazon's certificate does not match a bucket with a dot in the host name.
    match is_virtual_hosted.unwrap_or(endpoint.is_none() && !bucket.contains('.')) {
        true => parse(&service.replacen("://", &format!("://{bucket}."), 1)),
        false => parse(&format!("{}/{bucket}", service.trim_end_matches('/'))),
    }
}

fn static_keys() -> Option<(String, String)> {
    variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"))
}

fn profile_file(options: &StorageOptions) -> Result<Option<ProfileFile>, SettingsError> {
    let is_overridden = options.instance_role || static_keys().is_some();
    let named = variable("AWS_SHARED_CREDENTIALS_FILE").filter(|_| !is_overridden);
    let path = options.s3_credentials.clone().or(named.map(PathBuf::from));
    let name = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    path.map(|path| ProfileFile::open(path, name).map_err(SettingsError::new)).transpose()
}

fn with_url_variable(
    builder: AmazonS3Builder,
    key: Key,
    name: &str,
) -> Result<AmazonS3Builder, SettingsError> {
    let Some(url) = variable(name) else { return Ok(builder) };
    parse_endpoint(&url, name)?;
    Ok(builder.with_config(key, url.trim_end_matches('/')))
}

/// The builder uses the metadata service if it has no other credentials.
fn with_instance_role(builder: AmazonS3Builder) -> Result<AmazonS3Builder, SettingsError> {
    with_url_variable(builder, Key::MetadataEndpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT")
}

fn with_variables(
    builder: AmazonS3Builder,
    region: &str,
) -> Result<AmazonS3Builder, SettingsError> {
    if let Some((key_id, secret)) = static_keys() {
        let builder = builder.with_access_key_id(key_id).with_secret_access_key(secret);
        return Ok(variable("AWS_SESSION_TOKEN")
            .into_iter()
            .fold(builder, |it, token| it.with_token(token)));
    }
    if first_variable(&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]).is_some() {
        return Err(no_credentials());
    }
    if let Some((file, role)) =
        variable("AWS_WEB_IDENTITY_TOKEN_FILE").zip(variable("AWS_ROLE_ARN"))
    {
        let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "kvctl".to_owned());
        let builder = builder
            .with_config(Key::WebIdentityTokenFile, file)
            .with_config(Key::RoleArn, role)
            .with_config(Key::RoleSessionName, session)
            .with_config(Key::StsEndpoint, service_url("sts", region));
        let builder = with_url_variable(builder, Key::StsEndpoint, "AWS_ENDPOINT_URL")?;
        return with_url_variable(builder, Key::StsEndpoint, "AWS_ENDPOINT_URL_STS");
    }
    if let Some(path) = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Ok(builder.with_config(Key::ContainerCredentialsRelativeUri, path));
    }
    if let Some(url) = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI") {
        let file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").ok_or_else(|| {
            SettingsError::new("AWS_CONTAINER_CREDENTIALS_FULL_URI is set without a token file")
                .hint("name the file of its token with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
        })?;
        let builder = builder.with_config(Key::ContainerCredentialsFullUri, url);
        return Ok(builder.with_config(Key::ContainerAuthorizationTokenFile, file));
    }
    Err(no_credentials())
}

fn no_credentials() -> SettingsError {
    let pairs = [
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
        ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    ];
    let ordered = pairs.into_iter().flat_map(|[one, other]| [(one, other), (other, one)]);
    let halves = ordered.filter(|(set, _)| variable(set).is_some());
    let details = halves.map(|(set, unset)| format!("{set} is set, but {unset} is not"));
    details
        .fold(SettingsError::new("no credentials for S3 were given"), SettingsError::detail)
        .hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add --s3-credentials FILE")
        .hint("to use the role of this EC2 instance, add --instance-role")
}

/// A key implies its kind of encryption, so that it is never ignored.
fn with_encryption(builder: AmazonS3Builder) -> Result<AmazonS3Builder, SettingsError> {
    let kind = variable("AWS_SERVER_SIDE_ENCRYPTION");
    let (kms_key, own_key) =
        (variable("AWS_SSE_KMS_KEY_ID"), variable("AWS_SSE_CUSTOMER_KEY_BASE64"));
    let builder = match (kind.as_deref(), kms_key, own_key) {
        (None, None, None) => builder,
        (None | Some("aws:kms"), Some(key), None) => builder.with_sse_kms_encryption(key),
        (Some("aws:kms:dsse"), Some(key), None) => builder.with_dsse_kms_encryption(key),
        (None | Some("sse-c"), None, Some(key)) => builder.with_ssec_encryption(key),
        (Some(kind @ ("AES256" | "aws:kms" | "aws:kms:dsse")), None, None) => {
            let key = "aws_server_side_encryption".parse();
            key.into_iter().fold(builder, |it, key| it.with_config(key, kind))
        }
        _ => {
            return Err(SettingsError::new("the variables for server-side encryption are invalid")
                .hint("set AWS_SERVER_SIDE_ENCRYPTION to AES256, aws:kms or aws:kms:dsse")
                .hint("AWS_SSE_KMS_KEY_ID needs KMS; AWS_SSE_CUSTOMER_KEY_BASE64 must be alone"));
        }
    };
    let bucket_key = switch("AWS_SSE_BUCKET_KEY_ENABLED")?;
    Ok(bucket_key.into_iter().fold(builder, AmazonS3Builder::with_bucket_key))
}

#[cfg(test)]
mod tests {
    use super::bucket_url;

    #[test]
    fn the_url_of_a_bucket_depends_on_the_partition_and_the_style() {
        let custom = Some("http://h:9000/s3/");
        for (endpoint, bucket, region, style, expected) in [
            (None, "b", "eu-west-1", None, "https://b.s3.eu-west-1.amazonaws.com/"),
            (None, "a.b", "eu-west-1", None, "https://s3.eu-west-1.amazonaws.com/a.b"),
            (None, "b", "cn-north-1", None, "https://b.s3.cn-north-1.amazonaws.com.cn/"),
            (None, "b", "us-isob-east-1", Some(false), "https://s3.us-isob-east-1.sc2s.sgov.gov/b"),
            (custom, "b", "r", None, "http://h:9000/s3/b"),
            (custom, "b", "r", Some(true), "http://b.h:9000/s3"),
        ] {
            assert_eq!(bucket_url(endpoint, bucket, region, style).unwrap().to_string(), expected);
        }
        for invalid in ["h:9000", "ftp://h", "http://user:secret@h", "http://h?x"] {
            assert!(bucket_url(Some(invalid), "b", "r", None).is_err(), "{invalid}");
        }
    }
}
