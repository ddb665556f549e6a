//! The bindings of disk paths to the host that wrote them.

use std::collections::BTreeMap;

use statemachine::command::{
    Actor, Command, PlacementCommand, PreflightFailure, StorageCommand, VmChange, VmSpecChange,
};
use statemachine::event::{VmPathsRebound, VmPathsRecorded};
use statemachine::ids::{Epoch, HostId, VmId};
use statemachine::rejection::Rejection;
use statemachine::simulation::{PlacementSimulation, PredictedOutcome};
use statemachine::state::{Disk, ExitReason, FileIdentity, FileLocation, GuestStatus, PathBinding, RunStrategy};
use statemachine::{Event, invariants};

use crate::cluster::Cluster;
use crate::escalation::site::Site;

const PATH: &str = "/srv/db.raw";

fn files() -> BTreeMap<String, FileIdentity> {
    let location = FileLocation::Device { id: "1f".to_owned() };
    BTreeMap::from([(PATH.to_owned(), FileIdentity { location, content: None, backing: Default::default() })])
}

pub(crate) fn sample_events(vm: VmId, host: HostId) -> [Event; 2] {
    [VmPathsRecorded { vm, host, files: files() }.into(), VmPathsRebound { vm, host }.into()]
}

/// Three hosts, and the VM `db`, which has never run.
fn site() -> (Cluster, VmId, [HostId; 3]) {
    let mut cluster = Cluster::of(3);
    cluster.root(Cluster::define_on_disk("db", PATH, false)).unwrap();
    let (vm, hosts) = (cluster.vm("db"), [0, 1, 2].map(|index| cluster.host(index)));
    (cluster, vm, hosts)
}

fn start_on(cluster: &mut Cluster, host: HostId) -> Epoch {
    cluster.root(Command::VmStart { vm: cluster.vm("db"), host: Some(host) }).unwrap();
    cluster.permit("db").epoch
}

fn report_up(cluster: &mut Cluster) {
    let (vm, permit) = (cluster.vm("db"), cluster.permit("db"));
    let (report, epoch, status) = (cluster.report(permit.host), permit.epoch, GuestStatus::Up);
    cluster
        .submit(Actor::Host(permit.host), permit.host, Command::ReportVmStatus { report, vm, epoch, status })
        .unwrap();
}

fn record(cluster: &mut Cluster, host: HostId, epoch: Option<Epoch>) -> Result<(), Rejection> {
    let command = Command::ReportVmPaths { host, vm: cluster.vm("db"), epoch, files: files() };
    cluster.submit(Actor::Host(host), host, command).map(drop)
}

/// The bound host, and whether it has identified its file.
fn binding(cluster: &Cluster) -> Option<(HostId, bool)> {
    assert_eq!(invariants::check(&cluster.fold.state), []);
    cluster.fold.state.path_bindings_of(cluster.vm("db")).get(PATH).map(|it| (it.host.unwrap(), it.identity.is_some()))
}

fn set_level(cluster: &mut Cluster, level: u32) {
    cluster.fold.state.site.as_mut().unwrap().feature_level = level;
}

#[test]
fn only_the_holder_of_the_permit_binds_a_path_and_a_failed_start_binds_nothing() {
    let (mut cluster, vm, [first, second, _]) = site();
    let failed = start_on(&mut cluster, first);
    cluster.exit("db", ExitReason::StartFailed);
    assert_eq!(binding(&cluster), None);
    let epoch = start_on(&mut cluster, second);
    for (host, epoch) in [(first, Some(failed)), (first, Some(epoch)), (second, Some(failed)), (first, None)] {
        assert_eq!(record(&mut cluster, host, epoch), Err(Rejection::StaleReport));
    }
    record(&mut cluster, second, Some(epoch)).unwrap();
    cluster.exit("db", ExitReason::GuestPoweredOff);
    assert_eq!(binding(&cluster), Some((second, true)));
    cluster.root(Command::VmDelete { vm }).unwrap();
    assert!(cluster.fold.state.path_bindings.is_empty());
}

#[test]
fn a_vm_that_ran_below_level_14_stays_bound_after_a_failed_start_elsewhere() {
    let (mut cluster, _, [first, second, _]) = site();
    set_level(&mut cluster, 13);
    start_on(&mut cluster, first);
    report_up(&mut cluster);
    assert_eq!(binding(&cluster), Some((first, false)));
    cluster.exit("db", ExitReason::GuestPoweredOff);
    assert!(cluster.fold.state.path_bindings.is_empty(), "release 0.4 must get the same digest");
    set_level(&mut cluster, 14);
    start_on(&mut cluster, second);
    cluster.exit("db", ExitReason::StartFailed);
    assert_eq!(binding(&cluster), Some((first, false)));
    record(&mut cluster, first, None).unwrap();
    assert_eq!(binding(&cluster), Some((first, true)));
}

#[test]
fn a_failed_start_below_level_14_does_not_make_its_host_the_writer() {
    let (mut cluster, vm, mut hosts @ [first, second, _]) = site();
    let writers = |cluster: &Cluster| {
        let state = &cluster.fold.state;
        state.possible_writers(vm, &state.path_bindings_of(vm)[PATH])
    };
    hosts.sort();
    set_level(&mut cluster, 13);
    start_on(&mut cluster, first);
    report_up(&mut cluster);
    cluster.exit("db", ExitReason::GuestPoweredOff);
    assert_eq!(writers(&cluster), [first]);
    start_on(&mut cluster, second);
    cluster.exit("db", ExitReason::StartFailed);
    assert_eq!(writers(&cluster), hosts);

    set_level(&mut cluster, 14);
    assert_eq!(record(&mut cluster, second, None), Err(Rejection::StaleReport));
    let epoch = start_on(&mut cluster, first);
    assert_eq!(writers(&cluster), hosts);
    record(&mut cluster, first, Some(epoch)).unwrap();
    assert_eq!(writers(&cluster), [first]);
}

#[test]
fn a_migration_and_a_rebind_move_the_binding() {
    let (mut cluster, vm, [first, second, third]) = site();
    let epoch = start_on(&mut cluster, first);
    record(&mut cluster, first, Some(epoch)).unwrap();
    report_up(&mut cluster);
    let migration = cluster.root(Command::VmMigrate { vm, host: Some(second) }).unwrap().seq.into();
    assert_eq!(binding(&cluster), Some((first, true)));
    let report = cluster.report(second);
    cluster.submit(Actor::Host(second), second, Command::ReportMigrationLoaded { report, vm, migration }).unwrap();
    assert_eq!(binding(&cluster), Some((second, true)));

    assert!(cluster.root(Command::VmRebind { vm, host: third, files: files() }).is_err(), "the guest is running");
    cluster.exit("db", ExitReason::GuestPoweredOff);
    cluster.root(Command::VmRebind { vm, host: third, files: files() }).unwrap();
    assert_eq!(binding(&cluster), Some((third, true)));
    assert_eq!(record(&mut cluster, second, None), Err(Rejection::StaleReport));

    cluster.root(Cluster::define("diskless", 1, 64, RunStrategy::Manual)).unwrap();
    let rejection =
        cluster.root(Command::VmRebind { vm: cluster.vm("diskless"), host: third, files: files() }).unwrap_err();
    assert!(rejection.to_string().contains("no writable disk"), "{rejection}");
}

fn set_disk(cluster: &mut Cluster, path: &str) {
    let spec = VmSpecChange { disks: Some(vec![Disk::raw("root", path)]), ..VmSpecChange::default() };
    cluster.root(Command::VmChange { vm: cluster.vm("db"), change: VmChange { spec, ..VmChange::default() } }).unwrap();
}

#[test]
fn a_rebind_is_rejected_if_another_admin_has_changed_the_path_since_the_files_were_identified() {
    let (mut cluster, vm, [host, ..]) = site();
    let rebind = Command::VmRebind { vm, host, files: files() };
    set_disk(&mut cluster, "/srv/other.raw");
    let rejection = cluster.root(rebind).unwrap_err();
    assert!(rejection.to_string().contains("has no file /srv/other.raw"), "{rejection}");
}

#[test]
fn a_rebind_is_rejected_while_another_admin_adopts_the_files() {
    let mut cluster = Site::new().cluster;
    cluster.root(Cluster::define_on_disk("by-path", PATH, false)).unwrap();
    let vm = cluster.vm("by-path");
    let rebind = Command::VmRebind { vm, host: cluster.host(0), files: files() };
    cluster.root(rebind.clone()).unwrap();
    cluster.root(StorageCommand::DiskAdopt { vm, domain: None }.into()).unwrap();
    let rejection = cluster.root(rebind).unwrap_err();
    assert!(rejection.to_string().contains("(adopt by-path) is in progress"), "{rejection}");
}

#[test]
fn the_bindings_of_unused_paths_are_bounded() {
    let (mut cluster, vm, [host, ..]) = site();
    for count in 1..=PathBinding::MAX_PER_VM + 1 {
        let path = format!("/srv/{count}.raw");
        set_disk(&mut cluster, &path);
        let files = BTreeMap::from([(path.clone(), files()[PATH].clone())]);
        cluster.root(Command::VmRebind { vm, host, files }).unwrap();
        let bindings = cluster.fold.state.path_bindings_of(vm);
        assert!(bindings.contains_key(&path));
        assert_eq!(bindings.len(), if count > PathBinding::MAX_PER_VM { 1 } else { count });
    }
}

#[test]
fn a_simulation_reports_the_outcome_of_a_placement_with_preflight_failures() {
    let (mut cluster, vm, [first, second, third]) = site();
    start_on(&mut cluster, first);
    report_up(&mut cluster);
    let outcome = |failing: &[HostId]| {
        let mut rehearsal = PlacementSimulation::maintenance(&cluster.fold, cluster.clock_ms, first).unwrap();
        let placement = PlacementCommand::from_command(&rehearsal.next_command().unwrap()).unwrap();
        let objections = failing.iter().map(|host| PreflightFailure { host: *host, reason: "another file".to_owned() });
        rehearsal.execute(Command::PlaceWithPreflight { placement, preflight_failures: objections.collect() });
        rehearsal.outcomes().remove(&vm).unwrap()
    };
    assert_eq!(outcome(&[second]), PredictedOutcome::Migrates(third));
    let stuck = outcome(&[second, third]);
    assert!(matches!(&stuck, PredictedOutcome::Waits(why) if why.contains("another file")), "{stuck:?}");
}
