//! The Alarm call. An alarm that a client has raised stays until a client clears it. In addition,
//! NOSPACE is active while the leader lacks space, and clearing that alarm has no lasting effect.

use kvstore::service::{ResponseBody, Scope};
use kvstore::store::{ALARMS_MAX, Alarm, AlarmKind, Extension, WriteError, WriteOutcome};
use kvstore::wire::request::Consistency;
use tonic::Status;

use crate::errors;
use crate::etcd::cluster::report;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType};
use crate::rpc::Call;

pub(super) async fn alarm(call: Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    if request.action != i32::from(AlarmAction::Get) {
        call.authorize(Scope::Root).await?;
    }
    let action = AlarmAction::try_from(request.action).map_err(|_| {
        Status::invalid_argument(format!("unknown alarm action {}", request.action))
    })?;
    let report = report(&call, Consistency::Linearizable).await?;
    let kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt];
    let kind = kinds.into_iter().find(|kind| alarm_type(*kind) == request.alarm);
    let named = kind.map(|kind| Alarm { kind, member: request.member_id });
    let is_raised = report.raised_alarms.iter().any(|alarm| Some(alarm) == named);
    let names_no_type = request.alarm == i32::from(AlarmType::None);
    let alarms: Vec<Alarm> = match (action, named) {
        (AlarmAction::Get, _) => report
            .alarms()
            .into_iter()
            .filter(|it| names_no_type || Some(it.kind) == kind)
            .collect(),
        (AlarmAction::Activate, Some(alarm)) => {
            if !is_raised && report.raised_alarms.iter().count() >= ALARMS_MAX {
                let text = format!("{ALARMS_MAX} alarms are active; run `etcdctl alarm disarm`");
                return Err(Status::resource_exhausted(text));
            }
            record(&call, Extension::RaiseAlarm(alarm)).await?;
            vec![alarm]
        }
        (AlarmAction::Activate, None) if !names_no_type => {
            return Err(Status::invalid_argument(format!("unknown alarm type {}", request.alarm)));
        }
        (AlarmAction::Deactivate, Some(alarm)) if is_raised => {
            record(&call, Extension::ClearAlarm(alarm)).await?;
            vec![alarm]
        }
        // etcd reports success too, and raises the alarm again at the next write.
        (AlarmAction::Deactivate, Some(Alarm { kind: kind @ AlarmKind::NoSpace, .. })) => {
            Vec::from_iter(report.no_space.map(|member| Alarm { kind, member }))
        }
        (AlarmAction::Activate | AlarmAction::Deactivate, _) => Vec::new(),
    };
    let member = |it: Alarm| AlarmMember { member_id: it.member, alarm: alarm_type(it.kind) };
    let header = call.header(report.term, report.revision);
    Ok(AlarmResponse { header, alarms: alarms.into_iter().map(member).collect() })
}

async fn record(call: &Call, command: Extension) -> Result<(), Status> {
    match call.write(command.to_bytes(None)).await?.body {
        ResponseBody::Written(_, Ok(WriteOutcome::Recorded)) => Ok(()),
        ResponseBody::Written(_, Err(WriteError::Rejected(rejection))) => {
            Err(errors::rejection(rejection))
        }
        _ => Err(errors::timed_out()),
    }
}

fn alarm_type(kind: AlarmKind) -> i32 {
    i32::from(match kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    })
}
