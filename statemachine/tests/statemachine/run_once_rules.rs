//! Run once: settings that last for one run and never enter the definition.

use statemachine::command::{
    Actor, Command, DiskOrigin, MachineChange, NewDisk, PlatformChange, StorageCommand, VmSpecChange,
};
use statemachine::ids::VmId;
use statemachine::state::{
    Disk, ExitReason, FirstBoot, GuestStatus, MachineType, Nic, RunInitialization, RunOnce, RunStrategy, Scope,
    StopMode, UserRole, VmSpec,
};
use statemachine::storage::{DiskContent, StoredDisk};
use statemachine::{Rejection, invariants};

use crate::cluster::Cluster;
use crate::escalation::site::{DEFAULT, Site, change};

fn strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

/// An empty list stands for the value of the definition.
fn run_once(vm: VmId, boot_order: &[&str], cdroms: &[&str]) -> Command {
    let given = |list: &[&str]| (!list.is_empty()).then(|| strings(list));
    let settings = RunOnce { boot_order: given(boot_order), cdroms: given(cdroms) };
    Command::VmRunOnce { vm, host: None, settings, preflight_failures: Vec::new() }
}

fn rescue(vm: VmId) -> Command {
    run_once(vm, &["CD1", "root"], &["/rescue.iso"])
}

fn set_media(images: &[&str]) -> VmSpecChange {
    let later = PlatformChange { cdroms: Some(strings(images)), ..PlatformChange::default() };
    VmSpecChange { machine: MachineChange::from_platform(later), ..VmSpecChange::default() }
}

fn bios(cdroms: &[&str]) -> VmSpec {
    VmSpec {
        machine: MachineType::QBios1,
        vcpus: 1,
        memory_mib: 64,
        disks: vec![Disk::raw("root", "/srv/root")],
        cdroms: strings(cdroms),
        nics: vec![Nic::new("lan", "br0")],
        ..VmSpec::default()
    }
}

fn with_vm(spec: VmSpec) -> (Cluster, VmId) {
    let mut cluster = Cluster::of(2);
    cluster.root(Cluster::definition("web", spec, RunStrategy::Manual)).unwrap();
    let vm = cluster.vm("web");
    (cluster, vm)
}

/// Checks the boot order and the media of the running or suspended guest, and whether it runs once.
#[track_caller]
fn assert_guest(cluster: &Cluster, boot_order: &[&str], cdroms: &[&str], runs_once: bool) {
    let state = &cluster.fold.state;
    let (id, vm) = state.vm_by_name("web").unwrap();
    let held = state.active_or_suspended_spec(&id, vm).expect("it is running or suspended");
    assert_eq!((&held.boot_order, &held.cdroms), (&strings(boot_order), &strings(cdroms)));
    assert_eq!(state.run_once.contains(&id), runs_once);
    assert!(invariants::check(state).is_empty());
}

fn has_pending_changes(cluster: &Cluster) -> bool {
    let (id, vm) = cluster.fold.state.vm_by_name("web").unwrap();
    cluster.fold.state.has_pending_changes(id, vm)
}

fn report_up(cluster: &mut Cluster, vm: VmId) {
    let permit = cluster.permit("web");
    let report = cluster.report(permit.host);
    let up = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
    cluster.submit(Actor::Host(permit.host), permit.host, up).unwrap();
}

fn suspend(cluster: &mut Cluster, vm: VmId) {
    report_up(cluster, vm);
    let host = cluster.permit("web").host;
    let suspension = cluster.root(Command::VmSuspend { vm }).unwrap().seq.into();
    let report = cluster.report(host);
    cluster.submit(Actor::Host(host), host, Command::ReportVmSuspended { report, vm, suspension, bytes: 1 }).unwrap();
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Rejection>, expected: &str) {
    let error = result.expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn the_settings_last_for_one_run_and_the_definition_does_not_change() {
    for (defined, running) in [(&[][..], &["/rescue.iso"][..]), (&["/a.iso", "/b.iso"], &["/rescue.iso", "/b.iso"])] {
        let (mut cluster, vm) = with_vm(bios(defined));
        cluster.root(rescue(vm)).unwrap();
        assert_guest(&cluster, &["CD1", "root"], running, true);
        assert_eq!(*cluster.fold.state.vms.get(&vm).unwrap().spec, bios(defined));
        assert!(!has_pending_changes(&cluster));
        cluster.exit("web", ExitReason::GuestPoweredOff);
        assert!(cluster.fold.state.run_once.is_empty());
        cluster.start("web").unwrap();
        assert_guest(&cluster, &[], defined, false);
    }
}

#[test]
fn an_ha_restart_uses_the_definition() {
    let (mut cluster, vm) = with_vm(VmSpec { highly_available: true, ..bios(&[""]) });
    cluster.root(rescue(vm)).unwrap();
    cluster.exit("web", ExitReason::GuestFault);
    assert_rejected(cluster.root(rescue(vm)), "requires a VM that is stopped");
    cluster.duty(Command::VmPlace { vm }).unwrap();
    assert_guest(&cluster, &[], &[""], false);
}

#[test]
fn the_settings_survive_migration_and_suspend_but_not_discarded_memory() {
    let (mut cluster, vm) = with_vm(bios(&[""]));
    cluster.root(rescue(vm)).unwrap();
    report_up(&mut cluster, vm);
    let migration = cluster.root(Command::VmMigrate { vm, host: None }).unwrap().seq.into();
    cluster.root(change(vm, VmSpecChange { memory_mib: Some(128), ..VmSpecChange::default() })).unwrap();
    assert_rejected(cluster.root(change(vm, set_media(&[""]))), "it is migrating");
    let target = cluster.fold.state.active_migration(vm).unwrap().to;
    let report = cluster.report(target);
    cluster.submit(Actor::Host(target), target, Command::ReportMigrationLoaded { report, vm, migration }).unwrap();
    assert_eq!(cluster.permit("web").host, target);
    assert_guest(&cluster, &["CD1", "root"], &["/rescue.iso"], true);

    suspend(&mut cluster, vm);
    assert_rejected(cluster.root(rescue(vm)), "not suspended");
    cluster.start("web").unwrap();
    assert_guest(&cluster, &["CD1", "root"], &["/rescue.iso"], true);
    suspend(&mut cluster, vm);
    cluster.root(Command::VmStop { vm, mode: StopMode::PowerOff }).unwrap();
    assert!(cluster.fold.state.run_once.is_empty());
}

#[test]
fn only_a_change_that_specifies_media_replaces_the_image() {
    for image in ["", "/drivers.iso"] {
        let (mut cluster, vm) = with_vm(bios(&[""]));
        cluster.root(rescue(vm)).unwrap();
        cluster.root(change(vm, VmSpecChange { memory_mib: Some(128), ..VmSpecChange::default() })).unwrap();
        assert_guest(&cluster, &["CD1", "root"], &["/rescue.iso"], true);
        assert!(has_pending_changes(&cluster));
        cluster.root(change(vm, set_media(&[image]))).unwrap();
        assert_guest(&cluster, &["CD1", "root"], &[image], true);
    }
}

#[test]
fn invalid_settings_are_rejected() {
    let (mut cluster, vm) = with_vm(bios(&[]));
    for (command, expected) in [
        (run_once(vm, &[], &[]), "specify a boot order"),
        (run_once(vm, &["CD1"], &[]), "no device \"CD1\""),
        (run_once(vm, &[], &["/a.iso"; 5]), "at most 4"),
        (run_once(vm, &[], &["/srv/root"]), "writable disk of the VM"),
        (run_once(vm, &[], &["disk:missing.iso"]), "missing.iso"),
    ] {
        assert_rejected(cluster.root(command), expected);
    }
    cluster.start("web").unwrap();
    assert_rejected(cluster.root(rescue(vm)), "requires a VM that is stopped");
}

#[test]
fn an_order_that_would_outlast_the_run_in_the_uefi_variables_is_rejected() {
    for (defined_order, defined_media, order, rejection) in [
        (&[][..], &[][..], &["CD1", "root"][..], None),
        (&[], &[], &["CD1"], Some("use `--boot-order CD1,root`")),
        (&[], &[], &["lan", "root"], Some("`quorate vm set web --boot-order root`")),
        (&[], &["/setup.iso"], &["CD1", "root"], Some("UEFI would keep this order")),
        (&["root"], &["/setup.iso"], &["lan", "CD1", "root"], None),
        (&["root"], &[], &["lan"], Some("use `--boot-order lan,root`")),
    ] {
        let spec = VmSpec { machine: MachineType::QUefi1, boot_order: strings(defined_order), ..bios(defined_media) };
        let (mut cluster, vm) = with_vm(spec);
        let result = cluster.root(run_once(vm, order, &["/rescue.iso"]));
        match rejection {
            Some(expected) => assert_rejected(result, expected),
            None => assert!(result.is_ok(), "{order:?}: {result:?}"),
        }
    }
}

/// `web` boots by BIOS, and the site has the ISO disk `rescue.iso`.
fn site_with_iso() -> (Site, VmId) {
    let mut site = Site::new();
    let web = site.cluster.vm("web");
    let (kernel, cmdline) = (Some(String::new()), Some(String::new()));
    let firmware = VmSpecChange { machine: Some(MachineChange::QBios1), kernel, cmdline, ..VmSpecChange::default() };
    site.set_up(change(web, firmware));
    let disk = NewDisk { name: "rescue.iso".to_owned(), bytes: Some(1 << 20), ..NewDisk::default() };
    site.set_up(StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank }.into());
    // The hosts of the fixture receive no uploads.
    let state = &mut site.cluster.fold.state;
    let iso = state.find_disk("rescue.iso").unwrap();
    state.disks.update(&iso, |disk: &mut StoredDisk| disk.content = DiskContent::Iso);
    (site, web)
}

#[test]
fn run_once_needs_the_same_role_as_a_change_of_the_definition() {
    let (mut site, web) = site_with_iso();
    let operator = site.user("otto", UserRole::Operator, Scope::Site);
    let vm_admin = site.user("ann", UserRole::Admin, Scope::Vm(web));
    let cluster_admin = site.user("carl", UserRole::Admin, Scope::Cluster(DEFAULT));
    let (order, image) = (run_once(web, &["root"], &[]), run_once(web, &[], &["disk:rescue.iso"]));
    assert_rejected(site.submit(&operator, order.clone()), "the role admin");
    assert_rejected(site.submit(&vm_admin, image.clone()), "admin on the cluster");
    site.submit(&vm_admin, order).unwrap();
    site.set_up(Command::VmStop { vm: web, mode: StopMode::PowerOff });
    assert_rejected(site.root(run_once(web, &[], &["disk:db"])), "it is a hard disk");
    site.submit(&cluster_admin, image).unwrap();
}

#[test]
fn the_image_cannot_be_deleted_or_enter_a_snapshot_during_the_run() {
    let (mut site, web) = site_with_iso();
    let disk = site.state().find_disk("rescue.iso").unwrap();
    site.set_up(run_once(web, &["CD1", "root"], &["disk:rescue.iso"]));
    assert_guest(&site.cluster, &["CD1", "root"], &[&disk.path()], true);
    assert_rejected(site.root(StorageCommand::DiskRemove { disk }.into()), "run `quorate vm stop web`");
    let snapshot = |memory| StorageCommand::SnapshotCreate { vm: web, name: None, note: String::new(), memory };
    assert_rejected(site.root(snapshot(true).into()), "without memory");
    site.set_up(snapshot(false).into());
    assert!(site.state().snapshots_of(web).iter().all(|(_, snapshot)| snapshot.spec.cdroms.is_empty()));
    site.set_up(Command::VmStop { vm: web, mode: StopMode::PowerOff });
    site.set_up(StorageCommand::DiskRemove { disk }.into());
}

const ONE_TIME_DATA: &str = "#cloud-config\nssh_authorized_keys: [one-time-key]\n";

fn initialize_with(vm: VmId, cdroms: &[&str], initialization: RunInitialization) -> Command {
    let settings = RunOnce { boot_order: None, cdroms: (!cdroms.is_empty()).then(|| strings(cdroms)) };
    let initialization = Box::new(initialization);
    Command::VmRunOnceInitialize { vm, host: None, settings, initialization, preflight_failures: Vec::new() }
}

fn initialize(vm: VmId, cdroms: &[&str]) -> Command {
    let first_boot = Some(FirstBoot { user_data: Some(ONE_TIME_DATA.to_owned()), ..FirstBoot::default() });
    initialize_with(vm, cdroms, RunInitialization { first_boot, ..Default::default() })
}

fn running_spec(cluster: &Cluster, vm: VmId) -> &VmSpec {
    cluster.fold.state.vms.get(&vm).unwrap().granted_spec.as_deref().unwrap()
}

fn state_has_key(cluster: &Cluster) -> bool {
    cluster.fold.state.entries().any(|entry| format!("{entry:?}").contains("one-time-key"))
}

#[test]
fn an_initialization_survives_suspend_but_not_an_ha_restart() {
    let defined = VmSpec { highly_available: true, ..bios(&[]) };
    let (mut cluster, vm) = with_vm(defined.clone());
    cluster.root(initialize(vm, &[])).unwrap();
    suspend(&mut cluster, vm);
    cluster.start("web").unwrap();
    report_up(&mut cluster, vm);
    let running = running_spec(&cluster, vm);
    let seed = running.first_boot.as_ref().unwrap();
    assert_eq!((&*seed.host_name, seed.user_data.as_deref(), running.names_cards), ("web", Some(ONE_TIME_DATA), true));
    assert_eq!(*cluster.fold.state.vms.get(&vm).unwrap().spec, defined);
    assert!(!has_pending_changes(&cluster));
    cluster.exit("web", ExitReason::GuestFault);
    cluster.duty(Command::VmPlace { vm }).unwrap();
    assert_guest(&cluster, &[], &[], false);
    assert!(!state_has_key(&cluster));
}

#[test]
fn an_initialization_enters_no_snapshot_even_after_the_media_have_changed() {
    for cdroms in [&[][..], &["disk:rescue.iso"]] {
        let (mut site, web) = site_with_iso();
        site.set_up(initialize(web, cdroms));
        site.set_up(change(web, set_media(&[""])));
        let snapshot = |memory| StorageCommand::SnapshotCreate { vm: web, name: None, note: String::new(), memory };
        assert_rejected(site.root(snapshot(true).into()), "without memory");
        site.set_up(snapshot(false).into());
        assert!(state_has_key(&site.cluster));
        site.set_up(Command::VmStop { vm: web, mode: StopMode::PowerOff });
        assert!(!state_has_key(&site.cluster));
    }
}

#[test]
fn a_hot_plugged_nic_does_not_get_the_slot_of_the_seed_disk() {
    let nics = |count: u8| (0..count).map(|number| Nic::new(&format!("lan{number}"), "br0")).collect::<Vec<_>>();
    let (mut cluster, vm) = with_vm(VmSpec { nics: nics(7), ..bios(&[]) });
    cluster.root(initialize(vm, &[])).unwrap();
    cluster.root(change(vm, VmSpecChange { nics: Some(nics(8)), ..VmSpecChange::default() })).unwrap();
    assert_eq!(running_spec(&cluster, vm).nics[7].slot, Some(15), "the other NICs have 23 to 17, and the seed 16");
}

#[test]
fn an_initialization_is_validated_and_needs_an_admin() {
    let (mut site, web) = site_with_iso();
    let operator = site.user("otto", UserRole::Operator, Scope::Site);
    let vm_admin = site.user("ann", UserRole::Admin, Scope::Vm(web));
    assert_rejected(site.submit(&operator, initialize(web, &[])), "the role admin");
    assert_rejected(site.submit(&vm_admin, initialize(web, &["disk:rescue.iso"])), "admin on the cluster");
    let invalid = RunInitialization { unattend: Some("<".to_owned()), ..Default::default() };
    assert_rejected(site.root(initialize_with(web, &[], invalid)), "unattend file");
    site.submit(&vm_admin, initialize(web, &[])).unwrap();
}
