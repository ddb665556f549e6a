//! Projects: owners, members, placement, quotas, and the filters of tenants' NICs.

mod host_devices;
mod members;
mod nics;
mod placement;
mod recovery;

use statemachine::command::*;
use statemachine::ids::{DiskId, ProjectId, VmId};
use statemachine::project::OwnedObject;
use statemachine::state::{Disk, MachineType, Nic, RunStrategy, Scope, UserRole, VmSpec};
use statemachine::storage::{Allocation, Image, ImageFormat, MIB, VmPool, exclusive_disks_of};

use crate::cluster::Cluster;
use crate::data_center_rules::{ROOT, assert_rejected};
use crate::escalation::site::*;
use crate::samples::backup::{repository, stored};
use crate::tenant_rules::{add_network, grant, isolated_site, nics};

struct Tenant {
    id: ProjectId,
    admin: Actor,
    vm: VmId,
}

/// The projects `red` and `blue` share the cluster `Other`, the domain `nas`, the network `lan` and the repository
/// `vault`. Each has a VM and a disk with its name. Neither may use the domain `san` or the network `dmz`.
fn two_projects() -> (Site, Tenant, Tenant) {
    let mut site = Site::new();
    site.add_domain(SAN, "san");
    add_network(&mut site, "lan", "10.1.0.0/24");
    add_network(&mut site, "dmz", "10.2.0.0/24");
    add_repository(&mut site, "vault");
    let [red, blue] = ["red", "blue"].map(|name| {
        let change = ProjectChange {
            clusters: Some([OTHER].into()),
            domains: Some([NAS].into()),
            networks: Some(["lan".to_owned()].into()),
            repositories: Some(["vault".to_owned()].into()),
            ..ProjectChange::default()
        };
        site.set_up(ProjectCommand::Create { name: name.to_owned(), change }.into());
        let id = site.state().project_by_name(name).unwrap();
        let admin = site.user(&format!("{name}-admin"), UserRole::Admin, Scope::Project(id));
        site.submit(&admin, new_disk(name, MIB, DiskOrigin::Blank)).unwrap();
        site.submit(&admin, new_vm(name, name)).unwrap();
        Tenant { id, admin, vm: site.cluster.vm(name) }
    });
    (site, red, blue)
}

fn add_repository(site: &mut Site, name: &str) {
    site.set_up(
        BackupCommand::RepositoryAdd { name: name.to_owned(), definition: repository(&format!("/{name}")) }.into(),
    );
}

fn new_vm(name: &str, disk: &str) -> Command {
    let spec = VmSpec {
        machine: MachineType::QBios1,
        kernel: String::new(),
        initrd: None,
        cmdline: String::new(),
        disks: vec![Disk::raw("root", &format!("disk:{disk}"))],
        nics: vec![Nic::on_network("net0", "lan")],
        ..Cluster::spec(1, 512)
    };
    Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual }
}

fn disk(site: &Site, name: &str) -> DiskId {
    site.state().find_disk(name).expect(name)
}

fn upload(name: &str, format: ImageFormat) -> Command {
    new_disk(name, 0, DiskOrigin::Upload(Image { format, bytes: MIB, sha256: None }))
}

fn new_template(name: &str, from: CloneSource) -> Command {
    StorageCommand::TemplateCreate { name: name.to_owned(), note: String::new(), from, domain: None, seal: false }
        .into()
}

fn from_template(site: &Site, name: &str) -> CloneSource {
    CloneSource::Template(site.state().versions_of(name)[0].0)
}

fn new_pool(site: &Site, name: &str, template: &str) -> Command {
    let pool = VmPool { template: site.state().versions_of(template)[0].0, size: 1, prestarted: 0, stateless: false };
    StorageCommand::PoolSet { name: name.to_owned(), pool }.into()
}

fn new_group(name: &str) -> Command {
    TrafficCommand::GroupCreate { name: name.to_owned(), rules: Vec::new() }.into()
}

fn set_policy(vm: VmId, change: NicPolicyChange) -> Command {
    TrafficCommand::NicChange { vm, nic: "net0".to_owned(), change }.into()
}

fn set_groups(vm: VmId, groups: &[&str]) -> Command {
    let security_groups = Some(groups.iter().map(|it| it.to_string()).collect());
    set_policy(vm, NicPolicyChange { security_groups, ..Default::default() })
}

fn set_project(project: ProjectId, change: ProjectChange) -> Command {
    ProjectCommand::Change { project, name: None, change }.into()
}

fn assign(objects: &[OwnedObject], project: Option<ProjectId>) -> Command {
    ProjectCommand::Assign { objects: objects.to_vec(), project }.into()
}

fn saved_vm(spec: VmSpec) -> SavedVm {
    let saved = SavedDisk { bytes: MIB, allocation: Allocation::Thin, ..SavedDisk::default() };
    SavedVm {
        cluster: "former-name".to_owned(),
        run_strategy: RunStrategy::Manual,
        disks: exclusive_disks_of(&spec).map(|disk| (disk, saved.clone())).collect(),
        spec,
        metadata: Default::default(),
        scheduling: Default::default(),
        replica: Default::default(),
    }
}

/// Restores a backup of the VM's current definition as `restored`, and names neither a cluster nor a domain.
fn restore_copy(site: &Site, vm: VmId) -> Command {
    let vm = saved_vm(VmSpec::clone(&site.state().vms.get(&vm).unwrap().spec));
    let target = RestoreTarget::NewVm { name: "restored".to_owned(), is_copy: true, cluster: None, domain: None };
    BackupCommand::Restore(Box::new(RestoreParams { repository: "vault".to_owned(), backup: stored(1).id, vm, target }))
        .into()
}
