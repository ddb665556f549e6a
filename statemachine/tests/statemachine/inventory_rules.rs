//! Several clusters, VM metadata and reboots.

use statemachine::command::{
    Actor, AffinityGroupChange, CloneSource, Command, InventoryCommand, StorageCommand, VmChange, VmMetadataChange,
    VmSpecChange,
};
use statemachine::fold::Decision;
use statemachine::ids::{ClusterId, HostId};
use statemachine::rejection::Rejection;
use statemachine::state::{
    ClusterSettings, CpuModel, Created, ExitReason, GuestStatus, HostProcessor, MigrationPolicy, RunStrategy, Scope,
    StopMode, UserRole, VmMetadata,
};
use statemachine::storage::{DomainMetadata, DomainPlace, DomainRecord};
use statemachine::view::VmStatus;

use crate::cluster::{Cluster, boot};
use crate::escalation::site::{DEFAULT, NAS, OTHER, Site, change, clone_vm, define_diskless, plug, restore, unplug};

pub(crate) fn create_cluster(cluster: &mut Cluster, name: &str) -> ClusterId {
    let create = InventoryCommand::ClusterCreate {
        name: name.to_owned(),
        settings: ClusterSettings::default(),
        data_center: None,
    };
    match cluster.root(create.into()).unwrap().created {
        Some(Created::Cluster(id)) => id,
        other => panic!("created {other:?}"),
    }
}

#[track_caller]
fn assert_rejected(cluster: &mut Cluster, command: impl Into<Command>, expected: &str) {
    let error = cluster.root(command.into()).expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

fn report_up(cluster: &mut Cluster, name: &str) {
    let (vm, permit) = (cluster.vm(name), cluster.permit(name));
    let report = cluster.report(permit.host);
    let up = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
    cluster.submit(Actor::Host(permit.host), permit.host, up).unwrap();
}

fn report_cpu(cluster: &mut Cluster, host: HostId, models: &[CpuModel]) {
    let processor = HostProcessor {
        vendor: "AuthenticAMD".to_owned(),
        model_name: "EPYC".to_owned(),
        models: models.to_vec(),
        fingerprint: host.to_string(),
        tsc_khz: 2_000_000,
        scales_tsc: true,
    };
    let report = cluster.report(host);
    cluster.submit(Actor::Host(host), host, Command::ReportCpu { report, processor }).unwrap();
}

#[test]
fn a_vm_on_an_imported_local_domain_joins_the_cluster_of_its_host() {
    let mut cluster = Cluster::of(2);
    let (lab, host) = (create_cluster(&mut cluster, "lab"), cluster.host(1));
    cluster.root(InventoryCommand::HostClusterSet { host, cluster: lab }.into()).unwrap();
    let (domain, location) = (NAS, DomainPlace::Local { host, path: "/srv/local".to_owned() });
    let add = StorageCommand::DomainAdd { domain, name: "local".to_owned(), location, secret: None, generation: 1 };
    cluster.submit(Actor::Root(host), host, add.into()).unwrap();
    let id = statemachine::VmId(uuid::Uuid::from_u128(5));
    let items = vec![DomainRecord::Vm { id, name: "found".to_owned(), spec: Cluster::spec(1, 64).into() }];
    cluster.submit(Actor::Root(host), host, StorageCommand::DomainImportRecords { domain, items }.into()).unwrap();
    assert_eq!(cluster.fold.state.vms.get(&id).unwrap().cluster, lab);
}

#[test]
fn a_vm_that_is_shutting_down_is_not_advised_to_start() {
    let mut cluster = Cluster::of(2);
    cluster.root(define_diskless("web", DEFAULT)).unwrap();
    cluster.start("web").unwrap();
    report_up(&mut cluster, "web");
    let vm = cluster.vm("web");
    cluster.root(Command::VmStop { vm, mode: StopMode::Shutdown }).unwrap();
    for command in [Command::VmMigrate { vm, host: None }, Command::VmSuspend { vm }, Command::VmReset { vm }] {
        assert_rejected(&mut cluster, command, "it is shutting down");
    }
}

#[test]
fn a_vm_runs_only_on_the_hosts_of_its_cluster() {
    let mut cluster = Cluster::of(3);
    let (lab, host) = (create_cluster(&mut cluster, "lab"), cluster.host(2));
    cluster.root(define_diskless("web", lab)).unwrap();
    let vm = cluster.vm("web");
    assert!(matches!(cluster.start("web"), Err(Rejection::NoHostFits { .. })));
    cluster.root(InventoryCommand::HostClusterSet { host, cluster: lab }.into()).unwrap();
    cluster.start("web").unwrap();
    assert_eq!(cluster.permit("web").host, host);

    report_up(&mut cluster, "web");
    let outside = cluster.host(0);
    assert_rejected(&mut cluster, Command::VmMigrate { vm, host: Some(outside) }, "host is in another cluster");
    assert_rejected(&mut cluster, InventoryCommand::HostClusterSet { host, cluster: DEFAULT }, "while it runs VMs");
    assert_rejected(&mut cluster, InventoryCommand::VmClusterSet { vm, cluster: DEFAULT }, "must be stopped");
    cluster.exit("web", ExitReason::GuestPoweredOff);
    cluster.root(InventoryCommand::VmClusterSet { vm, cluster: DEFAULT }.into()).unwrap();
    cluster.start("web").unwrap();
    assert_ne!(cluster.permit("web").host, host);
}

#[test]
fn cluster_names_are_unique() {
    let mut cluster = Cluster::of(1);
    let create = |name: &str| InventoryCommand::ClusterCreate {
        name: name.to_owned(),
        settings: Default::default(),
        data_center: None,
    };
    for (name, expected) in [("default", "cluster Default already exists"), ("7", "an id"), ("a b", "contains ' '")] {
        assert_rejected(&mut cluster, create(name), expected);
    }
}

#[test]
fn a_deleted_cluster_leaves_nothing_behind() {
    let mut site = Site::new();
    site.user("ann", UserRole::Admin, Scope::Cluster(OTHER));
    let (payroll, host) = (site.cluster.vm("payroll"), site.cluster.host(2));
    let archive = site.state().find_disk("archive").unwrap();
    site.set_up(InventoryCommand::HostClusterSet { host, cluster: OTHER }.into());
    site.set_up(Command::ClusterMigrationPolicy { cluster: OTHER, policy: MigrationPolicy::DEFAULT });
    let remove = InventoryCommand::ClusterRemove { cluster: OTHER };
    for (obstacle, remedy) in [
        ("VM payroll", InventoryCommand::VmClusterSet { vm: payroll, cluster: DEFAULT }.into()),
        ("host host3", InventoryCommand::HostClusterSet { host, cluster: DEFAULT }.into()),
        ("disk archive", Command::from(StorageCommand::DiskRemove { disk: archive })),
    ] {
        assert_rejected(&mut site.cluster, remove.clone(), &format!("it still has {obstacle}"));
        site.set_up(remedy);
    }
    site.set_up(remove.into());
    let state = site.state();
    assert_eq!((state.clusters.len(), state.roles.len(), state.migration_policies.len()), (1, 0, 0));
    assert_rejected(&mut site.cluster, InventoryCommand::ClusterRemove { cluster: DEFAULT }, "default cluster");
}

#[test]
fn members_of_an_affinity_group_or_a_pool_stay_in_their_cluster() {
    let mut site = Site::new();
    let (vm, host, pooled) = (site.cluster.vm("web"), site.cluster.host(2), site.cluster.vm("lab-1"));
    let change = AffinityGroupChange {
        add_vms: vec![vm],
        add_hosts: vec![host],
        with_hosts: Some(statemachine::state::Affinity::PreferTogether),
        ..Default::default()
    };
    site.set_up(Command::AffinityGroupCreate { name: "rack".to_owned(), cluster: None, change });
    assert_rejected(&mut site.cluster, InventoryCommand::VmClusterSet { vm, cluster: OTHER }, "affinity group rack");
    assert_rejected(
        &mut site.cluster,
        InventoryCommand::HostClusterSet { host, cluster: OTHER },
        "affinity group rack",
    );
    assert_rejected(&mut site.cluster, InventoryCommand::VmClusterSet { vm: pooled, cluster: OTHER }, "pool lab");
}

#[test]
fn guests_get_the_cpu_model_of_their_cluster() {
    let mut cluster = Cluster::of(3);
    let [first, second, old] = [0, 1, 2].map(|index| cluster.host(index));
    let lab = create_cluster(&mut cluster, "lab");
    report_cpu(&mut cluster, first, &[CpuModel::V2, CpuModel::V3]);
    report_cpu(&mut cluster, second, &[CpuModel::V2, CpuModel::V3]);
    report_cpu(&mut cluster, old, &[CpuModel::V2]);
    let set = |cluster, model| InventoryCommand::ClusterChange {
        cluster,
        isolated: None,
        name: None,
        description: None,
        cpu_model: Some(model),
    };
    assert_rejected(&mut cluster, set(DEFAULT, CpuModel::V3), "host host3 does not support");
    cluster.root(set(lab, CpuModel::V3).into()).unwrap();
    assert_rejected(&mut cluster, InventoryCommand::HostClusterSet { host: old, cluster: lab }, "does not support");
    for host in [first, second] {
        cluster.root(InventoryCommand::HostClusterSet { host, cluster: lab }.into()).unwrap();
    }
    for (name, model, expected) in [("pinned", CpuModel::V2, CpuModel::V2), ("best", CpuModel::Cluster, CpuModel::V3)] {
        cluster.root(set(lab, model).into()).unwrap();
        cluster.root(define_diskless(name, lab)).unwrap();
        cluster.start(name).unwrap();
        let (_, vm) = cluster.fold.state.vm_by_name(name).unwrap();
        assert_eq!(vm.granted_spec.as_ref().unwrap().cpu.model, expected);
    }
}

#[test]
fn the_admin_of_a_second_cluster_creates_and_clones_in_that_cluster() {
    let mut site = Site::new();
    let bob = site.user("bob", UserRole::Admin, Scope::Cluster(OTHER));
    let (payroll, base) = (site.cluster.vm("payroll"), CloneSource::Template(site.state().versions_of("base")[0].0));
    site.submit(&bob, Cluster::define("plain", 1, 64, RunStrategy::Manual)).unwrap();
    site.submit(&bob, clone_vm("thin", base, VmSpecChange::default())).unwrap();
    site.set_up(clone_vm("copy", CloneSource::Vm(payroll), VmSpecChange::default()));
    let state = site.state();
    assert_eq!(["plain", "thin", "copy"].map(|name| state.vm_by_name(name).unwrap().1.cluster), [OTHER; 3]);

    let (name, change) = ("out".to_owned(), Box::default());
    for command in [
        InventoryCommand::VmClone { cluster: DEFAULT, name, from: base, full: false, domain: None, change },
        InventoryCommand::VmClusterSet { vm: payroll, cluster: DEFAULT },
        InventoryCommand::VmClusterSet { vm: site.cluster.vm("web"), cluster: OTHER },
    ] {
        assert!(matches!(site.submit(&bob, command.into()), Err(Rejection::Forbidden { .. })));
    }
}

#[test]
fn a_detached_disk_belongs_to_the_cluster_that_used_it_last() {
    let mut site = Site::new();
    let [ann, bob] =
        [("ann", DEFAULT), ("bob", OTHER)].map(|(name, id)| site.user(name, UserRole::Admin, Scope::Cluster(id)));
    let [web, payroll] = ["web", "payroll"].map(|name| site.cluster.vm(name));
    let may_attach = |site: &Site| {
        [(&ann, web), (&bob, payroll)].map(|(user, vm)| {
            let request = site.cluster.request(user.clone(), HostId(1), change(vm, plug("archive", false)));
            !matches!(site.cluster.fold.decide(&request, site.cluster.clock_ms), Decision::Rejected(_))
        })
    };
    assert_eq!(may_attach(&site), [false, true]);
    site.set_up(change(web, plug("archive", false)));
    site.set_up(change(web, unplug()));
    assert_eq!(may_attach(&site), [true, false]);
    for command in [web, payroll].map(|vm| change(vm, plug("archive", true))) {
        site.set_up(command);
    }
    for command in [payroll, web].map(|vm| change(vm, unplug())) {
        site.set_up(command);
    }
    assert_eq!(may_attach(&site), [false, false], "it was shared");
}

#[test]
fn the_disks_of_an_upgraded_site_get_the_cluster_of_their_vms_and_snapshots() {
    let mut site = Site::new();
    let web = site.cluster.vm("web");
    site.set_up(change(web, VmSpecChange { disks: Some(Vec::new()), ..Default::default() }));
    let mut expected = site.state().disk_clusters;
    expected.remove(&site.state().find_disk("archive").unwrap());
    site.cluster.fold.state.disk_clusters.retain(|_, _| false);
    site.cluster.fold.state.site.as_mut().unwrap().feature_level = 11;
    site.cluster.duty(Command::FeatureLevelActivate { level: 12 }).unwrap();
    assert_eq!(site.state().disk_clusters, expected);
    assert_eq!(expected.get(&site.state().find_disk("web").unwrap()), Some(&DEFAULT));
}

#[test]
fn memory_is_restored_on_a_host_of_the_vms_cluster() {
    let mut site = Site::new();
    let (vm, host) = (site.cluster.vm("db"), site.cluster.host(2));
    site.set_up(Command::VmStart { vm, host: Some(site.cluster.host(0)) });
    site.set_up(StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory: true }.into());
    site.set_up(Command::VmStop { vm, mode: StopMode::Shutdown });
    site.set_up(InventoryCommand::VmClusterSet { vm, cluster: OTHER }.into());
    let snapshot = site.state().snapshots_of(vm)[0].0;
    let restore = StorageCommand::SnapshotRestore { vm, snapshot, preview: false, memory: true };
    assert_rejected(&mut site.cluster, restore.clone(), "no host of its cluster");
    site.set_up(InventoryCommand::HostClusterSet { host, cluster: OTHER }.into());
    site.set_up(restore.into());
    assert_eq!(site.state().suspensions.get(&vm).unwrap().host, host);
}

fn tags(names: &[&str]) -> std::collections::BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn protected_and_tagged() -> VmMetadataChange {
    VmMetadataChange {
        comment: Some("one\r\ntwo".to_owned()),
        tags: Some(tags(&["Prod", "prod", " BU\u{308}RO", "old"])),
        add_tags: tags(&["eu"]),
        remove_tags: tags(&["OLD"]),
        delete_protected: Some(true),
        ..Default::default()
    }
}

#[test]
fn metadata_is_normalized_and_survives_a_restore_and_an_import() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.set_up(InventoryCommand::VmMetadataSet { vm, change: protected_and_tagged() }.into());
    site.set_up(restore(&site, "web", "ha"));
    let (comment, tags) = ("one\ntwo".to_owned(), tags(&["büro", "eu", "prod"]));
    let expected = VmMetadata { description: String::new(), comment, tags, delete_protected: true };
    assert_eq!(site.state().vm_metadata.get(&vm), Some(&expected));
    assert_rejected(&mut site.cluster, Command::VmDelete { vm }, "delete protection");

    let (mut other, items) = (Cluster::of(1), DomainMetadata::from_state(&site.state(), NAS).unwrap().items);
    let (name, location) = ("nas".to_owned(), DomainPlace::Shared { path: "/srv/nas".to_owned() });
    other.root(StorageCommand::DomainAdd { domain: NAS, name, location, secret: None, generation: 2 }.into()).unwrap();
    other.root(StorageCommand::DomainImportRecords { domain: NAS, items }.into()).unwrap();
    assert_eq!(other.fold.state.vm_metadata.get(&vm), Some(&expected));

    let change = VmMetadataChange { delete_protected: Some(false), ..Default::default() };
    site.set_up(InventoryCommand::VmMetadataSet { vm, change }.into());
    site.set_up(Command::VmDelete { vm });
    assert!(site.state().vm_metadata.is_empty() && !site.state().vm_times.contains(&vm));
}

#[test]
fn annotations_are_merged_bounded_and_deleted_with_their_object() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    let object = statemachine::state::AnnotatedObject::Vm(vm);
    let values = |pairs: &[(&str, &str)]| pairs.iter().map(|(key, it)| (key.to_string(), it.to_string())).collect();
    let annotate = |pairs: &[(&str, &str)]| InventoryCommand::Annotate { object, values: values(pairs) };
    site.set_up(annotate(&[("a", "1"), ("b", "2")]).into());
    site.set_up(annotate(&[("a", ""), ("c", "3")]).into());
    assert_eq!(site.state().annotations.get(&object), Some(&values(&[("b", "2"), ("c", "3")])));
    let long = "x".repeat(4096);
    assert_rejected(&mut site.cluster, annotate(&["d", "e", "f", "g"].map(|key| (key, &*long))), "16384 bytes");
    assert_rejected(&mut site.cluster, annotate(&[("d", "\u{1b}[2J")]), "control characters");
    site.set_up(Command::VmDelete { vm });
    assert!(site.state().annotations.is_empty());
}

#[test]
fn invalid_metadata_is_rejected() {
    let mut cluster = running_vm(RunStrategy::Manual);
    let (vm, none) = (cluster.vm("web"), VmMetadataChange::default);
    for (change, expected) in [
        (VmMetadataChange { description: Some("a\nb".to_owned()), ..none() }, "control characters"),
        (VmMetadataChange { comment: Some("\u{1b}[2J".to_owned()), ..none() }, "control characters"),
        (VmMetadataChange { comment: Some("a".repeat(8193)), ..none() }, "at most 8192"),
        (VmMetadataChange { add_tags: tags(&["a b"]), ..none() }, "tag is invalid"),
        (VmMetadataChange { add_tags: (0..33).map(|number| format!("t{number}")).collect(), ..none() }, "at most 32"),
    ] {
        assert_rejected(&mut cluster, InventoryCommand::VmMetadataSet { vm, change }, expected);
    }
}

fn running_vm(run_strategy: RunStrategy) -> Cluster {
    let mut cluster = Cluster::of(2);
    cluster.root(Cluster::define("web", 1, 64, run_strategy)).unwrap();
    cluster.start("web").unwrap();
    report_up(&mut cluster, "web");
    cluster
}

fn reboot(cluster: &mut Cluster) {
    let vm = cluster.vm("web");
    cluster.root(InventoryCommand::VmReboot { vm }.into()).unwrap();
    assert_eq!(cluster.status("web"), VmStatus::PoweringDown);
}

#[test]
fn a_reboot_starts_the_guest_with_its_pending_changes() {
    for run_strategy in [RunStrategy::Manual, RunStrategy::Always] {
        let mut cluster = running_vm(run_strategy);
        let vm = cluster.vm("web");
        let first = *cluster.fold.state.vm_times.get(&vm).unwrap();
        cluster.root(change(vm, VmSpecChange { vcpus: Some(2), ..Default::default() })).unwrap();
        reboot(&mut cluster);
        cluster.exit("web", ExitReason::GuestPoweredOff);
        cluster.run_duties();
        let state = &cluster.fold.state;
        let (known, times) = (state.vms.get(&vm).unwrap(), state.vm_times.get(&vm).unwrap());
        assert_eq!((known.granted_spec.as_ref().unwrap().vcpus, known.run_strategy), (2, run_strategy));
        assert!(state.reboots.is_empty() && state.restart_backoffs.is_empty());
        assert!(first.created_ms.is_some() && first.created_ms < first.started_ms);
        assert!(times.created_ms == first.created_ms && times.started_ms > first.started_ms);
    }
}

#[test]
fn a_stop_cancels_a_reboot() {
    let halt = VmChange { run_strategy: Some(RunStrategy::Halted), ..Default::default() };
    for (run_strategy, way) in
        [RunStrategy::Manual, RunStrategy::Always].into_iter().flat_map(|it| [0, 1, 2].map(|way| (it, way)))
    {
        let mut cluster = running_vm(run_strategy);
        let vm = cluster.vm("web");
        reboot(&mut cluster);
        let stop = match way {
            0 => Command::VmStop { vm, mode: StopMode::Shutdown },
            1 => Command::VmStop { vm, mode: StopMode::PowerOff },
            _ => Command::VmChange { vm, change: halt.clone() },
        };
        cluster.root(stop).unwrap();
        cluster.exit("web", ExitReason::GuestPoweredOff);
        cluster.run_duties();
        assert_eq!(cluster.status("web"), VmStatus::Down, "{run_strategy:?} {way}");
    }
}

#[test]
fn a_host_failure_during_a_reboot_restarts_only_vms_that_restart_anyway() {
    for (run_strategy, expected) in
        [(RunStrategy::Manual, VmStatus::Down), (RunStrategy::Always, VmStatus::WaitForLaunch)]
    {
        let mut cluster = running_vm(run_strategy);
        reboot(&mut cluster);
        cluster.reboot(cluster.permit("web").host, boot(99)).unwrap();
        assert_eq!((cluster.status("web"), cluster.fold.state.reboots.len()), (expected, 0));
    }
}

#[test]
fn a_reboot_is_rejected_if_the_guest_would_miss_it_lose_data_or_stay_down() {
    let mut cluster = running_vm(RunStrategy::Manual);
    let vm = cluster.vm("web");
    cluster.root(change(vm, VmSpecChange { memory_mib: Some(4096), ..Default::default() })).unwrap();
    assert_rejected(&mut cluster, InventoryCommand::VmReboot { vm }, "could not start again: no host can run");
    cluster.root(Command::VmPause { vm, paused: true }).unwrap();
    assert_rejected(&mut cluster, InventoryCommand::VmReboot { vm }, "paused");

    let mut site = Site::new();
    let vm = site.cluster.vm("lab-1");
    assert_rejected(&mut site.cluster, InventoryCommand::VmReboot { vm }, "only a running VM");
    site.set_up(Command::VmStart { vm, host: None });
    assert_rejected(&mut site.cluster, InventoryCommand::VmReboot { vm }, "discards its data");
}

#[test]
fn migration_limits_are_not_pending_changes() {
    let mut cluster = running_vm(RunStrategy::Manual);
    let (vm, migration) = (cluster.vm("web"), Some(MigrationPolicy { downtime_ms: Some(900), ..Default::default() }));
    cluster.root(change(vm, VmSpecChange { migration, ..Default::default() })).unwrap();
    let (state, known) = (&cluster.fold.state, cluster.fold.state.vms.get(&vm).unwrap());
    assert_eq!((state.migration_policy(known).downtime_ms, state.has_pending_changes(vm, known)), (Some(900), false));
}
