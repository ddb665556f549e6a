//! What deleting, moving and previewing do to the references between objects.

use statemachine::command::{
    AffinityGroupChange, CloneSource, Command, DiskOrigin, InboundCommand, InventoryCommand, NicSelector,
    ProjectCommand, StorageCommand, TrafficCommand, VmSpecChange,
};
use statemachine::network::{HostPort, IpProtocol};
use statemachine::state::{Affinity, Nic, Scope, StopMode, UserRole};
use statemachine::storage::{DiskOwner, DomainId, DomainPlace, MIB, SnapshotId, VmPool};
use statemachine::{invariants, references};
use uuid::Uuid;

use crate::escalation::site::{
    DEFAULT, NAS, OTHER, Site, blank_disk, change, clone_vm, define, new_disk, plug, restore, unplug,
};
use crate::network_rules::{nic, settings};

const LOCAL: DomainId = DomainId(Uuid::from_u128(9));

#[track_caller]
fn assert_rejected(site: &mut Site, command: impl Into<Command>, expected: &str) {
    let error = site.root(command.into()).expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

fn snapshot_of_web(site: &Site, name: &str) -> SnapshotId {
    site.state().snapshots_of(site.cluster.vm("web")).iter().find(|(_, it)| it.name == name).unwrap().0
}

fn warnings(site: &Site) -> Vec<String> {
    references::dangling_references(&site.cluster.fold.state).map(|it| format!("{}: {}", it.referrer, it.why)).collect()
}

fn create_group(name: &str) -> Command {
    TrafficCommand::GroupCreate { name: name.to_owned(), rules: Vec::new() }.into()
}

/// `web` has a NIC on the network `lan` in the group `www`, which its snapshots lack.
fn site_with_nic() -> Site {
    let mut site = Site::new();
    site.cluster.create_network("lan", settings("10.9.0.0/24")).unwrap();
    (0..3).for_each(|index| site.cluster.report_overlay(site.cluster.host(index), Default::default()));
    site.set_up(create_group("www"));
    site.cluster.set_nics("web", vec![Nic { security_groups: ["www".to_owned()].into(), ..nic("lan", None) }]).unwrap();
    site
}

/// Only the memory snapshot `mem` of `web` has that NIC.
fn site_with_nic_in_snapshot() -> Site {
    let mut site = site_with_nic();
    let (vm, name) = (site.cluster.vm("web"), Some("mem".to_owned()));
    site.set_up(Command::VmStart { vm, host: None });
    site.set_up(StorageCommand::SnapshotCreate { vm, name, note: String::new(), memory: true }.into());
    site.set_up(Command::VmStop { vm, mode: StopMode::PowerOff });
    site.cluster.set_nics("web", Vec::new()).unwrap();
    site
}

#[test]
fn a_preview_keeps_addresses_forwards_and_disks_until_it_is_committed() {
    let mut site = site_with_nic();
    let (vm, snapshot) = (site.cluster.vm("web"), snapshot_of_web(&site, "plain"));
    let (port, to) = (HostPort { protocol: IpProtocol::Tcp, port: 8080 }, NicSelector { vm, nic: None });
    site.set_up(InboundCommand::ForwardCreate { port, to, target_port: 80 }.into());
    site.set_up(new_disk("data", MIB, DiskOrigin::Blank));
    site.set_up(change(vm, plug("data", false)));
    let held = |site: &Site| {
        let state = site.state();
        assert_eq!(invariants::check(&state), []);
        let owner = state.disks.get(&state.find_disk("data").unwrap()).unwrap().owner;
        (state.addresses.to_entries(), state.port_forwards.len(), owner)
    };
    let before = held(&site);
    let preview = Command::from(StorageCommand::SnapshotRestore { vm, snapshot, preview: true, memory: false });
    site.set_up(preview.clone());
    assert_eq!(held(&site), before);
    site.set_up(restore(&site, "web", "before-preview"));
    assert_eq!(held(&site), before);

    site.set_up(preview);
    site.set_up(StorageCommand::SnapshotRemove { vm, snapshot: snapshot_of_web(&site, "before-preview") }.into());
    assert_eq!(held(&site), (Vec::new(), 0, DiskOwner::Nobody));
}

#[test]
fn a_snapshot_blocks_the_deletion_of_its_network_and_security_group() {
    let mut site = site_with_nic_in_snapshot();
    let deletions = [
        Command::NetworkRemove { name: "lan".to_owned() },
        TrafficCommand::GroupRemove { name: "www".to_owned() }.into(),
    ];
    for deletion in deletions.clone() {
        assert_rejected(&mut site, deletion, "quorate snapshot delete web mem");
    }
    let (vm, snapshot) = (site.cluster.vm("web"), snapshot_of_web(&site, "mem"));
    site.set_up(StorageCommand::SnapshotRemove { vm, snapshot }.into());
    deletions.into_iter().for_each(|deletion| site.set_up(deletion));
}

#[test]
fn an_existing_dangling_reference_warns_and_blocks_only_a_memory_restore() {
    let mut site = site_with_nic_in_snapshot();
    let (vm, snapshot, before) = (site.cluster.vm("web"), snapshot_of_web(&site, "mem"), site.state());
    assert_eq!(warnings(&site), [""; 0]);
    site.cluster.fold.state.security_groups.remove(&"www".to_owned());
    assert_eq!(invariants::check_step(&before, &site.state()).len(), 1);
    assert_eq!(invariants::check(&site.state()), []);
    assert!(warnings(&site)[0].starts_with("snapshot mem of VM web: it refers to the missing security group www"));
    assert_eq!(references::vm_dangling_references(&site.state(), vm).len(), 1);

    let resume = StorageCommand::SnapshotRestore { vm, snapshot, preview: false, memory: true };
    assert_rejected(&mut site, resume, "needs the missing security group www");
    site.set_up(restore(&site, "web", "mem"));
    site.set_up(create_group("www"));
    assert_eq!(warnings(&site), [""; 0]);
}

#[test]
fn a_local_disk_keeps_its_vm_and_its_host_in_one_cluster() {
    let mut site = Site::new();
    let (host, name) = (site.cluster.host(0), "ssd".to_owned());
    let location = DomainPlace::Local { host, path: "/srv/ssd".to_owned() };
    site.cluster
        .root(StorageCommand::DomainAdd { domain: LOCAL, name, location, secret: None, generation: 1 }.into())
        .unwrap();
    site.set_up(StorageCommand::DomainImportRecords { domain: LOCAL, items: Vec::new() }.into());
    site.set_up(blank_disk("fast", MIB, LOCAL));
    let (payroll, disk) = (site.cluster.vm("payroll"), site.state().find_disk("payroll").unwrap());
    assert_rejected(&mut site, change(payroll, plug("fast", false)), "outside the VM's cluster");
    assert_rejected(&mut site, StorageCommand::DiskMove { disk, domain: LOCAL }, "outside the VM's cluster");

    // The target of a move in progress counts too.
    let disk = site.state().find_disk("archive").unwrap();
    site.cluster.root(StorageCommand::DiskMove { disk, domain: LOCAL }.into()).unwrap();
    assert_rejected(&mut site, define("early", OTHER, "archive"), "outside the VM's cluster");

    site.set_up(define("lv", DEFAULT, "fast"));
    let move_vm = InventoryCommand::VmClusterSet { vm: site.cluster.vm("lv"), cluster: OTHER };
    for command in [move_vm.clone(), InventoryCommand::HostClusterSet { host, cluster: OTHER }] {
        assert_rejected(&mut site, command, "VM lv would lose access to its local disk fast");
    }
    // An earlier release has separated them, and the move repairs that.
    site.cluster.fold.state.hosts.update(&host, |host| host.cluster = OTHER);
    site.set_up(move_vm.into());
}

#[test]
fn a_template_and_its_pool_name_their_lost_domain() {
    let mut site = Site::new();
    let pool = *site.state().pools.get("lab").unwrap();
    let resize = |size| StorageCommand::PoolSet { name: "lab".to_owned(), pool: VmPool { size, ..pool } };
    site.set_up(StorageCommand::DomainRemove { domain: NAS, force: true }.into());
    let lost = "deleted storage domain nas";
    for object in ["template base@1", "pool lab"] {
        assert!(warnings(&site).iter().any(|it| it.starts_with(object) && it.contains(lost)), "{object}");
    }
    assert_rejected(&mut site, resize(3), lost);
    assert_rejected(&mut site, clone_vm("new", CloneSource::Template(pool.template), VmSpecChange::default()), lost);
    site.set_up(resize(1).into());
    site.set_up(StorageCommand::PoolRemove { name: "lab".to_owned() }.into());
    site.set_up(StorageCommand::TemplateRemove { template: pool.template }.into());
    assert!(site.state().lost_template_domains.is_empty());
}

#[test]
fn a_template_blocks_the_deletion_of_its_read_only_disk() {
    let mut site = Site::new();
    let (vm, name) = (site.cluster.vm("db"), "tools".to_owned());
    site.set_up(blank_disk("shared", MIB, NAS));
    site.set_up(change(vm, plug("shared", true)));
    site.set_up(
        StorageCommand::TemplateCreate {
            name,
            note: String::new(),
            from: CloneSource::Vm(vm),
            domain: None,
            seal: false,
        }
        .into(),
    );
    site.set_up(change(vm, unplug()));
    let disk = site.state().find_disk("shared").unwrap();
    assert_rejected(&mut site, StorageCommand::DiskRemove { disk }, "quorate template delete tools@1");
}

#[test]
fn a_deleted_host_leaves_an_affinity_group_that_has_another() {
    let mut site = Site::new();
    let (kept, host) = (site.cluster.host(0), site.cluster.host(2));
    let change =
        AffinityGroupChange { add_hosts: vec![kept, host], with_hosts: Some(Affinity::Together), ..Default::default() };
    site.set_up(Command::AffinityGroupCreate { name: "rack".to_owned(), cluster: None, change });
    site.set_up(Command::HostMaintenance { host });
    site.set_up(Command::HostRemove { host });
    let mut state = site.state();
    let (id, group) = state.affinity_groups.to_entries().remove(0);
    assert_eq!((group.hosts, invariants::check(&state)), (vec![kept], Vec::new()));
    state.affinity_groups.update(&id, |group| group.hosts.push(host));
    assert!(invariants::check(&state)[0].description.contains("refers to the missing Host"));
}

#[test]
fn a_member_of_a_project_neither_sees_nor_captures_the_references_of_others() {
    let mut site = site_with_nic();
    site.set_up(ProjectCommand::Create { name: "acme".to_owned(), change: Default::default() }.into());
    let project = site.state().project_by_name("acme").unwrap();
    let ann = site.user("ann", UserRole::Admin, Scope::Project(project));
    site.cluster.fold.state.security_groups.remove(&"www".to_owned());
    let error = site.submit(&ann, create_group("www")).unwrap_err().to_string();
    assert_eq!(error, "security group www: this name is not available; choose another name");

    site.set_up(create_group("www").in_project(project));
    let error =
        site.submit(&ann, TrafficCommand::GroupRemove { name: "www".to_owned() }.into()).unwrap_err().to_string();
    assert_eq!(error, "security group www: an object that you have no role on uses it; contact a site admin");
    assert_rejected(&mut site, ProjectCommand::Remove { project }, "it still owns security group www");
}
