//! Configures the client of Azure Blob Storage from the options and from Azure's variables.

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzure, MicrosoftAzureBuilder};

use super::client::SYSTEM_CA_VARIABLE;
use super::http::{Http, parse_endpoint};
use super::{first_variable, no_retries, root_cause, variable};
use crate::destination::StorageOptions;
use crate::settings::SettingsError;

/// A field of the connection string, or else the first of these variables.
fn setting(field: &str, variables: &[&str]) -> Option<String> {
    let text = variable("AZURE_STORAGE_CONNECTION_STRING").unwrap_or_default();
    let mut fields = text.split(';').filter_map(|it| it.split_once('='));
    let found = fields.find(|(name, _)| name.trim().eq_ignore_ascii_case(field));
    found.map(|(_, value)| value.trim().to_owned()).or_else(|| first_variable(variables))
}

pub(super) fn open(
    container: &str,
    options: &StorageOptions,
) -> Result<MicrosoftAzure, SettingsError> {
    let endpoint = setting("BlobEndpoint", &["AZURE_STORAGE_ENDPOINT"]);
    // The connection string of a shared access signature has the account only in its URL.
    let in_url =
        || Some(endpoint.as_ref()?.split_once("://")?.1.split_once(".blob.")?.0.to_owned());
    let account = setting("AccountName", &["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"]);
    let is_name = |it: &String| it.chars().all(|it| it.is_ascii_alphanumeric());
    let account = account.or_else(in_url).filter(is_name).ok_or_else(|| {
        SettingsError::new("the name of the storage account is missing or invalid")
            .hint("set AZURE_STORAGE_ACCOUNT or AZURE_STORAGE_CONNECTION_STRING")
    })?;
    let domain = setting("EndpointSuffix", &[]).unwrap_or_else(|| "core.windows.net".to_owned());
    let endpoint = endpoint.unwrap_or_else(|| format!("https://{account}.blob.{domain}"));
    let url = parse_endpoint(&endpoint, "AZURE_STORAGE_ENDPOINT")?;
    let builder = MicrosoftAzureBuilder::new()
        .with_http_connector(Http::new(&url, SYSTEM_CA_VARIABLE, None)?)
        .with_retry(no_retries())
        .with_container_name(container)
        .with_account(account)
        .with_endpoint(endpoint.trim_end_matches('/').to_owned());
    with_credentials(builder, options)?.build().map_err(|error| {
        SettingsError::new(format!("the credentials for Azure are invalid: {}", root_cause(&error)))
    })
}

/// Always names the kind of credentials, because the builder's default is the metadata service.
fn with_credentials(
    mut builder: MicrosoftAzureBuilder,
    options: &StorageOptions,
) -> Result<MicrosoftAzureBuilder, SettingsError> {
    let settings = [
        (
            Key::AccessKey,
            setting("AccountKey", &["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]),
        ),
        (Key::SasKey, setting("SharedAccessSignature", &["AZURE_STORAGE_SAS_TOKEN"])),
        (Key::ClientId, variable("AZURE_CLIENT_ID")),
        (Key::AuthorityId, variable("AZURE_TENANT_ID")),
        (Key::ClientSecret, variable("AZURE_CLIENT_SECRET")),
        (Key::FederatedTokenFile, variable("AZURE_FEDERATED_TOKEN_FILE")),
        (Key::MsiEndpoint, variable("IDENTITY_ENDPOINT")),
        // AKS ends it with a slash.
        (
            Key::AuthorityHost,
            variable("AZURE_AUTHORITY_HOST").map(|it| it.trim_end_matches('/').into()),
        ),
    ];
    let has = |key| settings.iter().any(|(own, value)| *own == key && value.is_some());
    let has_application = has(Key::ClientId) && has(Key::AuthorityId);
    let kinds = [
        ("managed_identity", options.instance_role),
        ("access_key", has(Key::AccessKey)),
        ("sas_token", has(Key::SasKey)),
        ("workload_identity", has_application && has(Key::FederatedTokenFile)),
        ("client_secret", has_application && has(Key::ClientSecret)),
    ];
    let (kind, _) = kinds.into_iter().find(|(_, is_given)| *is_given).ok_or_else(|| {
        SettingsError::new("no credentials for Azure were given")
            .hint(
                "set AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or AZURE_STORAGE_CONNECTION_STRING",
            )
            .hint("to use the managed identity of this machine, add --instance-role")
    })?;
    for (key, value) in settings {
        builder = value.into_iter().fold(builder, |it, value| it.with_config(key, value));
    }
    Ok(builder.with_config(Key::CredentialType, kind))
}
