//! The Alarm call. kvctl has one alarm, NOSPACE, which is active exactly while the leader refuses
//! writes for lack of space. Clients cannot raise it, and clearing it has no lasting effect.

use kvstore::service::Scope;
use kvstore::wire::request::Consistency;
use tonic::Status;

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
    let alarm = AlarmType::Nospace.into();
    let active = report.no_space.map(|member_id| AlarmMember { member_id, alarm });
    let names_no_type = request.alarm == i32::from(AlarmType::None);
    let alarms = match action {
        AlarmAction::Get => active.filter(|it| names_no_type || it.alarm == request.alarm),
        AlarmAction::Activate if !names_no_type => {
            return Err(Status::unimplemented("kvctl does not let clients activate alarms"));
        }
        // etcd reports success too, and raises the alarm again at the next write.
        AlarmAction::Deactivate if request.alarm == alarm => active,
        AlarmAction::Activate | AlarmAction::Deactivate => None,
    };
    let header = call.header(report.term, report.revision);
    Ok(AlarmResponse { header, alarms: alarms.into_iter().collect() })
}
