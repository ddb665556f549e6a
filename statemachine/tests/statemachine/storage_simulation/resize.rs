//! Snapshots, clones and templates of a guest with hot-plugged resources. Each step checks that no definition has any.

use statemachine::command::{Actor, CloneSource, Command, StorageCommand, VmSpecChange};
use statemachine::state::{DeviceReport, ExitReason, MachineType, VmSpec};
use statemachine::{reasons, resize};

use super::site::Site;
use crate::resize_rules::{change, size};

fn start_size(spec: &VmSpec) -> (u32, u64) {
    (spec.start_vcpus(), spec.start_memory_mib())
}

#[test]
fn only_saved_memory_keeps_the_size_at_the_start() {
    let mut site = Site::new();
    let (vm, machine, empty) = (site.cluster.vm("web"), Some(MachineType::QBios3.into()), Some(String::new()));
    site.ok(change(vm, VmSpecChange { machine, kernel: empty.clone(), cmdline: empty, ..size(1, 512) }));
    site.ok(Command::VmStart { vm, host: None });
    site.ok(change(vm, size(2, 1024)));
    let create = |memory| StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory };
    site.ok(create(false));
    assert!(site.user(create(true)).unwrap_err().contains("hot-plug"));
    let (permit, device) = (site.cluster.permit("web"), "2vCPU-1024MiB".to_owned());
    let report = site.cluster.report(permit.host);
    let plugged =
        Command::ReportVmDevice { report, vm, epoch: permit.epoch, device, device_report: DeviceReport::Plugged };
    site.submit(Actor::Host(permit.host), permit.host, plugged).unwrap();
    site.user(create(true)).unwrap();
    site.user(change(vm, size(2, 2048))).unwrap();
    let state = site.state();
    let pending = resize::pending_reasons(&state, vm, state.vms.get(&vm).unwrap());
    assert_eq!(pending["memory_mib"], reasons::RESIZE_DURING_SNAPSHOT);
    site.settle().unwrap();

    let state = site.state();
    let snapshots = state.snapshots_of(vm);
    assert_eq!(Vec::from_iter(snapshots.iter().map(|(_, it)| start_size(&it.spec))), [(2, 1024), (1, 512)]);
    let snapshot = snapshots[1].0;
    let (name, from) = ("copy".to_owned(), CloneSource::Snapshot(vm, snapshot));
    site.ok(StorageCommand::VmClone { name: name.clone(), from, full: true, domain: None, change: Box::default() });
    site.ok(StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false });
    assert_eq!(start_size(&site.state().vm_by_name("copy").unwrap().1.spec), (2, 1024));

    for (memory, expected) in [(true, (1, 512)), (false, (2, 1024))] {
        site.cluster.exit("web", ExitReason::GuestPoweredOff);
        site.ok(StorageCommand::SnapshotRestore { vm, snapshot, preview: false, memory });
        site.ok(Command::VmStart { vm, host: None });
        let state = site.state();
        let known = state.vms.get(&vm).unwrap();
        assert_eq!(known.granted_spec.as_deref().map(start_size), Some(expected));
        assert_eq!((start_size(&known.spec), state.has_pending_changes(vm, known)), ((2, 1024), false));
    }
}
