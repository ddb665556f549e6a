//! Several data centers, chosen ids and instance types.

use statemachine::command::{
    Actor, CloneSource, Command, DiskOrigin, InventoryCommand, NewDisk, NewObject, StorageCommand, StorageReport,
};
use statemachine::ids::{ClusterId, DataCenterId, DiskId, HostId, VmId};
use statemachine::state::{Created, InstanceType, RunStrategy, Scope, UserRole};
use statemachine::storage::{DomainPhase, DomainPlace, MIB, VmPool};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::escalation::site::{
    DEFAULT, NAS, SAN, Site, blank_disk, change, clone_vm, define, define_diskless, new_disk, plug, set_phase,
};

#[track_caller]
pub(crate) fn assert_rejected(site: &mut Site, actor: &Actor, command: impl Into<Command>, expected: &str) {
    let error = site.submit(actor, command.into()).expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

pub(crate) const ROOT: &Actor = &Actor::Root(HostId(1));

struct East {
    id: DataCenterId,
    cluster: ClusterId,
    host: HostId,
}

/// Adds a data center with one cluster, the third host and the domain `san`.
fn add_east(site: &mut Site) -> East {
    let created = site.root(InventoryCommand::DataCenterCreate { name: "east".to_owned() }.into()).unwrap();
    let (id, host) = (DataCenterId(created.seq.0), site.cluster.host(2));
    let create =
        InventoryCommand::ClusterCreate { name: "far".to_owned(), settings: Default::default(), data_center: Some(id) };
    let cluster = ClusterId(site.root(create.into()).unwrap().seq.0);
    site.set_up(InventoryCommand::HostClusterSet { host, cluster }.into());
    let location = DomainPlace::Shared { path: "/srv/san".to_owned() };
    let add = StorageCommand::DomainAdd { domain: SAN, name: "san".to_owned(), location, secret: None, generation: 1 };
    site.cluster.submit(Actor::Root(host), host, add.into()).unwrap();
    site.set_up(StorageCommand::DomainImportRecords { domain: SAN, items: Vec::new() }.into());
    East { id, cluster, host }
}

#[test]
fn each_data_center_has_its_own_spm_and_storage() {
    let mut site = Site::new();
    let east = add_east(&mut site);
    let state = site.state();
    assert_eq!((state.metadata_owner(NAS), state.metadata_owner(SAN)), (Some(site.cluster.host(1)), Some(east.host)));
    assert_eq!(state.domain_access_error(NAS, east.host).unwrap(), "storage domain nas is in another data center");

    site.set_up(blank_disk("far", MIB, SAN));
    site.set_up(define("far", east.cluster, "far"));
    site.cluster.start("far").unwrap();
    assert_eq!(site.cluster.permit("far").host, east.host);
    // `san` is as empty as `nas`, and has the higher id.
    site.set_up(new_disk("near", MIB, DiskOrigin::Blank));
    let near = site.state().find_disk("near").unwrap();
    assert_eq!(site.state().disks.get(&near).unwrap().domain, NAS);

    let (web, template) = (site.cluster.vm("web"), site.state().versions_of("base")[0].0);
    site.set_up(blank_disk("spare", MIB, SAN));
    let clone = |domain| InventoryCommand::VmClone {
        cluster: east.cluster,
        name: "copy".to_owned(),
        from: CloneSource::Template(template),
        full: true,
        domain,
        change: Box::default(),
    };
    for command in [
        define("mixed", east.cluster, "near"),
        change(web, plug("spare", false)),
        InventoryCommand::VmClusterSet { vm: web, cluster: east.cluster }.into(),
        StorageCommand::DiskMove { disk: near, domain: SAN }.into(),
        clone(None).into(),
        clone(Some(SAN)).into(),
    ] {
        assert_rejected(&mut site, ROOT, command, "another data center");
    }
}

#[test]
fn the_spm_and_the_domain_errors_of_a_host_stay_in_their_data_center() {
    let mut site = Site::new();
    let (spm, third) = (site.cluster.host(1), site.cluster.host(2));
    let report = |host| StorageCommand::Report {
        host,
        report: StorageReport::Reachability { domain: NAS, error: Some("timeout".to_owned()) },
    };
    site.cluster.submit(Actor::Host(third), third, report(third).into()).unwrap();
    assert!(!site.state().accepts_guests(third));
    let east = add_east(&mut site);
    site.cluster.submit(Actor::Host(third), third, report(third).into()).unwrap();
    assert!(site.state().accepts_guests(third));

    assert_rejected(
        &mut site,
        ROOT,
        InventoryCommand::HostClusterSet { host: spm, cluster: east.cluster },
        "it is the SPM",
    );
    site.cluster.submit(Actor::Host(third), third, Command::SpmRelease { data_center: east.id }).unwrap();
    let error = site.cluster.duty(Command::SpmGrant { data_center: east.id, host: spm }).unwrap_err().to_string();
    assert!(error.contains("a host of its data center"), "{error}");
    assert_rejected(
        &mut site,
        ROOT,
        InventoryCommand::HostClusterSet { host: third, cluster: DEFAULT },
        "the last host",
    );
    site.set_up(Command::HostMaintenance { host: third });
    assert_rejected(&mut site, ROOT, Command::HostRemove { host: third }, "the last host of its data center");
    let pooled = InventoryCommand::DomainDataCenterSet { domain: NAS, data_center: east.id };
    assert_rejected(&mut site, ROOT, pooled, "the template of pool lab");
}

#[test]
fn vms_follow_their_detached_domain_to_another_data_center() {
    let mut site = Site::new();
    let east = add_east(&mut site);
    site.set_up(blank_disk("far", MIB, SAN));
    site.set_up(define("far", east.cluster, "far"));
    let (name, from) = ("remote".to_owned(), CloneSource::Vm(site.cluster.vm("far")));
    site.set_up(StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false }.into());
    let pool = VmPool { template: site.state().versions_of("remote")[0].0, size: 1, prestarted: 0, stateless: false };
    assert_rejected(
        &mut site,
        ROOT,
        StorageCommand::PoolSet { name: "remote".to_owned(), pool },
        "another data center",
    );

    let to_default = InventoryCommand::DomainDataCenterSet { domain: SAN, data_center: DataCenterId(1) };
    site.set_up(set_phase(SAN, DomainPhase::Detached));
    assert_rejected(&mut site, ROOT, to_default.clone(), "must be detached");
    let report = StorageReport::Detached { domain: SAN, generation: site.state().facts_of_domain(SAN).generation };
    site.cluster
        .submit(Actor::Host(east.host), east.host, StorageCommand::Report { host: east.host, report }.into())
        .unwrap();
    site.set_up(to_default.into());
    site.set_up(set_phase(SAN, DomainPhase::Active));
    assert_eq!(site.state().metadata_owner(SAN), Some(site.cluster.host(1)));
    assert!(site.cluster.start("far").unwrap_err().to_string().contains("another data center"));
    site.set_up(InventoryCommand::VmClusterSet { vm: site.cluster.vm("far"), cluster: DEFAULT }.into());
    site.cluster.start("far").unwrap();

    site.user("ann", UserRole::Admin, Scope::DataCenter(east.id));
    let remove = InventoryCommand::DataCenterRemove { data_center: east.id };
    assert_rejected(&mut site, ROOT, remove.clone(), "it still has cluster far");
    site.cluster.submit(Actor::Host(east.host), east.host, Command::SpmRelease { data_center: east.id }).unwrap();
    site.set_up(InventoryCommand::HostClusterSet { host: east.host, cluster: DEFAULT }.into());
    site.set_up(InventoryCommand::ClusterRemove { cluster: east.cluster }.into());
    site.set_up(remove.into());
    assert_eq!((site.state().data_centers.len(), site.state().roles.len()), (1, 0));
}

#[test]
fn the_admin_of_a_data_center_has_its_clusters_and_domains_and_no_others() {
    let mut site = Site::new();
    let east = add_east(&mut site);
    let ann = site.user("ann", UserRole::Admin, Scope::DataCenter(east.id));
    site.submit(&ann, new_disk("own", MIB, DiskOrigin::Blank)).unwrap();
    site.submit(&ann, define("own", east.cluster, "own")).unwrap();
    site.submit(&ann, set_phase(SAN, DomainPhase::Maintenance)).unwrap();
    let web = site.cluster.vm("web");
    for command in [
        Command::VmStart { vm: web, host: None },
        define_diskless("other", DEFAULT),
        blank_disk("other", MIB, NAS),
        set_phase(NAS, DomainPhase::Maintenance),
        Command::HostMaintenance { host: east.host },
    ] {
        assert_rejected(&mut site, &ann, command, "it needs the role");
    }
}

fn with_id(id: u128, object: NewObject) -> InventoryCommand {
    InventoryCommand::CreateWithId { id: Uuid::from_u128(id), object }
}

fn vm_object(name: &str) -> NewObject {
    let (name, spec) = (name.to_owned(), Box::new(Cluster::spec(1, 64)));
    NewObject::Vm { name, cluster: None, spec, run_strategy: RunStrategy::Manual, scheduling: Box::default() }
}

fn disk_object(name: &str) -> NewObject {
    NewObject::Disk {
        disk: NewDisk { name: name.to_owned(), bytes: Some(MIB), ..NewDisk::default() },
        from: DiskOrigin::Blank,
    }
}

#[test]
fn a_chosen_id_is_used_once_and_only_by_site_admins() {
    let mut site = Site::new();
    let (vm, disk) = (VmId(Uuid::from_u128(7)), DiskId(Uuid::from_u128(8)));
    assert_eq!(site.root(with_id(7, vm_object("a")).into()).unwrap().created, Some(Created::Vm(vm)));
    assert_eq!(site.root(with_id(8, disk_object("a")).into()).unwrap().created, Some(Created::Disk(disk)));
    assert_rejected(&mut site, ROOT, with_id(7, vm_object("b")), "in use by VM a");
    assert_rejected(&mut site, ROOT, with_id(8, disk_object("b")), "in use by disk a");
    assert_rejected(&mut site, ROOT, with_id(0, vm_object("b")), "all zeros");

    // The guest of the second VM must see that it is not the first one.
    let first = *site.state().vm_generations.get(&vm).unwrap();
    site.set_up(Command::VmDelete { vm });
    let from = CloneSource::Vm(site.cluster.vm("web"));
    site.set_up(
        with_id(
            7,
            NewObject::Clone {
                name: "b".to_owned(),
                cluster: None,
                from,
                full: true,
                domain: None,
                change: Box::default(),
            },
        )
        .into(),
    );
    assert_eq!(site.cluster.vm("b"), vm);
    assert!(![first, vm.0].contains(site.state().vm_generations.get(&vm).unwrap()));
    assert_ne!(site.state().find_disk("b-root").unwrap().0, vm.0);
    site.set_up(clone_vm("c", from, Default::default()));

    let ann = site.user("ann", UserRole::Admin, Scope::Cluster(DEFAULT));
    assert_rejected(&mut site, &ann, with_id(9, vm_object("d")), "admin on the site");
}

#[test]
fn the_id_of_a_disk_that_a_vm_misses_cannot_be_chosen() {
    let mut site = Site::with_storage();
    let lost = site.state().find_disk("ledger").unwrap();
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    assert_rejected(&mut site, ROOT, with_id(lost.0.as_u128(), disk_object("new")), "a missing disk of VM ledger");
}

#[test]
fn instance_types_are_validated_and_changed_field_by_field() {
    let mut site = Site::new();
    let set = |name: &str, is_new, vcpus, memory_mib| InventoryCommand::InstanceTypeSet {
        name: name.to_owned(),
        is_new,
        description: None,
        vcpus,
        memory_mib,
    };
    site.set_up(set("DB", true, Some(8), Some(4096)).into());
    site.set_up(set("db", false, None, Some(8192)).into());
    let expected = InstanceType { description: String::new(), vcpus: 8, memory_mib: 8192 };
    assert_eq!(site.state().instance_types.to_entries(), [("db".to_owned(), expected)]);
    for (command, expected) in [
        (set("db", true, Some(1), Some(64)), "already exists"),
        (set("typo", false, Some(1), Some(64)), "does not exist"),
        (set("Large", true, Some(1), Some(64)), "built in"),
        (set("big", true, Some(65), Some(64)), "1 to 64"),
        (set("big", true, Some(1), None), "memory"),
    ] {
        assert_rejected(&mut site, ROOT, command, expected);
    }
    site.set_up(InventoryCommand::InstanceTypeRemove { name: "db".to_owned() }.into());
    assert!(site.state().instance_types.is_empty());
}
