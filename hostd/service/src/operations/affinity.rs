//! Affinity groups, with their VMs and hosts resolved by name.

use hostd_api::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{AffinityGroupChange, Command};
use statemachine::{AffinityGroupId, HostId, VmId};

use super::{Reader, Writer};

pub async fn create(writer: &Writer, body: AffinityGroupCreate) -> Result<WriteResponse, Problem> {
    let cluster = match &body.cluster {
        Some(cluster) => Some(writer.resolve(|state| find::cluster(state, cluster)).await?),
        None => None,
    };
    let change = AffinityGroupChange {
        name: None,
        priority: body.priority,
        among_vms: Some(body.among_vms),
        with_hosts: Some(body.with_hosts),
        add_vms: resolve_vms(writer, &body.vms).await?,
        add_hosts: resolve_hosts(writer, &body.hosts).await?,
        ..AffinityGroupChange::default()
    };
    writer.write(Command::AffinityGroupCreate { name: body.name, cluster, change }).await
}

pub async fn change(writer: &Writer, name: &str, patch: AffinityGroupPatch) -> Result<WriteResponse, Problem> {
    let group = resolve_group(writer, name).await?;
    let change = AffinityGroupChange {
        name: patch.name,
        priority: patch.priority,
        among_vms: patch.among_vms,
        with_hosts: patch.with_hosts,
        add_vms: resolve_vms(writer, &patch.add_vms).await?,
        remove_vms: resolve_vms(writer, &patch.remove_vms).await?,
        add_hosts: resolve_hosts(writer, &patch.add_hosts).await?,
        remove_hosts: resolve_hosts(writer, &patch.remove_hosts).await?,
    };
    writer.write(Command::AffinityGroupChange { group, change }).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.write(Command::AffinityGroupRemove { group: resolve_group(writer, name).await? }).await
}

async fn resolve_group(writer: &Writer, name: &str) -> Result<AffinityGroupId, Problem> {
    writer.resolve(|state| find::affinity_group(state, name)).await
}

async fn resolve_vms(writer: &Writer, names: &[String]) -> Result<Vec<VmId>, Problem> {
    writer.resolve(|state| names.iter().map(|name| find::vm(state, name)).collect()).await
}

async fn resolve_hosts(writer: &Writer, names: &[String]) -> Result<Vec<HostId>, Problem> {
    writer.resolve(|state| names.iter().map(|name| find::host(state, name)).collect()).await
}

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<AffinityGroupView>, Problem> {
    reader
        .list(query, |state| {
            state.affinity_groups.iter().map(|(id, group)| AffinityGroupView::of(state, *id, group)).collect()
        })
        .await
}
