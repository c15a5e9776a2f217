//! The possible outcomes of a power failure, and their pseudorandom selection from a seed.

use super::inode::SECTOR_BYTES;
use super::random::Random;

/// A change that is not durable at the time of a power failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pending {
    /// The length of a file.
    Length {
        /// The file.
        path: String,
        /// Its durable length.
        before: u64,
        /// Its current length.
        after: u64,
    },
    /// A sector of a file.
    Sector {
        /// The file.
        path: String,
        /// The zero-based number of the sector in the file.
        number: u64,
        /// Whether the sector contained only zeros, in which case it may be torn or garbled.
        is_blank: bool,
    },
    /// A created, renamed or removed file.
    Name {
        /// The path of the file, or its new path if it was renamed.
        path: String,
    },
}

/// The outcome of a [`Pending`] change in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The change persists.
    Keep,
    /// The change is lost, and the previous state remains.
    Lose,
    /// Only a prefix of the sector persists. If the sector was not blank, the write is lost
    /// instead.
    Tear {
        /// The length of the prefix.
        bytes: u16,
    },
    /// The sector contains garbage. If the sector was not blank, the write is lost instead.
    Garble {
        /// The seed that generates the garbage.
        seed: u64,
    },
}

/// The number of pending changes with each outcome in a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Crash {
    /// The changes that persisted.
    pub kept: u64,
    /// The changes that were lost.
    pub lost: u64,
    /// Sectors that were torn or garbled.
    pub mangled: u64,
}

/// A sector of garbage.
pub(super) fn garbage(seed: u64) -> [u8; SECTOR_BYTES as usize] {
    let mut random = Random::new(seed);
    let mut sector = [0; SECTOR_BYTES as usize];
    for bytes in sector.chunks_mut(8) {
        for (target, byte) in bytes.iter_mut().zip(random.draw().to_le_bytes()) {
            *target = byte;
        }
    }
    sector
}

/// The strategy by which one crash resolves pending changes. Independent random choices would
/// rarely lose all changes or none, and those cases find the most bugs.
#[derive(Clone, Copy, Debug)]
enum CrashStrategy {
    LoseAll,
    KeepAll,
    /// Keeps or loses each change independently.
    Mix,
    /// Like `Mix`, but blank sectors may also be torn or garbled.
    Mangle,
    /// Keeps the first few changes and loses the rest.
    Prefix,
}

/// Chooses the outcome of each pending change from a seed.
#[derive(Clone, Debug)]
pub(super) struct FateGenerator {
    random: Random,
    strategy: CrashStrategy,
    left_to_keep: u64,
}

impl FateGenerator {
    pub(super) fn new(seed: u64) -> FateGenerator {
        let mut random = Random::new(seed);
        let strategy = match random.draw() % 8 {
            0 => CrashStrategy::LoseAll,
            1 => CrashStrategy::KeepAll,
            2 | 3 => CrashStrategy::Mix,
            4 | 5 => CrashStrategy::Mangle,
            _ => CrashStrategy::Prefix,
        };
        let left_to_keep = random.draw() % 8;
        FateGenerator { random, strategy, left_to_keep }
    }

    pub(super) fn fate(&mut self, pending: &Pending) -> Fate {
        let roll = self.random.draw();
        let coin = if roll & 1 == 0 { Fate::Keep } else { Fate::Lose };
        match self.strategy {
            CrashStrategy::LoseAll => Fate::Lose,
            CrashStrategy::KeepAll => Fate::Keep,
            CrashStrategy::Mix => coin,
            CrashStrategy::Mangle => match (pending, roll >> 1 & 3) {
                (Pending::Sector { is_blank: true, .. }, 0) => {
                    Fate::Tear { bytes: (roll >> 8 & 0x1ff) as u16 }
                }
                (Pending::Sector { is_blank: true, .. }, 1) => Fate::Garble { seed: roll },
                _ => coin,
            },
            CrashStrategy::Prefix if self.left_to_keep > 0 => {
                self.left_to_keep = self.left_to_keep.saturating_sub(1);
                Fate::Keep
            }
            CrashStrategy::Prefix => Fate::Lose,
        }
    }
}
