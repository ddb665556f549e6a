//! The log of the packets that a guest's security groups have dropped, which the guest's host keeps.

use std::cmp::Reverse;
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::network::DroppedPackets;
use hostd_api::problem::Code;
use hostd_api::read::List;
use jiff::{SignedDuration, Timestamp};
use overlay::DropLogEntry;
use statemachine::project::OwnedObject;

use super::Requester;
use crate::auth::Right;
use crate::work_limit::WorkLimit;

const IPPROTO_ICMP: u8 = 1;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;
const IPPROTO_ICMPV6: u8 = 58;

/// Each read lists the log of a whole network.
static READS: WorkLimit = WorkLimit::new("reads of dropped packets", 1, Duration::from_secs(10));
const HOST_TIMEOUT: Duration = Duration::from_secs(20);

/// Needs the same role as a capture, because the log also shows the broadcasts of other machines.
pub async fn read(requester: &Requester, name: &str) -> Result<List<DroppedPackets>, Problem> {
    requester.require_unless_forwarded(Right::Administer)?;
    let member = &requester.host.member;
    let fold = member.current_fold();
    let (id, vm) = requester.caller.authorized_vm(&fold.state, name)?;
    if !requester.is_forwarded() {
        let scope = fold.state.owner_scope(&OwnedObject::Vm(id));
        requester.caller.with_scope(&fold.state, scope).require(Right::Administer)?;
    }
    let name = &vm.name;
    let Some(vm_host) = vm.permit.map(|permit| permit.host) else {
        let problem =
            Problem::new(Code::NotRunning, format!("VM {name} is not running, so it has no log of dropped packets"));
        return Err(problem.action("start it, and retry the request"));
    };
    if vm_host != member.local_host_id() {
        if requester.is_forwarded() {
            let problem = Problem::new(Code::Retry, format!("VM {name} no longer runs on this host"));
            return Err(problem.action("retry the request"));
        }
        let path = format!("/v1/vms/{id}/dropped-packets");
        let timeout_error = |_| {
            let problem = Problem::new(Code::HostUnreachable, format!("the host of VM {name} does not respond"));
            problem.action("check it with `quorate host list`")
        };
        return tokio::time::timeout(HOST_TIMEOUT, member.peers().get_json(&fold, vm_host, &path))
            .await
            .map_err(timeout_error)?;
    }
    let _slot = READS.acquire().await?;
    let entries = requester.host.networks.drop_log(id).await.map_err(|error| {
        let problem = Problem::new(Code::Retry, format!("cannot read the dropped packets of VM {name}: {error}"));
        problem.action("retry the request")
    })?;
    let now = Timestamp::now();
    let mut items: Vec<DroppedPackets> = entries.into_iter().map(|entry| view(entry, now)).collect();
    items.sort_by_key(|it| (Reverse(it.since), it.source, it.port));
    Ok(List { applied_seq: fold.head.seq, items })
}

fn view(entry: DropLogEntry, now: Timestamp) -> DroppedPackets {
    let DropLogEntry { nic, direction, protocol, source, destination, port, packets, age_seconds } = entry;
    let protocol = match protocol {
        IPPROTO_ICMP => "icmp".to_owned(),
        IPPROTO_TCP => "tcp".to_owned(),
        IPPROTO_UDP => "udp".to_owned(),
        IPPROTO_ICMPV6 => "icmpv6".to_owned(),
        number => number.to_string(),
    };
    let since = now - SignedDuration::new(age_seconds.into(), now.subsec_nanosecond());
    DroppedPackets { since, nic, direction, protocol, source, destination, port, packets }
}
