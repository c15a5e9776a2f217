//! `--prepare`: writes the value files while etcd still runs, so that the takeover writes only the
//! newer values. The files are a cache. The takeover verifies them, and takes every key and
//! revision from etcd's final database.

use std::fs::File;
use std::io;

use kvstore::config::format_size;
use kvstore::server::{Pace, Staging};

use super::directory::SpaceWatch;
use super::error::Error;
use super::launch::Options;
use super::source::with_tables;
use crate::database::{Contents, SERVER_BYTES};

/// etcd needs space for its next segments meanwhile.
const FREE_BYTES_MIN: u64 = 4 * SERVER_BYTES;

/// Returns a message for the operator. `on_read` gets the size of the versions so far, and the size
/// of the database.
pub fn prepare(options: &Options, mut on_read: impl FnMut(u64, u64)) -> Result<String, Error> {
    let directory = options.directory();
    if options.has_server() || directory.is_fenced() {
        return Ok(format!("{} belongs to kvctl already", directory.member.display()));
    }
    if !directory.has_database() {
        return Err(Error::NoData(directory.member));
    }
    let (path, values) = (directory.snap().join("db"), directory.values());
    let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
    let (database_bytes, file) = opened.map_err(|error| Error::file("read", &path, &error))?;
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::WouldBlock => Error::Preparing(values.clone()),
        io::ErrorKind::StorageFull => Error::NoSpace(values.clone()),
        _ => Error::file("write to", &values, &error),
    };
    let staging = Staging::open(&values, Pace::Background).map_err(failed)?;
    let mut import = Ok(staging.import_values().map_err(failed)?);
    let mut space = SpaceWatch::new(&directory, FREE_BYTES_MIN);
    // It takes no lock, so that etcd can also be restarted meanwhile.
    let read = with_tables(&(file, path), true, |tables| {
        let mut contents = Contents::read_without_keys(tables)?.unwrap_or_default();
        contents.read_keys(tables, |keys, version| {
            on_read(keys.version_bytes, database_bytes);
            let added = import.as_mut().map(|import| match space.is_short(keys.version_bytes) {
                true => Err(io::ErrorKind::StorageFull.into()),
                false => import.add_version(version).map_err(io::Error::other),
            });
            if let Ok(Err(error)) = added {
                import = Err(error);
            }
        })
    });
    let saved = read.and_then(|()| import.and_then(|it| staging.save_catalog(it)).map_err(failed));
    staging.clear().map_err(failed)?;
    Ok(match saved? {
        0 => "this member has no large values, so there is nothing to prepare".to_owned(),
        bytes => format!("prepared {} of values in {}", format_size(bytes), values.display()),
    })
}
