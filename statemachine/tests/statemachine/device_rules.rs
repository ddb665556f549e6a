//! Rules for device hot plug, memory ballooning, CPU models and migration policies.

use statemachine::command::{Actor, Command, MachineChange, PlatformChange, VmChange, VmSpecChange};
use statemachine::ids::{HostId, VmId};
use statemachine::rejection::Rejection;
use statemachine::state::{
    Cpu, CpuModel, DeviceReport, Devices, Disk, ExitReason, GuestStatus, HostProcessor, MachineType, MigrationPolicy,
    Nic, PendingHotplugs, RunStrategy, StopMode, VmSpec,
};
use statemachine::{invariants, planner};

use crate::cluster::Cluster;

/// Two hosts; `web` runs with one disk and one NIC.
fn running() -> (Cluster, VmId) {
    let mut cluster = Cluster::of(2);
    cluster.root(Cluster::define_with("web", vec![Disk::raw("root", "/srv/root")], 1)).expect("defined");
    cluster.start("web").expect("capacity is available");
    let vm = cluster.vm("web");
    up(&mut cluster, "web");
    (cluster, vm)
}

fn up(cluster: &mut Cluster, name: &str) {
    let (vm, permit) = (cluster.vm(name), cluster.permit(name));
    let report = cluster.report(permit.host);
    let command = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
    cluster.submit(Actor::Host(permit.host), permit.host, command).expect("the host runs the guest");
}

fn change(cluster: &mut Cluster, vm: VmId, spec: VmSpecChange) -> Result<(), Rejection> {
    let change = VmChange { spec, ..VmChange::default() };
    let result = cluster.root(Command::VmChange { vm, change }).map(|_| ());
    assert_eq!(invariants::check(&cluster.fold.state), []);
    result
}

fn plug(cluster: &mut Cluster, vm: VmId, disk: Disk) -> Result<(), Rejection> {
    change(
        cluster,
        vm,
        VmSpecChange { plug: Devices { disks: vec![disk], nics: Vec::new() }, ..VmSpecChange::default() },
    )
}

fn unplug(cluster: &mut Cluster, vm: VmId, id: &str) -> Result<(), Rejection> {
    change(cluster, vm, VmSpecChange { unplug: vec![id.to_owned()], ..VmSpecChange::default() })
}

fn report_device(cluster: &mut Cluster, name: &str, device: &str, status: DeviceReport) {
    let (vm, permit) = (cluster.vm(name), cluster.permit(name));
    let report = cluster.report(permit.host);
    let command =
        Command::ReportVmDevice { report, vm, epoch: permit.epoch, device: device.to_owned(), device_report: status };
    cluster.submit(Actor::Host(permit.host), permit.host, command).expect("the host runs the guest");
    assert_eq!(invariants::check(&cluster.fold.state), []);
}

fn granted(cluster: &Cluster, vm: VmId) -> VmSpec {
    let known = cluster.fold.state.vms.get(&vm).expect("defined");
    VmSpec::clone(known.granted_spec.as_ref().expect("it runs"))
}

fn plugs(cluster: &Cluster, vm: VmId) -> PendingHotplugs {
    cluster.fold.state.hotplugs.get(&vm).cloned().unwrap_or_default()
}

#[test]
fn a_disk_that_is_plugged_belongs_to_the_guest_before_its_host_acts() {
    let (mut cluster, vm) = running();
    plug(&mut cluster, vm, Disk::raw("data", "/srv/data")).unwrap();
    assert_eq!(granted(&cluster, vm).device_ids().collect::<Vec<_>>(), ["root", "data", "n0"]);
    assert!(plugs(&cluster, vm).plugging.contains("data"));
    let slots: Vec<_> = granted(&cluster, vm).disks.iter().map(|disk| disk.slot).collect();
    assert_eq!(slots, [Some(1), Some(2)], "existing devices keep their slots");
    assert_eq!(cluster.fold.state.vms.get(&vm).unwrap().spec.disks, granted(&cluster, vm).disks);

    cluster.root(Cluster::define_on_disk("db", "/srv/data", false)).unwrap();
    assert!(matches!(cluster.start("db"), Err(Rejection::DiskInUse { .. })), "S2");
    report_device(&mut cluster, "web", "data", DeviceReport::Plugged);
    assert!(plugs(&cluster, vm).plugging.is_empty());
    assert!(!cluster.fold.state.vms.get(&vm).unwrap().has_spec_drift());
}

#[test]
fn an_unplugged_disk_stays_in_use_until_it_is_closed() {
    let (mut cluster, vm) = running();
    unplug(&mut cluster, vm, "root").unwrap();
    cluster.root(Cluster::define_on_disk("db", "/srv/root", false)).unwrap();
    assert!(matches!(cluster.start("db"), Err(Rejection::DiskInUse { .. })));
    report_device(&mut cluster, "web", "root", DeviceReport::NotUnplugged("the guest keeps it".to_owned()));
    assert!(matches!(cluster.start("db"), Err(Rejection::DiskInUse { .. })));
    let back = plug(&mut cluster, vm, Disk::raw("root", "/srv/root")).unwrap_err();
    assert!(back.to_string().contains("being unplugged"), "{back}");
    let other_name = plug(&mut cluster, vm, Disk::raw("again", "/srv/root")).unwrap_err();
    assert!(other_name.to_string().contains("/srv/root open"), "{other_name}");

    report_device(&mut cluster, "web", "root", DeviceReport::Unplugged);
    assert_eq!(plugs(&cluster, vm), PendingHotplugs::default());
    assert_eq!(granted(&cluster, vm).device_ids().collect::<Vec<_>>(), ["n0"]);
    cluster.start("db").expect("it is free");
}

#[test]
fn a_slot_is_not_reused_during_hot_unplug() {
    let (mut cluster, vm) = running();
    plug(&mut cluster, vm, Disk::raw("data", "/srv/data")).unwrap();
    unplug(&mut cluster, vm, "data").unwrap();
    plug(&mut cluster, vm, Disk::raw("more", "/srv/more")).unwrap();
    let slot = |cluster: &Cluster, id: &str| granted(cluster, vm).disks.iter().find(|disk| disk.id == id).unwrap().slot;
    assert_eq!((slot(&cluster, "data"), slot(&cluster, "more")), (Some(2), Some(3)));
    report_device(&mut cluster, "web", "data", DeviceReport::Unplugged);
    plug(&mut cluster, vm, Disk::raw("last", "/srv/last")).unwrap();
    assert_eq!(slot(&cluster, "last"), Some(2));
    let taken = plug(&mut cluster, vm, Disk { slot: Some(3), ..Disk::raw("worse", "/srv/worse") });
    assert!(matches!(taken, Err(Rejection::Invalid { .. })), "{taken:?}");
}

#[test]
fn hot_plug_is_rejected_while_migrating_or_stopping() {
    let (mut cluster, vm) = running();
    cluster.root(Command::VmMigrate { vm, host: None }).expect("another host");
    let rejection = plug(&mut cluster, vm, Disk::raw("data", "/srv/data")).unwrap_err();
    assert!(rejection.to_string().contains("cancel-migration"), "{rejection}");
    cluster.root(Command::VmCancelMigration { vm }).unwrap();
    plug(&mut cluster, vm, Disk::raw("data", "/srv/data")).unwrap();

    cluster.root(Command::VmStop { vm, mode: StopMode::Shutdown }).unwrap();
    assert!(unplug(&mut cluster, vm, "data").is_err());
    cluster.exit("web", ExitReason::GuestPoweredOff);
    assert_eq!(plugs(&cluster, vm), PendingHotplugs::default());
    unplug(&mut cluster, vm, "data").expect("it does not run: only its definition changes");
    assert!(change(&mut cluster, vm, VmSpecChange { unplug: vec!["data".to_owned()], ..Default::default() }).is_err());
}

#[test]
fn a_modified_device_is_pending_until_the_next_start() {
    let (mut cluster, vm) = running();
    let faster = Disk { read_only: true, ..Disk::raw("root", "/srv/root") };
    change(&mut cluster, vm, VmSpecChange { disks: Some(vec![faster]), ..VmSpecChange::default() }).unwrap();
    assert!(!granted(&cluster, vm).disks[0].read_only);
    assert!(cluster.fold.state.vms.get(&vm).unwrap().has_spec_drift());
    assert_eq!(plugs(&cluster, vm), PendingHotplugs::default());
}

#[test]
fn only_expected_device_reports_are_recorded() {
    let (mut cluster, vm) = running();
    plug(&mut cluster, vm, Disk::raw("data", "/srv/data")).unwrap();
    let before = cluster.fold.head.seq;
    report_device(&mut cluster, "web", "data", DeviceReport::Unplugged);
    report_device(&mut cluster, "web", "root", DeviceReport::NotUnplugged("why".to_owned()));
    report_device(&mut cluster, "web", "other", DeviceReport::Plugged);
    assert_eq!(cluster.fold.head.seq, before, "unsolicited reports are ignored");
    report_device(&mut cluster, "web", "data", DeviceReport::NotPlugged("no such file".to_owned()));
    assert!(plugs(&cluster, vm).plugging.contains("data"), "the hot plug is retried");
    let seq = cluster.fold.head.seq;
    report_device(&mut cluster, "web", "data", DeviceReport::NotPlugged("no such file".to_owned()));
    assert_eq!(cluster.fold.head.seq, seq, "a repeated report is not recorded");
}

/// `web` runs with an image in its drive.
fn with_cdrom() -> (Cluster, VmId) {
    let mut cluster = Cluster::of(2);
    let cdroms = vec!["/a.iso".to_owned()];
    let spec = VmSpec { cdroms, ..Cluster::spec(1, 64) };
    cluster.root(Cluster::definition("web", spec, RunStrategy::Manual)).unwrap();
    cluster.start("web").expect("capacity is available");
    let vm = cluster.vm("web");
    (cluster, vm)
}

/// A CD-ROM drive is never unplugged, so the host's reports describe its medium.
#[test]
fn a_failed_media_change_is_reported_until_resolved() {
    let (mut cluster, vm) = with_cdrom();
    let missing = || DeviceReport::NotPlugged("no such file".to_owned());
    for settled in [DeviceReport::Plugged, DeviceReport::Unplugged] {
        report_device(&mut cluster, "web", "CD1", missing());
        assert_eq!(plugs(&cluster, vm).reported.get("CD1"), Some(&missing()));
        report_device(&mut cluster, "web", "CD1", settled);
        assert_ne!(plugs(&cluster, vm).reported.get("CD1"), Some(&missing()));
    }
    assert_eq!(plugs(&cluster, vm), PendingHotplugs::default());
    assert_eq!(granted(&cluster, vm).cdroms, ["/a.iso"]);

    let seq = cluster.fold.head.seq;
    report_device(&mut cluster, "web", "CD2", missing());
    report_device(&mut cluster, "web", "CD1", DeviceReport::Unplugged);
    report_device(&mut cluster, "web", "CD1", DeviceReport::NotUnplugged("why".to_owned()));
    assert_eq!(cluster.fold.head.seq, seq, "CD2 does not exist, and CD1 has no pending report");
}

#[test]
fn setting_an_ejected_image_again_reinserts_it() {
    let (mut cluster, vm) = with_cdrom();
    let again = |cluster: &mut Cluster| {
        let cdroms = Some(vec!["/a.iso".to_owned()]);
        let machine = MachineChange::from_platform(PlatformChange { cdroms, ..PlatformChange::default() });
        change(cluster, vm, VmSpecChange { machine, ..VmSpecChange::default() }).unwrap();
        plugs(cluster, vm).reported.get("CD1").cloned()
    };
    let seq = cluster.fold.head.seq;
    assert_eq!(again(&mut cluster), None);
    assert_eq!(cluster.fold.head.seq, seq, "the drive has no failure to retry");
    report_device(&mut cluster, "web", "CD1", DeviceReport::NotPlugged("the guest has ejected it".to_owned()));
    change(&mut cluster, vm, VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() }).unwrap();
    assert!(
        matches!(plugs(&cluster, vm).reported.get("CD1"), Some(DeviceReport::NotPlugged(_))),
        "an unrelated change does not retry"
    );
    assert_eq!(again(&mut cluster), Some(DeviceReport::Unplugged));
    report_device(&mut cluster, "web", "CD1", DeviceReport::Plugged);
    assert_eq!(again(&mut cluster), Some(DeviceReport::Plugged));

    // The same, combined with another change.
    report_device(&mut cluster, "web", "CD1", DeviceReport::NotPlugged("the guest has ejected it".to_owned()));
    let cdroms = Some(vec!["/a.iso".to_owned()]);
    let machine = MachineChange::from_platform(PlatformChange { cdroms, ..PlatformChange::default() });
    change(&mut cluster, vm, VmSpecChange { vcpus: Some(3), machine, ..VmSpecChange::default() }).unwrap();
    assert_eq!(plugs(&cluster, vm).reported.get("CD1"), Some(&DeviceReport::Unplugged));
}

#[test]
fn a_nic_and_a_disk_cannot_share_an_id() {
    let (mut cluster, vm) = running();
    let nic = Nic::new("root", "br0");
    let both = VmSpecChange { plug: Devices { disks: Vec::new(), nics: vec![nic] }, ..VmSpecChange::default() };
    assert!(matches!(change(&mut cluster, vm, both), Err(Rejection::Invalid { .. })));
}

#[test]
fn the_balloon_target_is_bounded() {
    let (mut cluster, vm) = running();
    assert!(cluster.root(Command::VmMemory { vm, mib: 65 }).is_err(), "more than it has");
    cluster.root(Cluster::define("big", 1, 512, statemachine::state::RunStrategy::Manual)).unwrap();
    let big = cluster.vm("big");
    assert!(cluster.root(Command::VmMemory { vm: big, mib: 256 }).is_err(), "it does not run");
    cluster.start("big").unwrap();
    assert!(cluster.root(Command::VmMemory { vm: big, mib: 63 }).is_err());
    cluster.root(Command::VmMemory { vm: big, mib: 256 }).unwrap();
    assert_eq!(cluster.fold.state.memory_targets.get(&big), Some(&256));
    cluster.exit("big", ExitReason::GuestPoweredOff);
    assert_eq!(cluster.fold.state.memory_targets.get(&big), None);
}

fn report_cpu(cluster: &mut Cluster, host: HostId, models: &[CpuModel], fingerprint: &str) {
    let processor = HostProcessor {
        vendor: "GenuineIntel".to_owned(),
        model_name: "a processor".to_owned(),
        models: models.to_vec(),
        fingerprint: fingerprint.to_owned(),
        tsc_khz: 2_000_000,
        scales_tsc: false,
    };
    let report = cluster.report(host);
    cluster
        .submit(Actor::Host(host), host, Command::ReportCpu { report, processor })
        .expect("the host may report this");
}

#[test]
fn a_guest_gets_the_model_that_its_cluster_has_in_common_when_it_starts() {
    let mut cluster = Cluster::of(2);
    let (first, second) = (cluster.host(0), cluster.host(1));
    cluster.root(Cluster::define("old", 1, 64, statemachine::state::RunStrategy::Manual)).unwrap();
    cluster.start("old").unwrap();
    let model = |cluster: &Cluster, name: &str| granted(cluster, cluster.vm(name)).cpu.model;
    assert_eq!(model(&cluster, "old"), CpuModel::Cluster, "no host has reported its CPU yet");

    report_cpu(&mut cluster, first, &[CpuModel::V3, CpuModel::V2], "a");
    report_cpu(&mut cluster, second, &[CpuModel::V2], "b");
    cluster.root(Cluster::define("web", 1, 64, statemachine::state::RunStrategy::Manual)).unwrap();
    cluster.start("web").unwrap();
    assert_eq!(model(&cluster, "web"), CpuModel::V2);
    report_cpu(&mut cluster, second, &[CpuModel::V3, CpuModel::V2], "b");
    assert_eq!(model(&cluster, "web"), CpuModel::V2, "the model is fixed while the guest runs");
    assert!(!cluster.fold.state.vms.get(&cluster.vm("web")).unwrap().has_spec_drift());
}

#[test]
fn a_guest_migrates_only_to_a_compatible_cpu() {
    let mut cluster = Cluster::of(2);
    let (first, second) = (cluster.host(0), cluster.host(1));
    report_cpu(&mut cluster, first, &[CpuModel::V3, CpuModel::V2], "a");
    report_cpu(&mut cluster, second, &[CpuModel::V2], "b");
    for (name, model) in [("all", CpuModel::Host), ("new", CpuModel::V3)] {
        cluster.root(Cluster::define(name, 1, 64, statemachine::state::RunStrategy::Manual)).unwrap();
        let vm = cluster.vm(name);
        let cpu = Some(Cpu { model, ..Cpu::default() });
        change(&mut cluster, vm, VmSpecChange { cpu, ..VmSpecChange::default() }).unwrap();
        cluster.root(Command::VmStart { vm, host: Some(first) }).unwrap();
        up(&mut cluster, name);
        let rejection = cluster.root(Command::VmMigrate { vm, host: Some(second) }).unwrap_err();
        assert!(rejection.to_string().contains("CPU"), "{rejection}");
    }
    let new = cluster.vm("new");
    cluster.root(Command::VmStop { vm: new, mode: StopMode::PowerOff }).unwrap();
    cluster.exit("new", ExitReason::PoweredOff);
    let there = cluster.root(Command::VmStart { vm: new, host: Some(second) }).unwrap_err();
    assert!(there.to_string().contains("does not support model x86-64-v3"), "{there}");

    report_cpu(&mut cluster, second, &[CpuModel::V2], "a");
    let all = cluster.vm("all");
    cluster.root(Command::VmMigrate { vm: all, host: Some(second) }).expect("an identical CPU");
}

/// Starts a guest with this CPU model on the first host.
fn with_model(cluster: &mut Cluster, name: &str, model: CpuModel) -> VmId {
    cluster.root(Cluster::define(name, 1, 64, statemachine::state::RunStrategy::Manual)).unwrap();
    let vm = cluster.vm(name);
    let cpu = Some(Cpu { model, ..Cpu::default() });
    change(cluster, vm, VmSpecChange { cpu, ..VmSpecChange::default() }).unwrap();
    cluster.root(Command::VmStart { vm, host: Some(cluster.host(0)) }).unwrap();
    up(cluster, name);
    vm
}

#[test]
fn a_guest_keeps_the_version_of_its_model_that_it_was_started_with() {
    let mut cluster = Cluster::of(2);
    let (first, second) = (cluster.host(0), cluster.host(1));
    let model =
        |cluster: &Cluster, vm: VmId| cluster.fold.state.vms.get(&vm).unwrap().granted_spec.clone().unwrap().cpu.model;
    report_cpu(&mut cluster, first, &[CpuModel::V3, CpuModel::V2], "a");
    report_cpu(&mut cluster, second, &[CpuModel::V3, CpuModel::V2], "b");
    let old = with_model(&mut cluster, "old", CpuModel::V3);
    // Both hosts are upgraded.
    let newer = [CpuModel::V3R3, CpuModel::V3R2, CpuModel::V3, CpuModel::V2];
    report_cpu(&mut cluster, first, &newer, "a");
    report_cpu(&mut cluster, second, &newer[1..], "b");
    let new = with_model(&mut cluster, "new", CpuModel::V3);
    assert_eq!((model(&cluster, old), model(&cluster, new)), (CpuModel::V3, CpuModel::V3R2));
    for vm in [old, new] {
        assert!(!cluster.fold.state.vms.get(&vm).unwrap().has_spec_drift(), "no change is pending");
        cluster.root(Command::VmMigrate { vm, host: Some(second) }).expect("all hosts run it");
    }
    assert_eq!((model(&cluster, old), model(&cluster, new)), (CpuModel::V3, CpuModel::V3R2));
}

#[test]
fn a_guest_with_nested_virtualization_stays_where_it_is() {
    let mut cluster = Cluster::of(2);
    let (first, second) = (cluster.host(0), cluster.host(1));
    report_cpu(&mut cluster, first, &[CpuModel::HostNested], "a");
    report_cpu(&mut cluster, second, &[CpuModel::HostNested], "a");
    let vm = with_model(&mut cluster, "web", CpuModel::HostNested);
    let rejection = cluster.root(Command::VmMigrate { vm, host: None }).unwrap_err().to_string();
    assert!(rejection.contains("nested virtualization"), "{rejection}");
}

#[test]
fn maintenance_evacuates_guests_unless_the_policy_forbids_it() {
    let (mut cluster, vm) = running();
    let host = cluster.permit("web").host;
    let migrations = |cluster: &Cluster| planner::evacuations(&cluster.fold.state).collect::<Vec<_>>();
    assert_eq!(migrations(&cluster), []);
    cluster.root(Command::HostMaintenance { host }).unwrap();
    assert_eq!(migrations(&cluster), [Command::VmMigrate { vm, host: None }]);
    let stay = MigrationPolicy { automatic: Some(false), ..MigrationPolicy::default() };
    let id = cluster.fold.state.vms.get(&vm).unwrap().cluster;
    cluster.root(Command::ClusterMigrationPolicy { cluster: id, policy: stay }).unwrap();
    assert_eq!(migrations(&cluster), []);
    cluster.root(Command::ClusterMigrationPolicy { cluster: id, policy: MigrationPolicy::default() }).unwrap();

    for command in migrations(&cluster) {
        cluster.duty(command).expect("the other host has capacity");
    }
    assert!(cluster.fold.state.active_migration(vm).is_some());
    let seq = cluster.fold.head.seq;
    for command in migrations(&cluster) {
        cluster.duty(command).expect("a repeated request is a no-op");
    }
    assert_eq!(cluster.fold.head.seq, seq);
}

#[test]
fn a_policy_has_bounds() {
    let mut cluster = Cluster::of(1);
    let id = *cluster.fold.state.clusters.iter().next().unwrap().0;
    let none = MigrationPolicy::default();
    for policy in [
        MigrationPolicy { downtime_ms: Some(0), ..none },
        MigrationPolicy { downtime_ms: Some(MigrationPolicy::MAX_DOWNTIME_MS + 1), ..none },
        MigrationPolicy { mib_per_second: Some(0), ..none },
        MigrationPolicy { seconds_per_gib: Some(MigrationPolicy::MAX_SECONDS_PER_GIB + 1), ..none },
    ] {
        assert!(cluster.root(Command::ClusterMigrationPolicy { cluster: id, policy }).is_err(), "{policy:?}");
    }
}

#[test]
fn hot_plug_keeps_the_limits_of_the_running_machine_type_until_the_next_start() {
    let mut cluster = Cluster::of(1);
    let disks = (0..16).map(|number| Disk::raw(&format!("d{number}"), &format!("/srv/{number}"))).collect();
    let (kernel, cmdline) = (String::new(), String::new());
    let spec = VmSpec { machine: MachineType::QBios1, kernel, cmdline, disks, ..Cluster::spec(1, 64) };
    cluster.root(Cluster::definition("web", spec, RunStrategy::Manual)).expect("defined");
    cluster.start("web").expect("capacity is available");
    up(&mut cluster, "web");
    let vm = cluster.vm("web");
    let upgrade = VmSpecChange { machine: Some(MachineType::QBios2.into()), ..VmSpecChange::default() };
    change(&mut cluster, vm, upgrade).unwrap();
    assert_eq!(granted(&cluster, vm).machine, MachineType::QBios1);
    let error = plug(&mut cluster, vm, Disk::raw("more", "/srv/more")).unwrap_err().to_string();
    assert!(error.contains("still runs as q-bios-1"), "{error}");

    cluster.exit("web", ExitReason::GuestPoweredOff);
    cluster.start("web").expect("capacity is available");
    up(&mut cluster, "web");
    plug(&mut cluster, vm, Disk { slot: Some(71), ..Disk::raw("more", "/srv/more") }).unwrap();
    assert_eq!(granted(&cluster, vm).disks[16].slot, Some(71));
}
