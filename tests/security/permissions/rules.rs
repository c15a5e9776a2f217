//! The callers of the matrix, and what each of them must get. Permissions are on the prefix `k/`.

use crate::permissions::fixture::Fixture;

/// A kind of caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Who {
    Anonymous,
    /// It has the certificate of `root`, and an invalid token or a failed login.
    Invalid,
    /// It has a certificate whose name is not a user.
    Stranger,
    Unprivileged,
    Reader,
    Writer,
    /// It may read and write from `k/` up to `k/b`, which includes `k/a` and the lock `k/a/`.
    Partial,
    ReadWriter,
    Root,
}

pub(crate) const USERS: [Who; 6] =
    [Who::Unprivileged, Who::Reader, Who::Writer, Who::Partial, Who::ReadWriter, Who::Root];

impl Who {
    /// The name of its user, its role and its certificate, which is also its password.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The keys that a request covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Span {
    /// Only keys before `k/b`.
    Narrow,
    /// `k/b` too.
    Wide,
}

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Nothing,
    /// It needs no login, but a token must be valid.
    NoInvalidLogin,
    User,
    Read(Span),
    Write(Span),
    ReadWrite(Span),
    /// It is about the user or the role `reader`.
    ReaderItself,
    Root,
}

/// How a request has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Allowed,
    LoginRequired,
    InvalidLogin,
    Denied,
    /// It has failed for another reason.
    Failed(String),
}

impl Need {
    pub(crate) fn expected(self, who: Who) -> Outcome {
        let covers = |span| who == Who::ReadWriter || who == Who::Partial && span == Span::Narrow;
        let is_allowed = match (self, who) {
            (Need::Nothing, _) | (_, Who::Root) => true,
            (Need::NoInvalidLogin, _) if who != Who::Invalid => true,
            (_, Who::Anonymous) => return Outcome::LoginRequired,
            (_, Who::Invalid) => return Outcome::InvalidLogin,
            (_, Who::Stranger) | (Need::Root, _) => false,
            (Need::User | Need::NoInvalidLogin, _) => true,
            (Need::Read(span), _) => who == Who::Reader || covers(span),
            (Need::Write(span), _) => who == Who::Writer || covers(span),
            (Need::ReadWrite(span), _) => covers(span),
            (Need::ReaderItself, _) => who == Who::Reader,
        };
        if is_allowed { Outcome::Allowed } else { Outcome::Denied }
    }
}

/// What is expected of one request, in any protocol.
#[derive(Clone, Copy)]
pub(crate) struct Rule {
    pub(crate) need: Need,
    /// Creates the state in which the request has an effect.
    pub(crate) prepare: fn(&Fixture),
    /// A part of the error that a permitted caller gets, if the request cannot succeed.
    pub(crate) error: Option<&'static str>,
}

impl From<Need> for Rule {
    fn from(need: Need) -> Rule {
        Rule { need, prepare: |_| {}, error: None }
    }
}

impl Need {
    pub(crate) fn after(self, prepare: fn(&Fixture)) -> Rule {
        Rule { prepare, ..self.into() }
    }

    pub(crate) fn failing(self, error: &'static str) -> Rule {
        Rule { error: Some(error), ..self.into() }
    }
}

impl Rule {
    /// Makes a request as each caller, and returns the results that were not expected.
    pub(crate) fn check(
        self,
        fixture: &Fixture,
        callers: &[Who],
        mut send: impl FnMut(Who) -> Outcome,
    ) -> Vec<String> {
        let mut mismatches = Vec::new();
        let (allowed, denied): (Vec<Who>, Vec<Who>) =
            callers.iter().partition(|who| self.need.expected(**who) == Outcome::Allowed);
        (self.prepare)(fixture);
        let before = fixture.state();
        for who in denied {
            let (expected, found) = (self.need.expected(who), send(who));
            mismatches.extend((found != expected).then(|| format!("{who:?} got {found:?}")));
        }
        let after = fixture.state();
        mismatches.extend((after != before).then(|| format!("{before} has become {after}")));
        for (number, who) in allowed.into_iter().enumerate() {
            if number > 0 {
                (self.prepare)(fixture);
            }
            match (send(who), self.error) {
                (Outcome::Allowed, None) => {}
                (Outcome::Failed(text), Some(error)) if text.contains(error) => {}
                (found, _) => mismatches.push(format!("{who:?} got {found:?}")),
            }
        }
        mismatches
    }
}
