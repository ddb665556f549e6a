//! The stored serial log of a VM. Each host keeps the output of the guests that it ran, so a read queries all hosts.

use std::time::Duration;

use futures::{StreamExt, stream};
use hostd_api::Problem;
use hostd_api::network::host_name;
use hostd_api::problem::Code;
use hostd_api::serial_log::{SerialLog, SerialLogSegment, plain_text};
use statemachine::project::OwnedObject;
use statemachine::state::Scope;
use statemachine::{Fold, HostId, State, VmId};

use super::{Requester, console};
use crate::auth::{Caller, Right};
use crate::host::Host;

const HOST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_HOSTS: usize = 32;

pub async fn read(requester: &Requester, name: &str) -> Result<SerialLog, Problem> {
    console::authorize(requester)?;
    let fold = requester.host.member.current_fold();
    let state = &fold.state;
    let (vm, _) = requester.caller.authorized_vm(state, name)?;
    if requester.is_forwarded() {
        return local_log(&requester.host, vm).await;
    }
    let hosts: Vec<HostId> = state.hosts.iter().map(|(id, _)| *id).filter(|id| !state.is_witness(*id)).collect();
    let mut host_logs = stream::iter(hosts)
        .map(|id| fetch_host_log(&requester.host, &fold, id, vm))
        .buffer_unordered(MAX_CONCURRENT_HOSTS);
    let mut log = SerialLog::default();
    while let Some(host_log) = host_logs.next().await {
        match host_log {
            Some(host_log) => log.merge(host_log.segments),
            None => log.unavailable_hosts += 1,
        }
    }
    let first_seq = first_visible_seq(state, requester.caller, vm);
    log.segments.retain(|segment| segment.seq >= first_seq);
    Ok(log)
}

/// Earlier output belongs to a former project, or to the previous user of a stateless pool VM.
fn first_visible_seq(state: &State, caller: Caller, vm: VmId) -> u64 {
    if caller.with_scope(state, Scope::Site).require(Right::Operate).is_ok() {
        return 0;
    }
    let owned_since = state.owners.get(&OwnedObject::Vm(vm)).map_or(0, |ownership| ownership.since.0);
    owned_since.max(state.pool_members.get(&vm).map_or(0, |member| member.reset_at.0))
}

async fn fetch_host_log(host: &Host, fold: &Fold, id: HostId, vm: VmId) -> Option<SerialLog> {
    let read = async {
        if id == host.member.local_host_id() {
            return local_log(host, vm).await;
        }
        host.member.peers().get_json(fold, id, &format!("/v1/vms/{vm}/serial-log")).await
    };
    let result = tokio::time::timeout(HOST_TIMEOUT, read).await.ok()?;
    result.inspect_err(|problem| tracing::debug!(%vm, host = %id, "no serial log: {}", problem.detail)).ok()
}

async fn local_log(host: &Host, vm: VmId) -> Result<SerialLog, Problem> {
    let read_error = |error| Problem::new(Code::Internal, format!("cannot read the serial log of VM {vm}: {error}"));
    let stored = host.agent.serial_log(vm).await.map_err(read_error)?;
    let name = host_name(&host.member.current_fold().state, host.member.local_host_id());
    let segments = stored.into_iter().map(|(seq, output)| SerialLogSegment {
        seq,
        host_name: name.clone(),
        text: plain_text(&output),
    });
    let mut log = SerialLog::default();
    log.merge(segments.collect());
    Ok(log)
}
