//! Grants of device mappings, and the copies of a VM that has a host device.

use statemachine::references;

use super::*;
use crate::samples::host_devices::set_devices;

const DENIED: &str = "is not granted to project";

fn change_gpu(change: DeviceMappingChange) -> Command {
    HostDeviceCommand::ChangeMapping { name: "gpu".to_owned(), change }.into()
}

fn start(site: &Site, name: &str) -> Command {
    Command::VmStart { vm: site.cluster.vm(name), host: None }
}

/// Only `red` may use the mapping `gpu`. Its VM requests that, in the cluster that has the hosts.
fn red_with_gpu() -> (Site, Tenant, Tenant) {
    let (mut site, red, blue) = two_projects();
    crate::host_device_rules::add_devices(&mut site.cluster);
    (0..3).for_each(|index| site.cluster.report_overlay(site.cluster.host(index), Default::default()));
    site.set_up(set_project(red.id, ProjectChange { clusters: Some([DEFAULT].into()), ..Default::default() }));
    site.set_up(InventoryCommand::VmClusterSet { vm: red.vm, cluster: DEFAULT }.into());
    site.set_up(change_gpu(DeviceMappingChange { grant: [red.id].into(), ..Default::default() }));
    site.submit(&red.admin, set_devices(red.vm, &["gpu"])).unwrap();
    (site, red, blue)
}

#[test]
fn a_tenant_gets_only_granted_devices() {
    let (mut site, red, blue) = red_with_gpu();
    for mapping in ["gpu", "usb-stick", "missing"] {
        assert_rejected(&mut site, &blue.admin, set_devices(blue.vm, &[mapping]), DENIED);
    }
    site.cluster.create_physical("office", 30).unwrap();
    let (network, profile) = ("office".to_owned(), "sriov".to_owned());
    let nic = Nic { profile: profile.clone(), ..Nic::on_network("net0", &network) };
    let networks = Some([network.clone(), "lan".to_owned()].into());
    site.set_up(set_project(red.id, ProjectChange { networks, ..Default::default() }));
    site.set_up(HostDeviceCommand::SetVfProfile { network, profile, mapping: "vfs".to_owned() }.into());
    assert_rejected(
        &mut site,
        ROOT,
        change(red.vm, VmSpecChange { nics: Some(vec![nic]), ..Default::default() }),
        DENIED,
    );

    site.submit(&red.admin, start(&site, "red")).unwrap();
    assert_eq!(site.state().device_assignments_of(red.vm).len(), 1);
    let with_memory = StorageCommand::SnapshotCreate { vm: red.vm, name: None, note: String::new(), memory: true };
    assert_rejected(&mut site, ROOT, with_memory, "gpu cannot be saved");
}

#[test]
fn no_copy_brings_back_a_revoked_device() {
    let (mut site, red, _) = red_with_gpu();
    let from_backup = restore_copy(&site, red.vm);
    for command in [snapshot(red.vm, "old"), new_template("gold", CloneSource::Vm(red.vm)), set_devices(red.vm, &[])] {
        site.submit(&red.admin, command).unwrap();
    }
    assert_rejected(&mut site, ROOT, HostDeviceCommand::DeleteMapping { name: "gpu".to_owned() }, "template gold");
    site.set_up(change_gpu(DeviceMappingChange { revoke: [red.id].into(), ..Default::default() }));
    for command in [restore(&site, "red", "old"), new_pool(&site, "desk", "gold"), from_backup] {
        site.submit(&red.admin, command).unwrap();
    }
    let starts = ["red", "desk-1", "restored"].map(|name| start(&site, name));
    let clones =
        [from_template(&site, "gold"), CloneSource::Vm(red.vm)].map(|it| clone_vm("copy", it, Default::default()));
    for command in starts.into_iter().chain(clones) {
        assert_rejected(&mut site, &red.admin, command, DENIED);
    }
}

#[test]
fn a_backup_is_restored_with_a_warning_if_its_mapping_is_missing() {
    let (mut site, red, _) = red_with_gpu();
    let from_backup = restore_copy(&site, red.vm);
    site.set_up(set_devices(red.vm, &[]));
    site.set_up(HostDeviceCommand::DeleteMapping { name: "gpu".to_owned() }.into());
    site.submit(&red.admin, from_backup).unwrap();
    let (vm, command) = (site.cluster.vm("restored"), start(&site, "restored"));
    assert!(references::vm_dangling_references(&site.state(), vm)[0].why.contains("missing device mapping gpu"));
    assert_rejected(&mut site, ROOT, command.clone(), "device mapping gpu");
    site.set_up(set_devices(vm, &[]));
    site.set_up(command);
}

#[test]
fn a_site_restore_keeps_mappings_without_hosts_and_revoked_grants() {
    let (site, ..) = red_with_gpu();
    for is_revoked in [false, true] {
        let state = crate::site_restore_rules::restore(&site.cluster, |later| {
            later.device_mappings.update(&"gpu".to_owned(), |it| it.projects.retain(|_| !is_revoked));
        });
        let mapping = state.device_mappings.get("gpu").unwrap();
        assert_eq!((mapping.devices.len(), mapping.projects.is_empty()), (0, is_revoked));
    }
}

#[test]
fn a_vm_is_assigned_only_to_a_project_that_may_use_its_devices() {
    let (mut site, red, _) = red_with_gpu();
    let spec = crate::samples::host_devices::spec(&["usb-stick"]);
    site.set_up(crate::cluster::Cluster::definition("x", spec, RunStrategy::Manual));
    let command = assign(&[OwnedObject::Vm(site.cluster.vm("x"))], Some(red.id));
    assert_rejected(&mut site, ROOT, command, "device mapping usb-stick is not granted");
}
