//! Clusters, their quotas, and moving hosts and VMs between them.

use hostd_api::cluster::{ClusterPatch, ClusterView, MemoryPolicyPatch};
use hostd_api::inventory::{ClusterBody, QuotaView};
use hostd_api::power_saving::PowerSavingPatch;
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::update::ClusterUpdate;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{InventoryCommand, QuotaChange};
use statemachine::quota::Quota;
use statemachine::state::{ClusterSettings, Scope};
use statemachine::{ClusterId, State};

use super::{FilteredReader, Writer};
use crate::auth::Caller;

/// A user without a role on the site sees the clusters that they have a role on, and those of their projects.
fn visible_clusters(caller: Caller, state: &State) -> impl Iterator<Item = ClusterId> + use<'_> {
    // In a request about a VM, the caller comes with their role on that VM.
    let roles = caller.with_scope(state, Scope::Site).scoped_roles(state);
    let is_visible = move |id: &ClusterId| roles.as_ref().is_none_or(|it| it.can_view_cluster(state, *id));
    state.clusters.iter().map(|(id, _)| *id).filter(is_visible)
}

impl Writer {
    /// A cluster that the caller cannot see gets the same error as one that does not exist.
    pub(super) async fn resolve_cluster(&self, name: &str) -> Result<ClusterId, Problem> {
        let find = |state: &State| {
            let cluster_id = find::cluster(state, name)?;
            visible_clusters(self.caller, state)
                .find(|id| *id == cluster_id)
                .ok_or_else(|| find::cluster_not_found(name))
        };
        self.resolve(find).await
    }
}

pub async fn create(writer: &Writer, body: ClusterBody) -> Result<WriteResponse, Problem> {
    let name = body.name.ok_or_else(|| Problem::new(Code::BadRequest, "a new cluster needs a name"))?;
    let (description, cpu_model) = (body.description.unwrap_or_default(), body.cpu_model.unwrap_or_default());
    let settings = ClusterSettings { description, cpu_model, isolated: body.isolated.unwrap_or_default() };
    let data_center_name = body.data_center.as_deref();
    let data_center =
        writer.resolve(|state| data_center_name.map(|name| find::data_center(state, name)).transpose()).await?;
    writer.write(InventoryCommand::ClusterCreate { name, settings, data_center }.into()).await
}

pub async fn change_settings(writer: &Writer, name: &str, body: ClusterBody) -> Result<WriteResponse, Problem> {
    super::updates::update_cluster(writer, name, ClusterUpdate { settings: Some(body), ..ClusterUpdate::default() })
        .await
}

pub async fn change_memory_policy(
    writer: &Writer,
    name: &str,
    patch: MemoryPolicyPatch,
) -> Result<WriteResponse, Problem> {
    let (cluster, MemoryPolicyPatch { ballooning, ksm }) = (writer.resolve_cluster(name).await?, patch);
    writer.write(InventoryCommand::MemoryPolicySet { cluster, ballooning, ksm }.into()).await
}

pub async fn change_power_saving(
    writer: &Writer,
    name: &str,
    patch: PowerSavingPatch,
) -> Result<WriteResponse, Problem> {
    super::updates::update_cluster(
        writer,
        name,
        ClusterUpdate { power_saving: Some(patch), ..ClusterUpdate::default() },
    )
    .await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let cluster = writer.resolve_cluster(name).await?;
    writer.write(InventoryCommand::ClusterRemove { cluster }.into()).await
}

pub async fn set_quota(writer: &Writer, name: &str, quota: Quota) -> Result<WriteResponse, Problem> {
    let cluster = writer.resolve_cluster(name).await?;
    writer.write(InventoryCommand::QuotaSet { cluster, quota }.into()).await
}

pub async fn change_quota(writer: &Writer, name: &str, change: QuotaChange) -> Result<WriteResponse, Problem> {
    let cluster = writer.resolve_cluster(name).await?;
    writer.write(InventoryCommand::QuotaChange { cluster, change }.into()).await
}

pub async fn move_host(writer: &Writer, name: &str, cluster: &str) -> Result<WriteResponse, Problem> {
    let (host, cluster) = (writer.host(name).await?, writer.resolve_cluster(cluster).await?);
    writer.write(InventoryCommand::HostClusterSet { host, cluster }.into()).await
}

pub async fn move_vm(writer: &Writer, name: &str, cluster: &str) -> Result<WriteResponse, Problem> {
    let (vm, cluster) = (writer.resolve_vm(name).await?, writer.resolve_cluster(cluster).await?);
    writer.write(InventoryCommand::VmClusterSet { vm, cluster }.into()).await
}

/// Fields that the patch omits are unchanged.
pub async fn change(writer: &Writer, name: &str, patch: ClusterPatch) -> Result<WriteResponse, Problem> {
    super::updates::update_cluster(writer, name, ClusterUpdate { policies: Some(patch), ..ClusterUpdate::default() })
        .await
}

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<ClusterView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let state = &fold.state;
    let view = |id| Some(ClusterView::of(state, id, state.clusters.get(&id)?));
    let is_usable = |id: &ClusterId| reader.project.is_none_or(|project| state.project_may_use_cluster(project, *id));
    Ok(List {
        applied_seq: fold.head.seq,
        items: visible_clusters(reader.caller, state).filter(is_usable).filter_map(view).collect(),
    })
}

pub async fn quotas(reader: &FilteredReader, query: &ReadQuery) -> Result<List<QuotaView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (state, roles) = (&fold.state, reader.caller.scoped_roles(&fold.state));
    // A project that runs its VMs on a cluster has no part in the cluster's own quota.
    let has_role = |id: &ClusterId| roles.as_ref().is_none_or(|it| it.role_on(state, Scope::Cluster(*id)).is_some());
    Ok(List {
        applied_seq: fold.head.seq,
        items: QuotaView::of(state, visible_clusters(reader.caller, state).filter(has_role)),
    })
}
