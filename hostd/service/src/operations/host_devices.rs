//! The devices of hosts, device mappings, and the NIC profiles that use VFs.

use hostd_api::host_device::{DeviceMappingBody, DeviceMappingView, HostDevicesView, VfCountBody, VfProfileBody};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{DeviceMappingChange, HostDeviceCommand};
use statemachine::state::Roles;
use statemachine::{ProjectId, State};

use super::project_access::find_project;
use super::{FilteredReader, Reader, Writer};

pub async fn list_host_devices(
    reader: &Reader,
    host: &str,
    query: &ReadQuery,
) -> Result<Item<HostDevicesView>, Problem> {
    reader.item(query, |state| Ok(HostDevicesView::of(state, find::host(state, host)?))).await
}

pub async fn set_vf_count(writer: &Writer, host: &str, body: VfCountBody) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (host, VfCountBody { address, count }) = (writer.host(host).await?, body);
    writer.write(HostDeviceCommand::SetVfCount { host, address, count }.into()).await
}

pub async fn mappings(reader: &FilteredReader, query: &ReadQuery) -> Result<List<DeviceMappingView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let roles = reader.caller.scoped_roles(&fold.state);
    Ok(List { applied_seq: fold.head.seq, items: usable_mappings(&fold.state, roles.as_ref(), reader.project) })
}

/// A user without a role on the site sees the mappings that their projects may use.
pub(super) fn usable_mappings(
    state: &State,
    roles: Option<&Roles>,
    project: Option<ProjectId>,
) -> Vec<DeviceMappingView> {
    let member_projects =
        roles.map(|roles| Vec::from_iter(state.project_ids().filter(|it| roles.role_on_project(state, *it).is_some())));
    let views = state.device_mappings.iter().filter_map(|(name, mapping)| {
        let may_use = |project| state.project_may_use_mapping(project, name);
        let is_usable = project.is_none_or(may_use)
            && member_projects.as_ref().is_none_or(|member_projects| member_projects.iter().copied().any(may_use));
        let view = is_usable.then(|| DeviceMappingView::of(state, name, mapping))?;
        Some(if member_projects.is_some() { view.without_details() } else { view })
    });
    views.collect()
}

pub async fn create_mapping(writer: &Writer, name: String, body: DeviceMappingBody) -> Result<WriteResponse, Problem> {
    let change = resolve_mapping_change(writer, body).await?;
    writer.write(HostDeviceCommand::CreateMapping { name, change }.into()).await
}

pub async fn change_mapping(writer: &Writer, name: String, body: DeviceMappingBody) -> Result<WriteResponse, Problem> {
    let change = resolve_mapping_change(writer, body).await?;
    writer.write(HostDeviceCommand::ChangeMapping { name, change }.into()).await
}

async fn resolve_mapping_change(writer: &Writer, body: DeviceMappingBody) -> Result<DeviceMappingChange, Problem> {
    writer.require_site_admin()?;
    let mut change = DeviceMappingChange { description: body.description, ..Default::default() };
    for (entries, resolved) in [(body.add_devices, &mut change.add), (body.remove_devices, &mut change.remove)] {
        for entry in entries {
            resolved.push((writer.host(&entry.host).await?, entry.selector));
        }
    }
    for (names, resolved) in [(body.grant, &mut change.grant), (body.revoke, &mut change.revoke)] {
        for name in names {
            resolved.insert(writer.resolve(|state| find_project(writer.caller, state, &name)).await?);
        }
    }
    Ok(change)
}

pub async fn delete_mapping(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(HostDeviceCommand::DeleteMapping { name }.into()).await
}

pub async fn set_vf_profile(
    writer: &Writer,
    network: String,
    profile: String,
    body: VfProfileBody,
) -> Result<WriteResponse, Problem> {
    writer.write(HostDeviceCommand::SetVfProfile { network, profile, mapping: body.mapping }.into()).await
}
