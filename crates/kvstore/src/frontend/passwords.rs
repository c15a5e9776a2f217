//! Hashes and verifies passwords with bcrypt. That takes tens of milliseconds by design, so it runs
//! on other threads, and few at a time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

use super::limits::Permits;
use crate::config::AuthConfig;
use crate::service::{ErrorKind, ServiceError};
use crate::store::auth::{AuthError, PasswordHash};
use crate::wire::auth::{PASSWORD_BYTES_MAX, Secret};

const COST: u32 = AuthConfig::COST_DEFAULT;

/// A hash with a higher cost occupies a thread for seconds, or even days.
const QUICK_COST_MAX: u32 = 14;

/// The number of passwords that may wait for a thread. After a restart, all clients log in at once,
/// and most of them only wait for the first check of a password that they share.
const WAITING_MAX: u32 = 65_536;

/// The cache is emptied at this size. Only deleted users and old passwords let it grow so far.
const CACHED_MAX: usize = 16_384;

/// Stands in for the hash of a user that does not exist, so that the login takes as long. No known
/// password has this hash, and a match would be ignored.
const DECOY_HASH: &str = "$2b$10$......................AAAAAAAAAAAAAAAAAAAAAAAAAAAAAA.";

/// The password work of one server.
#[derive(Debug)]
pub(super) struct Passwords {
    /// The cost of new hashes.
    cost: u32,
    threads: Arc<Semaphore>,
    /// Verifies the hashes that are slower than new ones, so that they block no other login.
    slow_thread: Arc<Semaphore>,
    waiting: Permits,
    /// The passwords that were verified, by the index that set them. A client that logs in again
    /// then needs no bcrypt, and wrong logins as other users do not delay it.
    verified: Mutex<HashMap<u64, Verified>>,
    cache_key: OnceLock<CacheKey>,
}

#[derive(Debug)]
struct Verified {
    /// A keyed hash of the password. Such hashes are compared in constant time.
    keyed: blake3::Hash,
    /// A wrong password was tried since the last right one. Logins then wait for a thread before
    /// they use the cache. Otherwise a client could test guesses without waiting for bcrypt.
    is_guessed_at: bool,
}

struct CacheKey([u8; 32]);

impl std::fmt::Debug for CacheKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("CacheKey(..)")
    }
}

impl Passwords {
    pub(super) fn new(cost: u32) -> Passwords {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Passwords {
            cost,
            threads: Arc::new(Semaphore::new(cores.div_ceil(4))),
            slow_thread: Arc::new(Semaphore::new(1)),
            waiting: Permits::new(WAITING_MAX),
            verified: Mutex::default(),
            cache_key: OnceLock::new(),
        }
    }

    /// Hashes a new password.
    pub(super) async fn hash(
        &self,
        password: Secret,
        wait_max: Duration,
    ) -> Result<PasswordHash, ServiceError> {
        check_length(&password)?;
        let thread = self.wait_for_thread(self.cost, wait_max).await?;
        let cost = self.cost;
        // The permit stays with the thread, which continues if the request is cancelled.
        on_thread(move || (hash_with(&password, cost), thread).0).await?
    }

    /// Checks a password against the one that an index has set, and returns that index. `expected`
    /// is `None` if the user is unknown or has no password.
    pub(super) async fn verify(
        &self,
        password: Secret,
        expected: Option<(u64, PasswordHash)>,
        wait_max: Duration,
    ) -> Result<u64, ServiceError> {
        // A waiting login must not hold a large request.
        let password = password.0.bytes().take(PASSWORD_BYTES_MAX).collect::<Vec<u8>>();
        let (index, hash) = expected.unzip();
        let keyed = blake3::keyed_hash(&self.cache_key()?.0, &password);
        if let Some(index) = index.filter(|index| self.is_cached(*index, keyed, None)) {
            return Ok(index);
        }
        let cost = hash.as_ref().and_then(hash_cost).unwrap_or(self.cost);
        let thread = self.wait_for_thread(cost, wait_max).await?;
        if let Some(index) = index.filter(|index| self.is_cached(*index, keyed, Some(&thread))) {
            return Ok(index);
        }
        let decoy = || DECOY_HASH.replacen(&COST.to_string(), &self.cost.to_string(), 1);
        let hash = hash.map_or_else(decoy, |hash| hash.0);
        let check = move || bcrypt::verify(password, &hash).unwrap_or(false);
        // The permit is returned only after the cache is filled, for those who wait for it.
        let (is_right, _thread) = on_thread(move || (check(), thread)).await?;
        let index = index.filter(|_| is_right).ok_or(AuthError::WrongPassword)?;
        let mut verified = self.verified();
        if verified.len() >= CACHED_MAX {
            verified.clear();
        }
        verified.insert(index, Verified { keyed, is_guessed_at: false });
        Ok(index)
    }

    fn is_cached(
        &self,
        index: u64,
        keyed: blake3::Hash,
        thread: Option<&OwnedSemaphorePermit>,
    ) -> bool {
        let mut verified = self.verified();
        let usable = verified.get_mut(&index).filter(|it| thread.is_some() || !it.is_guessed_at);
        usable.is_some_and(|it| {
            it.is_guessed_at = it.keyed != keyed;
            !it.is_guessed_at
        })
    }

    fn verified(&self) -> MutexGuard<'_, HashMap<u64, Verified>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cache_key(&self) -> Result<&CacheKey, ServiceError> {
        match self.cache_key.get() {
            Some(key) => Ok(key),
            None => random_bytes().map(|key| self.cache_key.get_or_init(|| CacheKey(key))),
        }
    }

    async fn wait_for_thread(
        &self,
        cost: u32,
        wait_max: Duration,
    ) -> Result<OwnedSemaphorePermit, ServiceError> {
        let busy = || {
            let message = format!(
                "too many passwords are waiting to be checked (limit {WAITING_MAX}); retry later"
            );
            ServiceError::not_applied(ErrorKind::Overloaded, message)
        };
        let _waiting = self.waiting.try_acquire().ok_or_else(busy)?;
        let is_slow = cost > self.cost.max(QUICK_COST_MAX);
        let threads = if is_slow { &self.slow_thread } else { &self.threads };
        let thread = timeout(wait_max, Arc::clone(threads).acquire_owned()).await;
        thread.map_err(|_| busy())?.map_err(|_| ServiceError::shutting_down())
    }
}

/// Runs `work` on a new thread. The runtime's helper threads have a low priority, at which a login
/// on a busy machine would take seconds.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ServiceError> {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("password".into());
    thread.spawn(move || drop(sender.send(work()))).map_err(internal)?;
    receiver.await.map_err(internal)
}

fn internal(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::not_applied(ErrorKind::Internal, error.to_string())
}

pub(super) fn random_bytes() -> Result<[u8; 32], ServiceError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map(|()| bytes).map_err(internal)
}

fn check_length(password: &Secret) -> Result<(), ServiceError> {
    let bytes = password.0.len();
    if bytes > PASSWORD_BYTES_MAX {
        let message =
            format!("the password is too long: {bytes} bytes, limit {PASSWORD_BYTES_MAX}");
        return Err(ServiceError::not_applied(ErrorKind::Invalid, message));
    }
    Ok(())
}

/// Hashes a password on the current thread, which takes tens of milliseconds.
///
/// # Errors
/// The password is too long.
pub fn hash_password(password: &Secret) -> Result<PasswordHash, ServiceError> {
    hash_with(password, COST)
}

fn hash_with(password: &Secret, cost: u32) -> Result<PasswordHash, ServiceError> {
    check_length(password)?;
    bcrypt::hash(&password.0, cost).map(PasswordHash).map_err(internal)
}

/// The cost of a bcrypt hash, or `None` if it is not one.
#[must_use]
pub fn hash_cost(hash: &PasswordHash) -> Option<u32> {
    let cost = hash.0.parse::<bcrypt::HashParts>().ok()?.get_cost();
    (cost <= AuthConfig::COST_MAX).then_some(cost)
}

/// Checks a hash that was not made here.
pub(super) fn check_hash(hash: &PasswordHash) -> Result<(), ServiceError> {
    let invalid =
        || ServiceError::not_applied(ErrorKind::Invalid, "the password hash is not bcrypt");
    hash_cost(hash).map(drop).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_right_password_of_the_right_user_is_accepted_with_or_without_the_cache() {
        let (passwords, wait) = (Passwords::new(COST), Duration::MAX);
        let hash = PasswordHash(bcrypt::hash("right", 4).unwrap());
        let verify = async |password: &str, expected| {
            let verified = passwords.verify(Secret(password.into()), expected, wait).await;
            verified.map_err(|error| error.kind)
        };
        let wrong = Err(ErrorKind::Auth(AuthError::WrongPassword));
        for _ in 0..2 {
            assert_eq!(verify("wrong", Some((7, hash.clone()))).await, wrong);
            assert_eq!(verify("right", Some((7, hash.clone()))).await, Ok(7));
        }
        let changed = PasswordHash(bcrypt::hash("new", 4).unwrap());
        assert_eq!(verify("right", Some((8, changed))).await, wrong);
        assert_eq!(verify("right", None).await, wrong);
    }

    #[tokio::test]
    async fn guesses_cannot_be_tested_while_all_threads_are_busy() {
        let (passwords, hash) = (Passwords::new(COST), bcrypt::hash("right", 4).unwrap());
        let verify = async |password: &str, wait| {
            let expected = Some((7, PasswordHash(hash.clone())));
            passwords.verify(Secret(password.into()), expected, wait).await.map_err(|it| it.kind)
        };
        assert_eq!(verify("right", Duration::MAX).await, Ok(7));
        passwords.threads.forget_permits(usize::MAX);
        assert_eq!(verify("right", Duration::ZERO).await, Ok(7));
        for guess in ["wrong", "right"] {
            assert_eq!(verify(guess, Duration::ZERO).await, Err(ErrorKind::Overloaded));
        }
    }

    #[tokio::test]
    async fn a_slow_hash_waits_for_a_thread_of_its_own() {
        let (passwords, quick) = (Passwords::new(COST), bcrypt::hash("right", 4).unwrap());
        let verify = async |hash: String| {
            let (password, expected) = (Secret("right".into()), Some((7, PasswordHash(hash))));
            passwords.verify(password, expected, Duration::ZERO).await.map_err(|it| it.kind)
        };
        passwords.slow_thread.forget_permits(1);
        assert_eq!(verify(quick.replacen("$04$", "$31$", 1)).await, Err(ErrorKind::Overloaded));
        assert_eq!(verify(quick).await, Ok(7));
    }

    #[test]
    fn the_decoy_takes_the_work_of_a_real_hash() {
        assert_eq!(DECOY_HASH.parse::<bcrypt::HashParts>().unwrap().get_cost(), COST);
        assert!(!bcrypt::verify("", DECOY_HASH).unwrap());
    }

    #[tokio::test]
    async fn a_hash_has_the_configured_cost() {
        let hash = Passwords::new(11).hash(Secret("a".into()), Duration::from_mins(1)).await;
        assert_eq!(hash_cost(&hash.unwrap()), Some(11));
    }
}
