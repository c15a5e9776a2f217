//! Trains the zstd dictionary of a value file. It contains parts of values, so it is kept in their
//! file and deleted with them.
//!
//! Each value is compressed alone, so that a read decompresses nothing else. Objects of Kubernetes
//! have much more in common with each other than within themselves, and the dictionary captures
//! that. A damaged dictionary would make all values of its file unreadable, so the file has two
//! copies.

use zstd::zstd_safe::zstd_sys::{
    ZDICT_fastCover_params_t, ZDICT_params_t, ZDICT_trainFromBuffer_fastCover,
};

/// The dictionary of every file that was read stays in memory, so it is a small part of the values.
const VALUE_BYTES_PER_BYTE: usize = 256;
const BYTES_MIN: usize = 1 << 10;
pub(super) const BYTES_MAX: usize = 128 << 10;

/// The time of the training is proportional to the size of its samples.
const SAMPLE_BYTES_PER_BYTE: usize = 12;
const SAMPLE_BYTES_MAX: usize = 32 << 10;

/// The first bytes of at most `count` values from all parts of the file. The distances vary,
/// because a fixed one could select only one of several kinds of values that alternate.
pub(super) fn samples<'a>(values: &'a [&[u8]], count: usize) -> impl Iterator<Item = &'a [u8]> {
    let groups = values.chunks(values.len().div_ceil(count.max(1)).max(1)).enumerate();
    let chosen = groups.filter_map(|(number, group)| {
        group.get(crc32fast::hash(&(number as u64).to_le_bytes()) as usize % group.len())
    });
    chosen.map(|value| value.get(..SAMPLE_BYTES_MAX).unwrap_or(value))
}

/// The result is empty if the values are too few.
pub(super) fn train(values: &[&[u8]], level: i32) -> Vec<u8> {
    let all_bytes: usize = values.iter().map(|value| value.len().min(SAMPLE_BYTES_MAX)).sum();
    let bytes = (all_bytes / VALUE_BYTES_PER_BYTE).min(BYTES_MAX);
    if bytes < BYTES_MIN {
        return Vec::new();
    }
    let count = values.len() * bytes * SAMPLE_BYTES_PER_BYTE / all_bytes;
    fast_cover(&Vec::from_iter(samples(values, count)), bytes, level)
}

/// The safe function of the `zstd` crate searches for its parameters. That takes longer than the
/// compression of the whole file, and gains nothing over these.
#[allow(unsafe_code, reason = "the zstd crate has no binding for a training with parameters")]
fn fast_cover(samples: &[&[u8]], bytes: usize, level: i32) -> Vec<u8> {
    let parameters = ZDICT_fastCover_params_t {
        k: 500,
        d: 8,
        f: 18,
        steps: 0,
        nbThreads: 0,
        splitPoint: 1.0,
        accel: 4,
        shrinkDict: 0,
        shrinkDictMaxRegression: 0,
        zParams: ZDICT_params_t { compressionLevel: level, notificationLevel: 0, dictID: 0 },
    };
    let (joined, sizes) = (samples.concat(), Vec::from_iter(samples.iter().map(|it| it.len())));
    let (mut dictionary, count) = (vec![0_u8; bytes], u32::try_from(sizes.len()).unwrap_or(0));
    // SAFETY: The function writes at most `bytes` to `dictionary`. It reads `count` sizes, and as
    // many bytes of `joined` as they add up to. It keeps no pointer.
    let length = unsafe {
        let (out, input) = (dictionary.as_mut_ptr().cast(), joined.as_ptr().cast());
        ZDICT_trainFromBuffer_fastCover(out, bytes, input, sizes.as_ptr(), count, parameters)
    };
    // An error code is larger than any length.
    dictionary.truncate(if length <= bytes { length } else { 0 });
    dictionary
}
