//! Reads a file of certificates, keys or CRLs, in bounded time and memory.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::config::SYSTEM_CA;

/// Enough for a CRL with 100,000 entries.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// How long the writer of a pipe, as in `--key <(command)`, may take.
const PIPE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a certificate, key or CRL cannot be used. It never quotes the contents of the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {problem}")]
#[non_exhaustive]
pub struct FileError {
    /// The path, or the name that was given to [`PemFile::from_bytes`].
    pub file: String,
    /// What is wrong, and what to do about it.
    pub problem: String,
}

/// The contents of a file, and the name by which errors refer to it.
#[derive(Clone, PartialEq, Eq)]
pub struct PemFile {
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

/// The contents may be a private key, so they are not shown.
impl fmt::Debug for PemFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PemFile").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PemFile {
    /// Reads the file at `path`. The path `{system}` stands for [`system_cas`](Self::system_cas).
    ///
    /// # Errors
    /// The file is missing, unreadable or too large.
    pub fn read(path: &Path) -> Result<PemFile, FileError> {
        let name = path.display().to_string();
        if name == SYSTEM_CA {
            return PemFile::system_cas();
        }
        if name.contains("-----BEGIN") {
            let problem = "expected the path of a file, but got its contents".to_owned();
            return Err(FileError { file: "PEM text".to_owned(), problem });
        }
        match read_bounded(path) {
            Ok(bytes) => Ok(PemFile { name, bytes }),
            Err(error) => Err(FileError { file: name, problem: describe(path, &error) }),
        }
    }

    /// Contents that the caller has in memory.
    pub fn from_bytes(name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> PemFile {
        PemFile { name: name.into(), bytes: bytes.into() }
    }

    /// The contents.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn error(&self, problem: impl Into<String>) -> FileError {
        FileError { file: self.name.clone(), problem: problem.into() }
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = open(path)?.take(FILE_BYTES_MAX + 1);
    let (mut bytes, started) = (Vec::new(), Instant::now());
    while let Err(error) = file.read_to_end(&mut bytes) {
        if error.kind() != io::ErrorKind::WouldBlock || started.elapsed() > PIPE_TIMEOUT {
            return Err(error);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    match bytes.len() as u64 > FILE_BYTES_MAX {
        true => Err(io::ErrorKind::FileTooLarge.into()),
        false => Ok(bytes),
    }
}

/// Opens a file without waiting for a FIFO to get a writer.
fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(
        &mut options,
        rustix::fs::OFlags::NONBLOCK.bits().cast_signed(),
    );
    options.read(true).open(path)
}

fn describe(path: &Path, error: &io::Error) -> String {
    match (error.kind(), fs::read_link(path)) {
        (io::ErrorKind::NotFound, Ok(target)) => {
            format!("it is a symbolic link to {}, which does not exist", target.display())
        }
        (io::ErrorKind::NotFound, Err(_)) => "the file does not exist".to_owned(),
        (io::ErrorKind::IsADirectory, _) => "it is a directory; specify a PEM file".to_owned(),
        (io::ErrorKind::FileTooLarge, _) => {
            format!("the file is too large (limit {FILE_BYTES_MAX} bytes)")
        }
        (io::ErrorKind::WouldBlock, _) => {
            format!("it is a pipe or a device, and did not end within {PIPE_TIMEOUT:?}")
        }
        _ => format!("cannot read the file: {error}"),
    }
}
