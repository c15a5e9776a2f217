//! `--enable-log-rotation`: a log file that is replaced when it is full.
//!
//! As in etcd, `etcd.log` becomes `etcd-2026-01-31T23-59-59.000.log`, with `.gz` if it is
//! compressed. The limits on backups therefore also apply to those that etcd has left.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use kvstore::clock::{self, utc_time};
use serde_json::{Map, Value};

const DEFAULT_MEBIBYTES: u64 = 100;
const DAY_SECONDS: u64 = 24 * 3600;

/// The form of the time in a backup's name. Each `0` stands for a digit.
const TIME_PATTERN: &str = "0000-00-00T00-00-00.000";

/// The value of `--log-rotation-config-json`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rotation {
    bytes_max: u64,
    age_max: Option<Duration>,
    backups_max: Option<u64>,
    compresses: bool,
}

impl Rotation {
    pub(super) fn parse(json: &str) -> Result<Rotation, String> {
        let keys: Map<String, Value> = serde_json::from_str(json).map_err(|it| it.to_string())?;
        // Go matches keys in any case.
        let value = |name: &str| {
            let found = keys.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value).filter(|value| !value.is_null())
        };
        let limit = |name| match value(name).map(Value::as_i64) {
            Some(None) => Err(format!("{name} must be an integer")),
            number => {
                Ok(number.flatten().and_then(|it| u64::try_from(it).ok()).filter(|it| *it > 0))
            }
        };
        let compresses = value("compress").map_or(Some(false), Value::as_bool);
        Ok(Rotation {
            bytes_max: limit("maxsize")?.unwrap_or(DEFAULT_MEBIBYTES).saturating_mul(1 << 20),
            age_max: limit("maxage")?.map(|it| Duration::from_secs(it.saturating_mul(DAY_SECONDS))),
            backups_max: limit("maxbackups")?,
            compresses: compresses.ok_or("compress must be true or false")?,
        })
    }

    /// Deletes the backups of `path` that exceed the limits, and compresses the others.
    fn clean(self, path: &Path) -> io::Result<()> {
        let oldest = self.age_max.and_then(|age| clock::now().checked_sub(age)).map(timestamp);
        let mut times = Vec::new();
        for entry in fs::read_dir(path.parent().unwrap_or(path))? {
            times.extend(entry?.file_name().to_str().and_then(|name| time_of_backup(path, name)));
        }
        times.sort();
        times.dedup();
        for (newer, time) in (0..).zip(times.iter().rev()) {
            let plain = backup(path, time);
            let compressed = plain.with_added_extension("gz");
            let is_old = oldest.as_ref().is_some_and(|oldest| time < oldest);
            if is_old || self.backups_max.is_some_and(|max| newer >= max) {
                // Usually only one of the two exists.
                let _ = (fs::remove_file(plain), fs::remove_file(compressed));
            } else if self.compresses && plain.exists() {
                compress(&plain, &compressed)?;
            }
        }
        Ok(())
    }
}

/// A log file. Each write must be whole lines.
#[derive(Debug)]
pub(super) struct RotatingFile {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    /// Compression takes seconds, during which the log would drop lines.
    cleaner: Option<JoinHandle<io::Result<()>>>,
}

impl RotatingFile {
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<RotatingFile> {
        let path = std::path::absolute(path)?;
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = RotatingFile { file: append_to(&path)?, path, rotation, cleaner: None };
        file.start_cleaner();
        Ok(file)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let (target, permissions) =
            (backup(&self.path, &timestamp(clock::now())), self.file.metadata()?.permissions());
        if target.exists() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        match fs::rename(&self.path, target) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.file = append_to(&self.path)?,
        }
        self.start_cleaner();
        self.file.set_permissions(permissions)
    }

    fn start_cleaner(&mut self) {
        let (previous, path, rotation) = (self.cleaner.take(), self.path.clone(), self.rotation);
        let clean = move || {
            // What the previous one has failed to do is tried again.
            let _ = previous.map(JoinHandle::join);
            rotation.clean(&path)
        };
        self.cleaner = thread::Builder::new().spawn(clean).ok();
    }
}

impl Write for RotatingFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let about = self.file.metadata()?;
        let is_full = about.len().saturating_add(lines.len() as u64) > self.rotation.bytes_max;
        if is_full && about.is_file() && about.len() > 0 {
            // A file that is too large is better than a lost line. The next write tries again.
            let _ = self.rotate();
        }
        self.file.write_all(lines).map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn compress(plain: &Path, compressed: &Path) -> io::Result<()> {
    let (mut source, target) = (File::open(plain)?, File::create(compressed)?);
    target.set_permissions(source.metadata()?.permissions())?;
    let mut encoder = GzEncoder::new(target, Compression::default());
    io::copy(&mut source, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(plain)
}

fn timestamp(time: SystemTime) -> String {
    let elapsed = clock::since_epoch(time);
    let seconds = utc_time(elapsed.as_secs().cast_signed()).replace(':', "-");
    format!("{}.{:03}", seconds.trim_end_matches('Z'), elapsed.subsec_millis())
}

/// The parts of a backup's name before and after its time.
fn affixes(path: &Path) -> (String, String) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
    (format!("{stem}-"), extension.to_owned())
}

fn backup(path: &Path, time: &str) -> PathBuf {
    let (prefix, suffix) = affixes(path);
    path.with_file_name(format!("{prefix}{time}{suffix}"))
}

fn time_of_backup(path: &Path, name: &str) -> Option<String> {
    let (prefix, suffix) = affixes(path);
    let (time, rest) = name.strip_prefix(&prefix)?.split_at_checked(TIME_PATTERN.len())?;
    let is_time = time.replace(|it: char| it.is_ascii_digit(), "0") == TIME_PATTERN;
    (is_time && matches!(rest.strip_prefix(&suffix), Some("" | ".gz"))).then(|| time.to_owned())
}
