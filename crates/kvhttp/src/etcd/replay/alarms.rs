//! The requests that etcd refuses while an alarm is active.

use std::collections::BTreeSet;

use kvstore::store::{Alarm, AlarmKind};

use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{AlarmRequest, AlarmType};

/// A request that raises or clears an alarm.
#[derive(Clone, Copy, Debug)]
pub struct AlarmChange {
    alarm: Alarm,
    is_active: bool,
}

impl AlarmChange {
    /// Returns `None` if the request changes nothing.
    pub(super) fn of(request: &AlarmRequest) -> Option<AlarmChange> {
        let kind = match request.alarm() {
            AlarmType::None => return None,
            AlarmType::Nospace => AlarmKind::NoSpace,
            AlarmType::Corrupt => AlarmKind::Corrupt,
        };
        let (alarm, action) = (Alarm { kind, member: request.member_id }, request.action());
        (action != AlarmAction::Get)
            .then_some(AlarmChange { alarm, is_active: action == AlarmAction::Activate })
    }

    /// Updates the active alarms.
    pub fn apply(self, alarms: &mut BTreeSet<Alarm>) {
        _ = if self.is_active { alarms.insert(self.alarm) } else { alarms.remove(&self.alarm) };
    }
}

/// Whether any branch of a request has a put, at most `depth` transactions deep.
pub(super) fn has_put(operation: &Op, depth: u32) -> bool {
    match operation {
        Op::RequestPut(_) => true,
        Op::RequestTxn(txn) if depth > 0 => {
            let operations = txn.success.iter().chain(&txn.failure);
            operations.filter_map(|it| it.request.as_ref()).any(|it| has_put(it, depth - 1))
        }
        _ => false,
    }
}
