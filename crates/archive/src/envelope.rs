//! The encoding that all files of an archive share.
//!
//! ```text
//! "KVCTLARC"   length of the header (u32, little endian)   header   body   SHA-256 of all this
//! ```
//!
//! The header is JSON, and is never encrypted. The body is compressed with zstd, and then possibly
//! encrypted with age.

use std::io::{self, Cursor, Seek, SeekFrom};

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zstd::bulk::Compressor;

use crate::error::FileError;
use crate::keys::Keys;

pub(crate) const MAGIC: &[u8; 8] = b"KVCTLARC";
const FORMAT: u32 = 1;
const COMPRESSION_LEVEL: i32 = 1;

/// At this level, zstd looks for almost no repetitions and only copies the data.
const COPY_LEVEL: i32 = -(1 << 16);

/// These parts of a body decide whether it is compressed.
const SAMPLES: usize = 4;
const SAMPLE_BYTES: usize = 64 << 10;

/// The limit of a body before compression.
const BODY_BYTES_MAX: usize = 32 << 20;

/// The limit of a file. Data that does not compress grows slightly.
pub(crate) const FILE_BYTES_MAX: u64 = BODY_BYTES_MAX as u64 + (1 << 20);

#[derive(Debug, Serialize, Deserialize)]
struct Header<T> {
    format: u32,
    /// The path within the archive, so that a file cannot stand in for another.
    path: String,
    cluster_id: String,
    is_encrypted: bool,
    body_bytes: usize,
    content: T,
}

#[derive(Deserialize)]
struct AnyHeader {
    format: u32,
}

/// A file whose checksum is correct.
#[derive(Debug)]
pub(crate) struct Envelope<T> {
    /// The full path or URL, for messages.
    pub(crate) location: String,
    header: Header<T>,
    body: Vec<u8>,
}

/// Replaces the content of `file`, so that callers can reuse its memory.
pub(crate) fn encode(
    (path, cluster_id): (&str, &str),
    content: &impl Serialize,
    body: &[u8],
    keys: &Keys,
    file: &mut Vec<u8>,
) -> io::Result<()> {
    let (path, cluster_id, body_bytes) = (path.to_owned(), cluster_id.to_owned(), body.len());
    let is_encrypted = keys.encrypts() && !body.is_empty();
    let header = Header { format: FORMAT, path, cluster_id, is_encrypted, body_bytes, content };
    let header = serde_json::to_vec(&header)?;
    file.clear();
    file.extend([MAGIC.as_slice(), &(header.len() as u32).to_le_bytes(), &header].concat());
    let level = compression_level(body)?;
    if is_encrypted {
        keys.encrypt(&zstd::bulk::compress(body, level)?, file)?;
    } else if !body.is_empty() {
        file.reserve(zstd::zstd_safe::compress_bound(body.len()) + SHA256_OUTPUT_LEN);
        let mut end = Cursor::new(&mut *file);
        end.seek(SeekFrom::End(0))?;
        Compressor::new(level)?.compress_to_buffer(body, &mut end)?;
    }
    let checksum = digest(&SHA256, file);
    file.extend(checksum.as_ref());
    Ok(())
}

/// A large body is only copied if no sample shrinks by a sixteenth, as with encrypted values.
fn compression_level(body: &[u8]) -> io::Result<i32> {
    if body.len() < 4 * SAMPLES * SAMPLE_BYTES {
        return Ok(COMPRESSION_LEVEL);
    }
    let mut compressor = Compressor::new(COMPRESSION_LEVEL)?;
    for part in body.chunks_exact(body.len() / SAMPLES) {
        let sample = part.get(..SAMPLE_BYTES).unwrap_or(part);
        if compressor.compress(sample)?.len() < SAMPLE_BYTES - SAMPLE_BYTES / 16 {
            return Ok(COMPRESSION_LEVEL);
        }
    }
    Ok(COPY_LEVEL)
}

impl<T: DeserializeOwned> Envelope<T> {
    pub(crate) fn decode(file: &[u8], path: &str, location: String) -> Result<Self, FileError> {
        let damaged = |why: &str| FileError::Damaged(location.clone(), why.to_owned());
        let (content, _) = file
            .split_last_chunk::<SHA256_OUTPUT_LEN>()
            .filter(|(content, checksum)| digest(&SHA256, content).as_ref() == *checksum)
            .ok_or_else(|| damaged("its checksum does not match, so it is truncated or altered"))?;
        let (header, body) = (content.strip_prefix(MAGIC))
            .and_then(<[u8]>::split_first_chunk)
            .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize))
            .ok_or_else(|| damaged("it is not a file of an archive"))?;
        if serde_json::from_slice(header).is_ok_and(|it: AnyHeader| it.format > FORMAT) {
            return Err(FileError::Version(location));
        }
        let header: Header<T> = (serde_json::from_slice(header).ok())
            .filter(|it: &Header<T>| it.body_bytes <= BODY_BYTES_MAX)
            .ok_or_else(|| damaged("its header is invalid"))?;
        if header.path != path {
            return Err(damaged(&format!("it is a copy of {}", header.path.escape_debug())));
        }
        Ok(Envelope { location, header, body: body.to_vec() })
    }
}

impl<T> Envelope<T> {
    pub(crate) fn cluster_id(&self) -> &str {
        &self.header.cluster_id
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.header.is_encrypted
    }

    pub(crate) fn content(&self) -> &T {
        &self.header.content
    }

    pub(crate) fn into_content(self) -> T {
        self.header.content
    }

    pub(crate) fn damaged(&self, why: impl ToString) -> FileError {
        FileError::Damaged(self.location.clone(), why.to_string())
    }

    /// Decrypts and decompresses the body.
    pub(crate) fn body(&self, keys: &Keys) -> Result<Vec<u8>, FileError> {
        if self.header.body_bytes == 0 {
            return Ok(Vec::new());
        }
        let decrypted = self.is_encrypted().then(|| keys.decrypt(&self.body, &self.location));
        let decrypted = decrypted.transpose()?;
        let compressed = decrypted.as_deref().unwrap_or(&self.body);
        zstd::bulk::decompress(compressed, self.header.body_bytes).map_err(|it| self.damaged(it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_compressed_if_any_part_of_it_shrinks() {
        let mut random = vec![0; 4 << 20];
        getrandom::fill(&mut random).unwrap();
        let mixed = [&random[..2 << 20], &vec![7; 2 << 20]].concat();
        for (body, level, bytes_max) in
            [(random, COPY_LEVEL, (4 << 20) + 1024), (mixed, COMPRESSION_LEVEL, (2 << 20) + 1024)]
        {
            assert_eq!(compression_level(&body).unwrap(), level);
            let (keys, mut file) = (Keys::default(), Vec::new());
            encode(("path", "cluster"), &(), &body, &keys, &mut file).unwrap();
            assert!(file.len() < bytes_max, "{}", file.len());
            let decoded = Envelope::<()>::decode(&file, "path", String::new()).unwrap();
            assert!(decoded.body(&keys).unwrap() == body);
        }
    }
}
