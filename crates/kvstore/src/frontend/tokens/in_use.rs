//! Keeps tokens valid while they are used. As in etcd, each server does so for itself, in memory.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::store::auth::{Auth, Caller, Password, TokenDigest};

/// How often a token that is in use is looked up in the store again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Only tokens that the store has had are recorded, so invented ones take no memory.
#[derive(Debug)]
pub(super) struct TokensInUse {
    lifetime: Duration,
    entries: Mutex<HashMap<[u8; 16], TokenUse>>,
}

#[derive(Debug)]
struct TokenUse {
    caller: Caller,
    /// The index of the password for which a shared token was issued.
    login: Option<u64>,
    last_use: Duration,
    last_lookup: Duration,
}

/// What a server remembers of a token.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// It was not used within its lifetime.
    None,
    /// It was, but it must be looked up again.
    LookupDue,
    Recent(Caller),
}

impl TokensInUse {
    pub(super) fn new(lifetime: Duration) -> TokensInUse {
        TokensInUse { lifetime, entries: Mutex::default() }
    }

    /// Extends a token that is in use.
    pub(super) fn extend(&self, digest: TokenDigest, now: Duration) -> Use {
        let mut entries = self.entries();
        let entry = entries.get_mut(&digest.0).filter(|it| now < it.last_use + self.lifetime);
        let Some(entry) = entry else { return Use::None };
        entry.last_use = now;
        match now < entry.last_lookup + LOOKUP_INTERVAL {
            true => Use::Recent(entry.caller.clone()),
            false => Use::LookupDue,
        }
    }

    /// Records the use of a token that has not expired, and returns its caller.
    ///
    /// Once a user has as many tokens as the store keeps, further logins displace the old ones. A
    /// shared token then stands for its password. Disabling auth empties the list, and so ends it
    /// too. A private token never does, because a logout must end it.
    pub(super) fn look_up(&self, digest: TokenDigest, auth: &Auth, now: Duration) -> Caller {
        let (mut entries, token) = (self.entries(), Caller::Token(digest));
        let earlier = entries.remove(&digest.0).and_then(|entry| entry.login).map(Caller::Login);
        let displaced = || auth.user_of(&earlier?).ok().filter(|user| user.is_at_token_limit());
        let Some(user) = auth.user_of(&token).ok().or_else(displaced) else { return token };
        let Password::Set(login, _) = *user.password() else { return token };
        let login = (!user.has_private_token(digest)).then_some(login);
        let caller = login.filter(|_| user.is_at_token_limit()).map_or(token, Caller::Login);
        if entries.len() == entries.capacity() {
            entries.retain(|_, entry| now < entry.last_use + self.lifetime);
        }
        let entry = TokenUse { caller: caller.clone(), login, last_use: now, last_lookup: now };
        entries.insert(digest.0, entry);
        caller
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<[u8; 16], TokenUse>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
