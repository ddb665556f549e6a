//! The owner of a stored backup: who may read it, and where a restore puts its VM.

use backup_protocol::{Access, CLUSTER_KEY, Label, LedgerEntry, Operation, PROJECT_KEY, Presence, Response};
use hostd_api::backup::global_id;
use hostd_api::problem::Code;
use hostd_api::{Problem, find};
use serde_json::Value;
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::UserRole;
use statemachine::{ClusterId, ProjectId, State, VmId, names};

use super::worker;
use crate::auth::{Caller, Right};
use crate::host::Host;
use crate::operations::project_access::memberships;

const MESSAGE_BYTES_MAX: usize = 512;

/// A repository, limited to the backups that one caller may use.
pub(super) struct VisibleBackups {
    pub(super) repository: String,
    pub(super) access: Access,
    /// The global ids of their projects. `None` means all backups.
    projects: Option<Vec<String>>,
}

impl VisibleBackups {
    /// `right` is `Read` to list backups, and `Administer` to restore them. With that right on the site, the selected
    /// project hides nothing, because it may be the target for the backup of a deleted one.
    pub(super) async fn open(
        host: &Host,
        caller: Caller,
        selected: Option<ProjectId>,
        right: Right,
        name: &str,
    ) -> Result<Self, Problem> {
        let fold = host.member.read_linearizable().await?;
        let (state, mut projects) = (&fold.state, None);
        if caller.require(right).is_err() {
            let mut member_projects =
                memberships(caller, state, if right == Right::Read { UserRole::Viewer } else { UserRole::Admin });
            member_projects.retain(|project| state.project_may_use_repository(*project, &names::to_nfc(name)));
            if member_projects.is_empty() {
                return Err(hostd_api::storage::find::not_found(EntityKind::Repository, name).into());
            }
            member_projects.retain(|project| selected.is_none_or(|it| it == *project));
            projects = Some(member_projects.iter().map(|project| global_id(state, project.0)).collect());
        }
        let (repository, access) = worker::open(host, name).await?;
        Ok(VisibleBackups { repository, access, projects })
    }

    /// Also applies the selected project to a caller with a role on the site.
    pub(super) fn in_selected_project(self, state: &State, selected: Option<ProjectId>) -> Self {
        let projects = self.projects.or_else(|| selected.map(|project| vec![global_id(state, project.0)]));
        VisibleBackups { projects, ..self }
    }

    /// Oldest first.
    pub(super) async fn ledger(&self) -> Result<Vec<LedgerEntry>, Problem> {
        let Response::Ledger(mut entries) = worker::call(&self.access, Operation::Ledger).await? else {
            return Err(worker::unexpected_response());
        };
        if let Some(projects) = &self.projects {
            entries.retain(|entry| entry.project.as_ref().is_some_and(|project| projects.contains(project)));
        }
        Ok(entries)
    }

    /// The full id of a backup that exists.
    pub(super) async fn resolve(&self, prefix: &str) -> Result<String, Problem> {
        let matching = self.ledger().await?.into_iter().filter(|it| it.info.id.starts_with(prefix));
        let (present, absent): (Vec<_>, Vec<_>) = matching.partition(LedgerEntry::is_present);
        if let ([], [entry]) = (&present[..], &absent[..]) {
            let id = &entry.info.id;
            let status = if entry.presence == Presence::Missing { "is missing" } else { "was removed" };
            let message = format!("backup {id:.8} {status} from repository {}", self.repository);
            return Err(Problem::new(Code::NotFound, message).action(format!("see `quorate backup show {id:.8}`")));
        }
        unique_match(&self.repository, prefix, &mut present.into_iter().map(|it| it.info.id))
    }

    /// The id or prefix to pass to the worker, whose own search would include the backups of other projects.
    pub(super) async fn resolve_if_restricted(&self, prefix: &str) -> Result<String, Problem> {
        if self.projects.is_none() {
            return Ok(prefix.to_owned());
        }
        self.resolve(prefix).await
    }
}

pub(super) fn unique_match(
    repository: &str,
    prefix: &str,
    ids: &mut impl Iterator<Item = String>,
) -> Result<String, Problem> {
    match (ids.next(), ids.next()) {
        (Some(id), None) => Ok(id),
        (Some(_), Some(_)) => Err(Problem::new(Code::BadRequest, "several backups have this prefix; give more digits")),
        (None, _) => {
            let message =
                crate::text::one_line(&format!("repository {repository} has no backup {prefix}"), MESSAGE_BYTES_MAX);
            Err(Problem::new(Code::NotFound, message).action("see `quorate backup list`"))
        }
    }
}

/// Where a backup came from, as far as this site still has it.
pub(super) struct BackupOrigin {
    project: Option<ProjectId>,
    cluster: Option<ClusterId>,
    /// The VM had no created project, and this site has no tenants.
    may_use_default: bool,
}

impl BackupOrigin {
    pub(super) fn identify(state: &State, label: &Label, definition: &Value) -> BackupOrigin {
        let [project_id, cluster_id] = [PROJECT_KEY, CLUSTER_KEY].map(|key| definition[key].as_str());
        let is_from_this_site = label.site == state.site_id().to_string();
        let had_built_in_project = project_id == cluster_id;
        let may_use_default = had_built_in_project && !state.has_tenants();
        if is_from_this_site && project_id.is_some() {
            let matches_id = |id: u64, recorded: Option<&str>| recorded == Some(global_id(state, id).as_str());
            let project = state.project_ids().find(|id| matches_id(id.0, project_id));
            let cluster = state.clusters.iter().map(|(id, _)| *id).find(|id| matches_id(id.0, cluster_id));
            if project.is_some() || !may_use_default {
                return BackupOrigin { project, cluster, may_use_default };
            }
        }
        // Release 0.3 recorded no ids, and those of another site mean nothing here.
        if let Ok(id) = label.vm_id.parse::<VmId>()
            && let Some(vm) = state.vms.get(&id)
            && !is_in_created_project(state, id)
        {
            return BackupOrigin {
                project: state.project_of_vm(id),
                cluster: Some(vm.cluster),
                may_use_default: false,
            };
        }
        // A name may have passed to another tenant, so it selects only a cluster that is not isolated.
        let cluster_by_name = find::cluster(state, definition["cluster"].as_str().unwrap_or_default()).ok();
        let cluster = cluster_by_name.filter(|id| had_built_in_project && !state.is_isolated_project((*id).into()));
        BackupOrigin { project: cluster.map(ProjectId::from), cluster, may_use_default }
    }

    /// The created project and the cluster of a new VM. `named` is the cluster of the request.
    pub(super) fn restore_target(
        &self,
        state: &State,
        selected_project: Option<ProjectId>,
        requested_cluster: Option<ClusterId>,
    ) -> Result<(Option<ProjectId>, Option<ClusterId>), Problem> {
        match selected_project.or(self.project) {
            Some(project) if state.projects.contains(&project) => Ok((
                Some(project),
                requested_cluster.or(self.cluster.filter(|it| state.project_may_use_cluster(project, *it))),
            )),
            Some(project) => Ok((None, requested_cluster.or(state.built_in_cluster(project)))),
            None if requested_cluster.is_some() || self.may_use_default => Ok((None, requested_cluster)),
            None => {
                let message =
                    "cannot restore the backup: this site cannot identify the cluster or project that its VM was in";
                Err(Problem::new(Code::BadRequest, message)
                    .with_field("cluster")
                    .action("choose one with --cluster or --project"))
            }
        }
    }

    /// For a restore into the VM that has the name in the backup, which another tenant may have taken since.
    pub(super) fn check_same_owner(
        &self,
        state: &State,
        selected: Option<ProjectId>,
        label: &Label,
        vm: VmId,
    ) -> Result<(), Problem> {
        let owner = state.project_of_vm(vm);
        let has_tenant = owner.into_iter().chain(self.project).any(|it| state.is_isolated_project(it));
        let is_same_vm = label.vm_id == vm.to_string() && !is_in_created_project(state, vm);
        if is_same_vm || !has_tenant || owner == selected.or(self.project) {
            return Ok(());
        }
        let message = "cannot restore the backup: the VM with that name belongs to another project than the backup";
        Err(Problem::new(Code::BadRequest, message)
            .action("restore a copy with --as, or name the VM's owner with --project"))
    }
}

/// A member can give a new VM the id of a deleted one, so the id of such a VM does not identify a backup's owner.
fn is_in_created_project(state: &State, vm: VmId) -> bool {
    state.recorded_owner(&OwnedObject::Vm(vm)).is_some()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use statemachine::Seq;
    use statemachine::project::Ownership;
    use statemachine::state::Cluster;

    use super::*;

    #[test]
    fn a_matching_vm_id_does_not_give_a_backup_to_a_project() {
        let (mut state, project) = (State::default(), ProjectId(3));
        let vm: VmId = "8e294a47-2253-87a5-8263-90de75b7273d".parse().unwrap();
        state.projects.insert(project, Default::default());
        state.owners.insert(OwnedObject::Vm(vm), Ownership { project, since: Seq(3) });
        let (site, vm_name, consistency) = Default::default();
        let label = Label { site, vm_id: vm.to_string(), vm_name, at_ms: 0, consistency, schedule: None };
        let origin = BackupOrigin::identify(&state, &label, &json!({}));
        assert!(origin.check_same_owner(&state, None, &label, vm).is_err());
    }

    #[test]
    fn an_unknown_cluster_blocks_a_restore_only_on_a_site_with_tenants() {
        let mut plain = State::default();
        for (id, name) in [(1, "east"), (2, "west")] {
            let cluster =
                Cluster { name: name.into(), data_center: Default::default(), scheduling: Default::default() };
            plain.clusters.insert(ClusterId(id), cluster);
        }
        let mut with_tenant = plain.clone();
        with_tenant.projects.insert(ProjectId(3), Default::default());
        for site in [plain.site_id().to_string(), "another".to_owned()] {
            let (vm_id, vm_name, consistency) = Default::default();
            let label = Label { site, vm_id, vm_name, at_ms: 0, consistency, schedule: None };
            for id in [None, Some("deleted.9")] {
                let target = |state: &State, cluster: &str| {
                    let definition = json!({"cluster": cluster, "cluster_id": id, "project_id": id});
                    BackupOrigin::identify(state, &label, &definition).restore_target(state, None, None).ok()
                };
                assert_eq!(target(&plain, "north"), Some((None, None)));
                assert_eq!(target(&plain, "west"), Some((None, Some(ClusterId(2)))));
                assert_eq!(target(&with_tenant, "north"), None);
            }
        }
    }
}
