//! What a request did, and how it ended. A description never contains a value, a password or a
//! token.

use bytes::Bytes;

use crate::metrics::RequestType;
use crate::service::{
    Admin, Effect, ErrorKind, Inspection, NumberedChange, Operation, Response, ResponseBody, Scope,
    ServiceError,
};
use crate::store::auth::AuthError;
use crate::store::nested::{NestedTxn, Step};
use crate::store::txn::{Transaction, TxnOperation};
use crate::store::{
    Keys, LeaseId, LogCommand, Mutation, Revision, SetLease, WriteError, WriteOutcome,
};
use crate::wire::auth::AuthRequest;
use crate::wire::details::PROBE_KEY;
use crate::wire::lease::LeaseSubject;

/// The operation with which a continuous backup reads the log, several times a second.
pub(super) const BACKUP: &str = "backup";

/// A request that has ended.
#[derive(Debug)]
pub(crate) struct Description {
    pub(crate) subject: Subject,
    pub(crate) outcome: Outcome,
    /// The size of the command, or of the keys and values that were read.
    pub(crate) bytes: u64,
    pub(crate) took_us: u32,
    /// The part of that time before the front end began to build the response.
    pub(crate) waited_us: u32,
}

/// What a request does.
#[derive(Debug)]
pub(crate) struct Subject {
    pub(crate) operation: &'static str,
    pub(crate) request_type: RequestType,
    /// Whether the audit log has it even if it was allowed and names no audited prefix.
    pub(crate) is_audited: bool,
    /// The keys, each with what the request does to them. Those that it writes come first.
    pub(crate) keys: Vec<(&'static str, Keys)>,
    pub(crate) lease: Option<LeaseId>,
    /// The arguments of an administrative request, as text.
    pub(crate) detail: Option<String>,
}

/// How a request has ended.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// It succeeded. A change of keys has its revision.
    Ok(Option<Revision>),
    /// It has granted this lease.
    Granted(LeaseId),
    /// It is a write that has changed nothing, for example because its condition did not hold.
    Unchanged,
    Failed(ServiceError),
    /// Its client has left before the response.
    Cancelled,
}

impl Description {
    /// Describes the read with which `kvctl health` confirms a leader as a health check. Its key is
    /// not the client's choice, and a denial confirms the leader as well.
    pub(super) fn recognize_probe(&mut self) {
        if !matches!(self.subject.keys.as_slice(), [("get", Keys::Key(key))] if key == PROBE_KEY) {
            return;
        }
        self.subject = Subject::read("health", []);
        if let Outcome::Failed(error) = &self.outcome
            && matches!(error.kind, ErrorKind::Auth(AuthError::PermissionDenied(_)))
        {
            self.outcome = Outcome::Ok(None);
        }
    }
}

impl Subject {
    fn new(operation: &'static str, request_type: RequestType, is_audited: bool) -> Subject {
        Subject { operation, request_type, is_audited, keys: Vec::new(), lease: None, detail: None }
    }

    fn write(operation: &'static str) -> Subject {
        Subject::new(operation, RequestType::Write, true)
    }

    /// An administrative request that changes something, or reveals all data.
    fn admin(operation: &'static str) -> Subject {
        Subject::new(operation, RequestType::Admin, true)
    }

    fn with_detail(self, detail: impl ToString) -> Subject {
        Subject { detail: Some(detail.to_string()), ..self }
    }

    pub(crate) fn login() -> Subject {
        Subject::admin("login")
    }

    pub(crate) fn read(operation: &'static str, keys: impl IntoIterator<Item = Keys>) -> Subject {
        let keys = keys.into_iter().map(|keys| ("get", keys)).collect();
        Subject { keys, ..Subject::new(operation, RequestType::Read, false) }
    }

    /// A transaction of the binary protocol that only reads.
    pub(crate) fn of_read_txn(txn: &Transaction) -> Subject {
        let read = txn.then.iter().chain(&txn.otherwise).map(TxnOperation::keys);
        let mut subject = Subject::read("get", read);
        subject.keys.extend(txn.comparisons.iter().map(|it| ("compare", it.keys.clone())));
        subject
    }

    /// A request about users or roles that has failed before it became a command.
    pub(crate) fn of_auth(request: &AuthRequest) -> Subject {
        Subject::admin("auth").with_detail(format!("{request:?}"))
    }

    pub(crate) fn of(operation: &Operation) -> Subject {
        match operation {
            Operation::Read { scope: Scope::Keys(keys), .. } => {
                let is_list = keys.iter().any(|keys| !matches!(keys, Keys::Key(_)));
                Subject::read(if is_list { "list" } else { "get" }, keys.iter().cloned())
            }
            Operation::Read { .. } | Operation::WaitForRevision(_) => Subject::read("other", []),
            Operation::Propose(proposal) => Subject::of_command(proposal.command()),
            Operation::Lease(subject) => {
                let (operation, lease) = match **subject {
                    LeaseSubject::KeepAlive(id) => ("keep-alive", Some(id)),
                    LeaseSubject::Show(id, _) => ("lease-show", Some(id)),
                    LeaseSubject::List(_) => ("lease-list", None),
                };
                Subject { lease, ..Subject::new(operation, RequestType::Lease, false) }
            }
            Operation::Admin(admin) => Subject::of_admin(admin),
        }
    }

    fn of_admin(admin: &Admin) -> Subject {
        let report = |operation| Subject::new(operation, RequestType::Admin, false);
        let member = |detail: String| Subject::admin("member").with_detail(detail);
        match admin {
            Admin::Inspect(Inspection::Log { .. }) => Subject::admin("log"),
            Admin::Inspect(Inspection::Feed { .. }) => Subject::admin(BACKUP),
            Admin::Inspect(_) | Admin::Cluster(_) => report("status"),
            Admin::Snapshot(_) => Subject::admin("snapshot"),
            Admin::Purge => Subject::admin("defrag"),
            Admin::Credentials => Subject::login(),
            Admin::TransferLeadership(to) => {
                Subject { detail: to.clone(), ..Subject::admin("leader-transfer") }
            }
            Admin::ChangeMembers(change) => member(format!("{change:?}")),
            Admin::ChangeByNumber(change) => member(match change {
                NumberedChange::Reserve(it) | NumberedChange::ReserveWithUrls(it, _) => {
                    format!("add {}", it.address)
                }
                NumberedChange::Remove(number) => format!("remove {number:x}"),
                NumberedChange::Promote(number) => format!("promote {number:x}"),
                NumberedChange::Update(number, urls) => format!("update {number:x} {urls}"),
            }),
        }
    }

    pub(crate) fn of_command(command: &[u8]) -> Subject {
        let Ok(LogCommand { mutation, .. }) = LogCommand::from_bytes(command) else {
            return Subject::write("other");
        };
        let of_key = |operation, kind: fn(Bytes) -> Keys, key: &[u8]| Subject {
            keys: vec![(operation, kind(Bytes::copy_from_slice(key)))],
            ..Subject::write(operation)
        };
        match mutation {
            Mutation::Put(key, ..) => of_key("put", Keys::Key, key),
            Mutation::Delete(key, _) => of_key("delete", Keys::Key, key),
            Mutation::DeletePrefix(prefix) => of_key("delete", Keys::Prefix, prefix),
            Mutation::Txn(txn) => Subject::of_txn(&txn.tree),
            Mutation::Grant(lease, _) => Subject { lease, ..Subject::write("lease-grant") },
            Mutation::Revoke(id, _) => {
                Subject { lease: Some(id), ..Subject::write("lease-revoke") }
            }
            Mutation::Compact(revision, ..) => Subject::write("compact").with_detail(revision),
            Mutation::Auth(change) => Subject::write("auth").with_detail(change),
            Mutation::RaiseAlarm(it) => Subject::write("alarm").with_detail(format!("raise {it}")),
            Mutation::ClearAlarm(it) => Subject::write("alarm").with_detail(format!("clear {it}")),
            Mutation::Quota(change) => Subject::write("quota").with_detail(change),
            Mutation::UploadPart(_)
            | Mutation::LargeTxn(_)
            | Mutation::Expire(_)
            | Mutation::CheckpointLeases(_)
            | Mutation::RaiseLevel(_)
            | Mutation::SkipTo(_)
            | Mutation::MarkMinute(_)
            | Mutation::SetAttributes(_) => Subject::write("other"),
        }
    }

    /// Lists the keys of all branches. A transaction that only puts or only deletes has that
    /// name, because clients such as Kubernetes make every write a transaction.
    pub(crate) fn of_txn(txn: &NestedTxn) -> Subject {
        let steps = txn.steps().filter_map(|step| match step {
            Step::Put { key, .. } => Some(("put", Keys::Key(key.clone()))),
            Step::Delete(keys) => Some(("delete", keys.clone())),
            Step::Get { keys, .. } => Some(("get", keys.clone())),
            Step::Txn(_) => None,
        });
        let (mut keys, reads): (Vec<_>, Vec<_>) = steps.partition(|(verb, _)| *verb != "get");
        let only_verb =
            keys.first().map(|it| it.0).filter(|it| keys.iter().all(|key| key.0 == *it));
        keys.extend(reads);
        // A comparison reveals something of its keys. Most are on the key that is written.
        let first = keys.first().map(|(_, keys)| keys.clone());
        let compared = txn.conditions().filter(|it| Some(&it.keys) != first.as_ref());
        keys.extend(compared.map(|it| ("compare", it.keys.clone())));
        let lease = txn.steps().find_map(|step| match step {
            Step::Put { lease: SetLease::Existing(id), .. } => Some(*id),
            _ => None,
        });
        Subject { keys, lease, ..Subject::write(only_verb.unwrap_or("txn")) }
    }
}

impl Outcome {
    #[inline]
    pub(crate) fn of(result: &Result<Response, ServiceError>) -> Outcome {
        let changed = |is_changed: bool, revision| match is_changed {
            true => Outcome::Ok(Some(revision)),
            false => Outcome::Unchanged,
        };
        match result.as_ref().map(|response| &response.body) {
            Err(error) => Outcome::Failed(error.clone()),
            Ok(ResponseBody::Txn(_, txn)) => changed(txn.outcome.wrote, txn.outcome.revision),
            Ok(ResponseBody::Written(_, Ok(outcome))) => match *outcome {
                WriteOutcome::Put(revision, _) => changed(true, revision),
                WriteOutcome::Deleted(revision, keys) => changed(keys > 0, revision),
                WriteOutcome::Revoked(revision, keys) => {
                    Outcome::Ok((keys > 0).then_some(revision))
                }
                WriteOutcome::Granted(lease) => Outcome::Granted(lease),
                WriteOutcome::ConditionFailed(..) => Outcome::Unchanged,
                _ => Outcome::Ok(None),
            },
            Ok(ResponseBody::Written(_, Err(error))) => Outcome::of_write_error(error),
            Ok(ResponseBody::Lease(page)) if let Err(rejection) = **page => {
                Outcome::of_write_error(&rejection.into())
            }
            Ok(_) => Outcome::Ok(None),
        }
    }

    #[cold]
    fn of_write_error(error: &WriteError) -> Outcome {
        Outcome::Failed(ServiceError::not_applied(ErrorKind::Invalid, error.to_string()))
    }

    /// Whether the caller is no user, or lacks a permission.
    pub(crate) fn is_denial(&self) -> bool {
        let Outcome::Failed(error) = self else { return false };
        matches!(error.kind, ErrorKind::Auth(it) if it.is_denial())
    }

    /// Whether the client was only told to use the leader.
    pub(super) fn is_redirect(&self) -> bool {
        let Outcome::Failed(error) = self else { return false };
        (error.kind, error.effect) == (ErrorKind::NotLeader, Effect::NotApplied)
    }

    /// Its name in reports and in the audit log.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Outcome::Ok(_) | Outcome::Granted(_) => "ok",
            Outcome::Unchanged => "unchanged",
            Outcome::Failed(_) if self.is_denial() => "denied",
            Outcome::Failed(error) if error.effect == Effect::NotApplied => "refused",
            Outcome::Failed(_) | Outcome::Cancelled => "unknown",
        }
    }
}
