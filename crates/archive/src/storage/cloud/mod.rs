//! An archive in an object store: Amazon S3 or another service with its API, Google Cloud Storage,
//! or Azure Blob Storage.
//!
//! The crate `object_store` builds and signs the requests, and renews credentials. `aws`, `azure`
//! and `google` configure it from the environment. `http` sends its requests with the `client`,
//! `response` describes the errors of a service, and `listing` checks its lists.

mod aws;
mod aws_profile;
mod azure;
mod client;
mod google;
mod http;
mod listing;
mod proxy;
mod response;
mod upload_rate;

use std::error::Error;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::TryStreamExt;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use tokio::runtime::{Builder, Handle};

use self::client::ConnectionError;
use self::response::ErrorResponse;
use super::{Created, Listed, Page, Storage, StorageError, StorageErrorKind};
use crate::destination::{BucketUrl, Service, StorageOptions};
use crate::envelope::{FILE_BYTES_MAX, MAGIC};
use crate::settings::SettingsError;
use kvstore::escape::visible;

const INVALID_KEY: &str = "a key or a token contains a line break or a character that is not ASCII";

/// The list for one object has at most ten names, but a service may return empty pages.
const LOOKUP_PAGES_MAX: u32 = 100;

trait Store: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Store for T {}

/// Its methods block, so they must not be called from a task.
pub(super) struct Bucket {
    store: Box<dyn Store>,
    url: BucketUrl,
    runtime: Handle,
    is_versioned: AtomicBool,
}

/// The value of a variable that is set and not empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

fn first_variable(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| variable(name))
}

/// `Archive` retries every request itself, and reports a failure that persists.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |it| (*it).source())
}

fn find_cause<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|it| it.downcast_ref())
}

/// Outer errors add the URL of a request, which can contain a token.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
    visible(String::from_iter(text.chars().take(400)).as_bytes())
}

impl From<object_store::Error> for StorageError {
    fn from(error: object_store::Error) -> StorageError {
        if let Some(response) = find_cause::<ErrorResponse>(&error) {
            return StorageError { text: response.to_string(), kind: response.kind() };
        }
        let connection = find_cause::<ConnectionError>(&error).map(ToString::to_string);
        // The error of the parser would quote the response, which may have credentials.
        let malformed = find_cause::<serde_json::Error>(&error)
            .map(|_| "the response with the credentials is malformed".to_owned());
        let cause = root_cause(&error).replace("failed to parse header value", INVALID_KEY);
        let kind = match error {
            object_store::Error::NotFound { .. } => StorageErrorKind::Refused,
            // A delete at Azure is a part of a batch, whose status `object_store` has only as text.
            _ if cause.ends_with("(code: 403)") || cause.ends_with("(code: 409)") => {
                StorageErrorKind::Refused
            }
            _ => StorageErrorKind::Transient,
        };
        StorageError { text: connection.or(malformed).unwrap_or(cause), kind }
    }
}

/// Starts a runtime on a thread of its own, which runs until the process exits.
fn start_runtime() -> std::io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let run = move || runtime.block_on(std::future::pending::<()>());
    std::thread::Builder::new().name("storage".to_owned()).spawn(run).map(|_| handle)
}

impl Bucket {
    /// Reads the settings, and sends no request.
    pub(super) fn new(url: &BucketUrl, options: &StorageOptions) -> Result<Bucket, SettingsError> {
        let store: Box<dyn Store> = match url.service {
            Service::S3 => Box::new(aws::open(&url.bucket, options)?),
            Service::Google => Box::new(google::open(&url.bucket, options)?),
            Service::Azure => Box::new(azure::open(&url.bucket, options)?),
        };
        let runtime = start_runtime()
            .map_err(|error| SettingsError::new(format!("cannot start the runtime: {error}")))?;
        Ok(Bucket { store, url: url.clone(), runtime, is_versioned: AtomicBool::new(false) })
    }

    fn key(&self, path: &str) -> Result<Path, StorageError> {
        Path::parse(format!("{}{path}", self.url.prefix)).map_err(|error| StorageError {
            text: root_cause(&error),
            kind: StorageErrorKind::Refused,
        })
    }

    /// The names are relative to `prefix`.
    fn list_prefix(&self, prefix: &str, token: Option<&str>) -> Result<Page, StorageError> {
        let prefix = format!("{}{prefix}", self.url.prefix);
        let options = PaginatedListOptions {
            delimiter: Some("/".into()),
            page_token: token.map(str::to_owned),
            ..PaginatedListOptions::default()
        };
        let page = self.runtime.block_on(self.store.list_paginated(Some(&prefix), options))?;
        let files = page.result.objects.iter().filter_map(|object| {
            let written_ms = object.last_modified.timestamp_millis().try_into().unwrap_or(0);
            let name = object.location.as_ref().strip_prefix(&prefix)?.to_owned();
            Some((name, Listed { bytes: object.size, written_ms }))
        });
        Ok(Page { files: files.collect(), next: page.page_token.filter(|it| !it.is_empty()) })
    }

    /// The size of the object according to a list, if it exists.
    fn listed_bytes(&self, path: &str) -> Result<Option<u64>, StorageError> {
        // For Azure, `object_store` omits an object whose name is the whole prefix.
        let (prefix, end) = path.split_at(path.floor_char_boundary(path.len().saturating_sub(1)));
        let mut token = None;
        for _ in 0..LOOKUP_PAGES_MAX {
            let Page { files, next } = self.list_prefix(prefix, token.as_deref())?;
            let found = files.iter().find(|(rest, _)| rest == end);
            if found.is_some() || next.is_none() {
                return Ok(found.map(|(_, listed)| listed.bytes));
            }
            token = next;
        }
        let text = "its list does not end".to_owned();
        Err(StorageError { text, kind: StorageErrorKind::Transient })
    }

    /// Returns `None` if the object of a request does not exist.
    fn unless_missing<T>(
        &self,
        path: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<Option<T>, StorageError> {
        match self.runtime.block_on(request) {
            Ok(found) => Ok(Some(found)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) if is_ambiguous(&error) && self.listed_bytes(path)?.is_none() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Whether only a list can tell if the object is missing. Some services refuse requests for a
/// missing object, a gateway has a 404 of its own, and the response to `HEAD` names no cause.
fn is_ambiguous(error: &object_store::Error) -> bool {
    find_cause::<ErrorResponse>(error)
        .filter(|it| it.kind() != StorageErrorKind::Archived)
        .is_some_and(|it| matches!(it.status.as_u16(), 400 | 403) || it.is_unexplained_404())
}

impl Storage for Bucket {
    fn location(&self, path: &str) -> String {
        format!("{}{path}", self.url).trim_end_matches('/').to_owned()
    }

    fn prepare(&self, _: &str) -> Result<(), StorageError> {
        Ok(())
    }

    fn list(&self, directory: &str, token: Option<&str>) -> Result<Page, StorageError> {
        self.list_prefix(&format!("{directory}/"), token)
    }

    fn exists(&self, path: &str) -> Result<bool, StorageError> {
        match self.runtime.block_on(self.store.head(&self.key(path)?)) {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) if is_ambiguous(&error) => Ok(self.listed_bytes(path)?.is_some()),
            Err(error) => Err(error.into()),
        }
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let key = self.key(path)?;
        let read = async {
            let chunks = self.store.get(&key).await?.into_stream();
            chunks.map_ok(Vec::from).try_concat().await
        };
        let content = self.unless_missing(path, read)?;
        let Some(unusual) = content.as_ref().filter(|it| !it.starts_with(MAGIC)) else {
            return Ok(content);
        };
        // A gateway may have sent a text of its own, which must not count as damage.
        match self.listed_bytes(path)? {
            Some(bytes) if bytes != unusual.len() as u64 && bytes <= FILE_BYTES_MAX => {
                Err(StorageError {
                    text: "the response is not the object; check the endpoint and its gateway"
                        .into(),
                    kind: StorageErrorKind::Transient,
                })
            }
            listed => Ok(listed.and(content)),
        }
    }

    fn create(&self, path: &str, content: &[u8]) -> Result<Created, StorageError> {
        let key = self.key(path)?;
        let put = self.store.put_opts(&key, content.to_vec().into(), PutMode::Create.into());
        match self.runtime.block_on(put) {
            Ok(created) => {
                // Google reports a generation for every object, also without versioning.
                let is_version = |it| it != "null" && self.url.service != Service::Google;
                self.is_versioned.store(created.version.is_some_and(is_version), Relaxed);
                Ok(Created::New)
            }
            Err(object_store::Error::AlreadyExists { .. }) => Ok(Created::Exists),
            Err(error) => Err(error.into()),
        }
    }

    fn remove(&self, path: &str) -> Result<(), StorageError> {
        self.unless_missing(path, self.store.delete(&self.key(path)?)).map(drop)
    }

    fn keeps_removed_files(&self) -> bool {
        self.is_versioned.load(Relaxed)
    }
}
