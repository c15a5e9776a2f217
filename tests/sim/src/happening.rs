//! What can happen in the world, one event at a time.

use raft::node::{ReadId, Term};

use super::agenda::{Agenda, Moment};
use super::client::{Answer, Sent};
use super::holders::{HolderEvent, HolderRequest};
use super::network::{ConnectionKey, Path, Travelling};
use super::plan::{NEVER, Plan};
use super::restored::FIRST_CLAIM_MICROS;
use super::schedule::PlannedFault;
use super::server::Asked;
use super::users::UserRequest;

/// Something that happens at a moment.
pub(super) enum Happening {
    /// A server's loop is to look around.
    Turn { server: usize, life: u64 },
    /// A frame comes to the end of its way.
    Arrive(Travelling),
    /// A server wants a connection to another.
    Dial(ConnectionKey),
    /// A server finds out whether the other side of a connection that it has accepted, and that
    /// has this number, is who it says.
    Prove { way: ConnectionKey, number: u64 },
    /// A server finds out whether the process that led it still lives, and can be reached.
    Suspect { server: usize, leader: usize, life: u64, term: Term },
    /// Long work is done.
    Job { server: usize, life: u64, job: u64 },
    /// A disk beside the loop has written.
    Flush { server: usize, life: u64 },
    /// A server that is down is started.
    Start(usize),
    /// A server is restarted with the newer program.
    Upgrade(usize),
    /// Something goes wrong.
    PlannedFault(PlannedFault),
    /// Whoever looks after the cluster looks.
    Look,
    /// Somebody changes something again, without waiting for what they asked for before.
    Again(usize),
    /// The next leader is cut off as well.
    LeaderIsolation,
    /// Whoever leads is given so many commands.
    Flood(u64),
    /// A server reads a part of its log again.
    Scrub { server: usize, life: u64 },
    /// There is room on a disk again.
    MakeRoom(usize),
    /// A path carries nothing any more.
    Cut(Path),
    /// A path carries again.
    Mend(Path),
    /// A server sends the next part of a scan.
    Scan { server: usize, life: u64, id: ReadId },
    /// A client goes on.
    Client(usize),
    /// A client has waited enough for an answer.
    Silence { client: usize, attempt: u64 },
    /// A request reaches a server.
    Request { server: usize, asked: Asked, what: Sent },
    /// An answer reaches a client.
    Answered { asked: Asked, answer: Answer },
    /// A watcher's pause, wait or answer comes to its end.
    Watcher { watcher: usize, timer: u64 },
    /// A holder of leases goes on.
    Holder { holder: usize, event: HolderEvent },
    /// A holder's request reaches a server.
    HolderRequest { server: usize, request: Box<HolderRequest> },
    /// A client submits a write that its server forwards.
    Forwarder,
    /// The client that fills the quota sends the burst with this number.
    Filler(u64),
    /// The operator who raises alarms takes the step with this number.
    AlarmOperator(u64),
    /// The client whose prefixes have quotas takes the step with this number.
    Tenant(u64),
    /// A user or the administrator submits a request.
    User,
    /// A user sends a write again.
    UserRetry(Box<UserRequest>),
    /// The operator who uses etcd's API acts.
    MemberOperator,
    /// Leaders look for servers that may claim a reservation.
    Claims,
}

/// Schedules the first request of the workloads that a script does not list.
pub(super) fn plan_workloads(plan: &Plan, agenda: &mut Agenda<Happening>) {
    let store = &plan.store;
    if store.quota_bytes != NEVER {
        agenda.plan(Moment(1), Happening::Filler(0));
        if store.has_alarms {
            agenda.plan(Moment(1), Happening::AlarmOperator(0));
        }
    }
    if store.has_tenant {
        agenda.plan(Moment(1), Happening::Tenant(0));
    }
    if store.forwards_every != NEVER {
        agenda.plan(Moment(store.forwards_every), Happening::Forwarder);
    }
    if store.users_every != NEVER {
        agenda.plan(Moment(store.users_every), Happening::User);
    }
    if store.member_changes_every != NEVER {
        agenda.plan(Moment(store.member_changes_every), Happening::MemberOperator);
    }
    if plan.is_restored {
        agenda.plan(Moment(FIRST_CLAIM_MICROS), Happening::Claims);
    } else if store.member_changes_every != NEVER {
        agenda.plan(Moment(store.member_changes_every), Happening::Claims);
    }
}
