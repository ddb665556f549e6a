//! Hosts.

use hostd_api::action::HostActions;
use hostd_api::host::{DrainView, HostFence, HostPatch, HostView, SpmView};
use hostd_api::host_capability::HostCapabilitiesView;
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::search::SearchQuery;
use hostd_api::site::{HostJoinRequest, HostJoinResponse};
use hostd_api::update::HostUpdate;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::HostId;
use statemachine::command::Command;

use super::{Reader, Requester, Writer};
use crate::admit;
use crate::host::Host;

pub async fn change(writer: &Writer, name: &str, patch: HostPatch) -> Result<WriteResponse, Problem> {
    super::updates::update_host(writer, name, HostUpdate { settings: Some(patch), cluster: None }).await
}

pub fn actions(reader: &Reader, name: &str) -> Result<Item<HostActions>, Problem> {
    let fold = reader.host.member.current_fold();
    let id = find::host(&fold.state, name)?;
    Ok(Item { applied_seq: fold.head.seq, item: reader.available_actions(&fold).for_host(id) })
}

pub async fn capabilities(
    reader: &Reader,
    name: &str,
    query: &ReadQuery,
) -> Result<Item<HostCapabilitiesView>, Problem> {
    reader.item(query, |state| Ok(HostCapabilitiesView::of(state, find::host(state, name)?))).await
}

pub async fn list(reader: &Reader, query: &SearchQuery) -> Result<List<HostView>, Problem> {
    let (search, query) = (query.parse_for_hosts()?, &query.read_query());
    let voters = voters(reader, query);
    reader
        .list(query, |state| {
            let protection = crate::protection::current_protection(&reader.host.member, state, &voters);
            let hosts = state.hosts.iter().filter(|(id, _)| search.matches(state, **id));
            hosts
                .map(|(id, host)| HostView {
                    fencing: protection.failover_summary(*id) + &address_warning(reader, query, state, *id),
                    ..HostView::of(state, *id, host)
                })
                .collect()
        })
        .await
}

pub async fn show(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<HostView>, Problem> {
    let voters = voters(reader, query);
    reader
        .item(query, |state| {
            let id = find::host(state, name)?;
            let host = state.hosts.get(&id).ok_or_else(|| Problem::new(Code::NotFound, "the host no longer exists"))?;
            Ok(HostView {
                fencing: crate::protection::current_protection(&reader.host.member, state, &voters)
                    .failover_summary(id)
                    + &address_warning(reader, query, state, id)
                    + &crate::fence_results::describe_last_tests(state, id),
                ..HostView::of(state, id, host)
            })
        })
        .await
}

/// A clause for the outlook, which does not hold for a host that receives no log entries. Not known for a past state.
fn address_warning(reader: &Reader, query: &ReadQuery, state: &statemachine::State, host: HostId) -> String {
    let alarm = hostd_node::address_report::alarm(&reader.host.member, state, host).filter(|_| query.at.is_none());
    alarm.map(|alarm| format!("; {}", alarm.text)).unwrap_or_default()
}

/// The membership of a past state is not known.
fn voters(reader: &Reader, query: &ReadQuery) -> Vec<HostId> {
    if query.at.is_some() { Vec::new() } else { reader.host.member.raft_view().voters }
}

pub async fn spm(reader: &Reader, query: &ReadQuery) -> Result<List<SpmView>, Problem> {
    reader.list(query, SpmView::all).await
}

pub async fn enter_maintenance(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let host = writer.host(name).await?;
    writer.write(Command::HostMaintenance { host }).await
}

pub async fn activate(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let host = writer.host(name).await?;
    writer.write(Command::HostActivate { host }).await
}

pub async fn fail_back(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let host = writer.host(name).await?;
    writer.write(Command::HostFailBack { host }).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let host = writer.host(name).await?;
    writer.write(Command::HostRemove { host }).await
}

/// Records an operator's confirmation that the host is powered off.
pub async fn fence(writer: &Writer, name: &str, body: HostFence) -> Result<WriteResponse, Problem> {
    let host = writer.host(name).await?;
    if !body.is_off {
        let message = "manual fencing requires confirmation that the host is powered off";
        let action = format!("power it off, then run `quorate host fence {name} --confirm-off`");
        return Err(Problem::new(Code::BadRequest, message).action(action));
    }
    writer.write(Command::HostConfirmOff { host }).await
}

/// The join token in the request is the only credential required.
pub async fn join(requester: &Requester, request: HostJoinRequest) -> Result<HostJoinResponse, Problem> {
    admit::handle_join(&requester.host.member, request).await
}

/// Evacuates this host before its shutdown. The API must call [`super::access::require_local_root`] first.
pub async fn drain(host: &Host) -> DrainView {
    host.drain.begin().await
}
