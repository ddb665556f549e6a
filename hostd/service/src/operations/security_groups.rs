//! Security groups, the policies of NICs, and the explanation of a connection.

use std::collections::BTreeSet;
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::network::{
    ExplainQuery, FilterRulesPatch, NicPatch, SecurityGroupCreate, SecurityGroupDetails, SecurityGroupPatch,
    SecurityGroupView,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::find;
use hostd_api::write::WriteResponse;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use statemachine::command::TrafficCommand;
use statemachine::network::{Rule, TrafficExplanation};
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::Roles;
use statemachine::{Fold, HostId, State, VmId, reasons};

use super::project_access::{OwnerFilter, is_selected_or_shared, permission_denied};
use super::{FilteredReader, Reader, Writer, networks};
use crate::auth::Caller;

const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<SecurityGroupView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (state, mut items) = (&fold.state, SecurityGroupView::all(&fold.state));
    items.retain(|group| is_selected_or_shared(reader.project, state, &OwnedObject::security_group(&group.name)));
    if let Some(roles) = reader.caller.scoped_roles(state) {
        let readable = readable_groups(state, &roles);
        items.retain(|group| readable.contains(&group.name));
        networks::deny_empty_list(state, &roles, &items)?;
    }
    Ok(List { applied_seq: fold.head.seq, items })
}

pub(super) fn readable_groups(state: &State, roles: &Roles) -> BTreeSet<String> {
    // A role on a VM or a cluster alone does not show the rules that an administrator has given its NICs.
    let reads_rules = roles.administers_shared_cluster(state)
        || roles.administers_a_network()
        || roles.highest_project_role().is_some();
    let has_role_on_owner = |name: &str| roles.role_on_owner(state, &OwnedObject::security_group(name)).is_some();
    roles.visible_groups(state).into_iter().filter(|name| reads_rules || has_role_on_owner(name)).collect()
}

pub async fn show(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<SecurityGroupDetails>, Problem> {
    let view = |state: &State| -> Result<_, Problem> {
        let filter = OwnerFilter::new(reader.caller, reader.project, state);
        if filter.roles.as_ref().is_some_and(|roles| !roles.visible_groups(state).contains(name)) {
            return Err(find::not_found(EntityKind::SecurityGroup, name).into());
        }
        let mut details = SecurityGroupDetails::of(state, name)?;
        details.nics.retain(|it| filter.is_visible(&OwnedObject::Vm(it.vm)));
        Ok(details)
    };
    reader.item(query, view).await
}

pub async fn create(writer: &Writer, body: SecurityGroupCreate) -> Result<WriteResponse, Problem> {
    let rules = body.rules.unwrap_or_else(|| vec![Rule::ALL_OUTBOUND]);
    writer.write(TrafficCommand::GroupCreate { name: body.name, rules }.into()).await
}

pub async fn change(writer: &Writer, name: String, patch: SecurityGroupPatch) -> Result<WriteResponse, Problem> {
    writer.reject_other_projects_object(OwnedObject::security_group(&name), &name).await?;
    writer.write(TrafficCommand::GroupChange { name, allow: patch.allow, revoke: patch.revoke }.into()).await
}

pub async fn change_rules(writer: &Writer, name: String, patch: FilterRulesPatch) -> Result<WriteResponse, Problem> {
    writer.reject_other_projects_object(OwnedObject::security_group(&name), &name).await?;
    writer.write(TrafficCommand::GroupRulesChange { name, add: patch.add, remove: patch.remove }.into()).await
}

pub async fn remove(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.reject_other_projects_object(OwnedObject::security_group(&name), &name).await?;
    writer.write(TrafficCommand::GroupRemove { name }.into()).await
}

pub async fn change_nic(writer: &Writer, vm: &str, nic: String, patch: NicPatch) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(vm).await?;
    for name in patch.security_groups.clone().unwrap_or_default() {
        writer.reject_other_projects_object(OwnedObject::security_group(&name), &name).await?;
    }
    writer.write(TrafficCommand::NicChange { vm, nic, change: patch.into() }.into()).await
}

/// The host of the source's guest responds if it can, because only it knows its mounts, its subnets and the addresses
/// that it has resolved.
pub async fn explain(reader: &Reader, query: &ExplainQuery) -> Result<Item<TrafficExplanation>, Problem> {
    let member = &reader.host.member;
    let fold = member.read(&ReadQuery::default()).await?;
    let state = &fold.state;
    require_own_vms(reader, query, state)?;
    let deny_list = match query.filtering_host(state).filter(|host| *host != member.local_host_id()) {
        None => reader.host.networks.deny_list().await,
        // A request from another host is not forwarded again, even if the VM has migrated since.
        Some(_) if matches!(reader.caller, Caller::Host(_)) => None,
        Some(host) => match explain_on_host(reader, &fold, host, query).await {
            Some(explanation) => return Ok(explanation),
            None => None,
        },
    };
    Ok(Item { applied_seq: fold.head.seq, item: query.explain(state, deny_list.as_ref())? })
}

/// A bare address would reveal the VM that has it, and the rules of that VM.
fn require_own_vms(reader: &Reader, query: &ExplainQuery, state: &State) -> Result<(), Problem> {
    let filter = OwnerFilter::new(reader.caller, reader.project, state);
    let is_visible = |vm: &Option<VmId>| vm.is_some_and(|vm| filter.is_visible(&OwnedObject::Vm(vm)));
    if filter.roles.is_some() && !query.vms(state).iter().all(is_visible) {
        return Err(permission_denied(reasons::EXPLAIN_OWN_VMS_ONLY));
    }
    Ok(())
}

/// `None` if the host does not respond in time, or with an error.
async fn explain_on_host(
    reader: &Reader,
    fold: &Fold,
    host: HostId,
    query: &ExplainQuery,
) -> Option<Item<TrafficExplanation>> {
    let [from, to] = [&query.from, &query.to].map(|end| utf8_percent_encode(end, NON_ALPHANUMERIC).to_string());
    let mut path = format!("/v1/network-explanation?from={from}&to={to}");
    path.extend(query.protocol.map(|protocol| format!("&protocol={protocol}")));
    path.extend(query.port.map(|port| format!("&port={port}")));
    tokio::time::timeout(EXPLAIN_TIMEOUT, reader.host.member.peers().get_json(fold, host, &path)).await.ok()?.ok()
}
