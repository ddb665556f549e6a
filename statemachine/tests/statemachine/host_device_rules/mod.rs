//! Host devices: what is offered, what is booked, and what a guest with a device cannot do (ADR 70).

mod bookings;
mod vf_nics;

use statemachine::command::*;
use statemachine::state::*;
use statemachine::{HostId, Rejection, invariants};

use crate::cluster::Cluster;
use crate::network_rules::assert_rejected;
use crate::samples::host_devices::*;

/// Gives the first two hosts the sample hardware, and creates all sample mappings on both.
pub(crate) fn add_devices(site: &mut Cluster) {
    let hosts = [site.host(0), site.host(1)];
    hosts.into_iter().for_each(|host| report(site, host, |_| {}).unwrap());
    for (name, selector) in mappings() {
        let change =
            DeviceMappingChange { add: hosts.map(|host| (host, selector.clone())).into(), ..Default::default() };
        site.root(HostDeviceCommand::CreateMapping { name: name.to_owned(), change }.into()).unwrap();
    }
}

const FIRST: HostId = HostId(1);

fn site() -> Cluster {
    let mut site = Cluster::of(3);
    add_devices(&mut site);
    site
}

fn report(site: &mut Cluster, host: HostId, change: impl FnOnce(&mut HostDevices)) -> Result<(), Rejection> {
    let (boot, mut devices) = (site.report(host).boot, hardware());
    change(&mut devices);
    site.submit(Actor::Host(host), host, HostDeviceCommand::Report { host, boot, devices }.into()).map(drop)
}

/// Defines a VM and starts it on the first host.
fn start(site: &mut Cluster, name: &str, spec: VmSpec) -> Result<Vec<String>, Rejection> {
    site.root(Cluster::definition(name, spec, RunStrategy::Manual))?;
    site.root(Command::VmStart { vm: site.vm(name), host: Some(FIRST) })?;
    site.report_up(name);
    Ok(booked(site, name))
}

/// `DEVICE@SLOT` of each booking.
fn booked(site: &Cluster, name: &str) -> Vec<String> {
    assert_eq!(invariants::check(&site.fold.state), []);
    site.fold.state.device_assignments_of(site.vm(name)).iter().map(|it| format!("{}@{}", it.device, it.slot)).collect()
}

fn add_to_gpu(selector: DeviceSelector) -> Command {
    let change = DeviceMappingChange { add: vec![(FIRST, selector)], ..Default::default() };
    HostDeviceCommand::ChangeMapping { name: "gpu".to_owned(), change }.into()
}

fn delete(name: &str) -> Command {
    HostDeviceCommand::DeleteMapping { name: name.to_owned() }.into()
}

#[test]
fn a_device_that_the_host_needs_cannot_be_mapped() {
    let mut site = site();
    for (address, why) in [
        ("0000:02:00.0", "the host uses it: it has the root file system"),
        ("0000:02:00.1", "also contains 0000:02:00.0"),
        ("0000:00:01.0", "bridge"),
        ("0000:05:00.0", "no IOMMU group"),
        ("0000:06:00.0", "does not report"),
        ("../01:00.0", "not a PCI address"),
    ] {
        assert_rejected(site.root(add_to_gpu(DeviceSelector::Pci(address.to_owned()))), why);
    }
    report(&mut site, FIRST, |it| it.pci[5].host_use_reason = None).unwrap();
    assert_rejected(site.root(add_to_gpu(DeviceSelector::Pci(PF.to_owned()))), "has enabled VFs");
    assert_rejected(site.root(add_to_gpu(DeviceSelector::UsbId(STICK))), "either PCI or USB");
}

#[test]
fn a_mapped_device_is_withdrawn_when_the_hardware_changes() {
    let mut site = site();
    let in_use = || Some("mounted".to_owned());
    report(&mut site, FIRST, |it| (it.pci[1].host_use_reason, it.usb[0].host_use_reason) = (in_use(), in_use()))
        .unwrap();
    for name in ["gpu", "usb-port", "xhci"] {
        assert_rejected(start(&mut site, name, spec(&[name])), "no free device");
    }
    report(&mut site, FIRST, |it| it.pci[0].hardware_id.product = 2).unwrap();
    assert_rejected(start(&mut site, "a", spec(&["gpu"])), "no free device");
    site.root(add_to_gpu(DeviceSelector::Pci(GPU.to_owned()))).unwrap();
    assert_eq!(start(&mut site, "b", spec(&["gpu"])).unwrap(), ["0000:01:00.0@71"]);

    site.reboot(FIRST, crate::cluster::boot(99)).unwrap();
    assert_rejected(start(&mut site, "c", spec(&["vfs"])), "no free device");
}

#[test]
fn only_a_storage_controller_needs_a_reset_method() {
    let mut site = site();
    let (ahci, fibre_channel, vga) = (0x01_06_01, 0x0c_04_00, 0x03_00_00);
    let mut map = |class: u32, lacks_reset: bool| {
        report(&mut site, FIRST, |it| (it.pci[1].class, it.pci[1].lacks_reset) = (class, lacks_reset)).unwrap();
        site.root(add_to_gpu(DeviceSelector::Pci(AUDIO.to_owned())))
    };
    assert_rejected(map(fibre_channel, true), "without a reset method");
    map(vga, true).unwrap();
    map(ahci, false).unwrap();
    assert_rejected(map(ahci, true), "without a reset method");
    assert_rejected(start(&mut site, "a", spec(&["audio"])), "no free device");
}

#[test]
fn a_malformed_report_is_rejected() {
    let mut site = site();
    assert_rejected(report(&mut site, FIRST, |it| it.pci[1].address = GPU.to_owned()), "listed twice");
    assert_rejected(report(&mut site, FIRST, |it| it.mdev_types[0].name = "a/b".to_owned()), "sysfs");
    assert_rejected(report(&mut site, FIRST, |it| it.usb = vec![it.usb[0].clone(); 129]), "at most 128");
}

#[test]
fn a_definition_is_validated_and_its_slots_are_stable() {
    let mut site = site();
    let with = |change: fn(&mut VmSpec)| {
        let mut spec = spec(&["gpu", "usb-port"]);
        change(&mut spec);
        spec
    };
    for (spec, why) in [
        (with(|it| it.machine = MachineType::QBios2), "q-bios-3"),
        (with(|it| it.pci_devices[0].mapping = "tpu".to_owned()), "tpu does not exist"),
        (with(|it| it.usb_devices[0].mapping = "gpu".to_owned()), "has PCI devices"),
        (with(|it| it.usb_devices[0].slot = Some(5)), "1 to 4"),
        (with(|it| it.pci_devices[0].slot = Some(72)), "1 to 71"),
        (with(|it| it.nics = vec![Nic::new("usb-port", "br0")]), "usb-port"),
        (with(|it| it.guaranteed_memory_mib = 128), "keeps all of its memory"),
    ] {
        assert_rejected(site.root(Cluster::definition("a", spec, RunStrategy::Manual)), why);
    }
    let both = start(&mut site, "a", spec(&["gpu", "audio"])).unwrap();
    assert_eq!(both, ["0000:01:00.0@71", "0000:01:00.1@70"]);
    site.root(set_devices(site.vm("a"), &["audio"])).unwrap();
    assert_eq!(booked(&site, "a"), both);
    assert_rejected(site.set_nics("a", vec![Nic { slot: Some(71), ..Nic::new("lan", "br0") }]), "71 is already in use");
    assert_rejected(site.root(delete("gpu")), "in use by");
    site.exit("a", ExitReason::GuestPoweredOff);
    site.root(delete("gpu")).unwrap();
    site.start("a").unwrap();
    assert_eq!(booked(&site, "a"), ["0000:01:00.1@70"]);
}

#[test]
fn a_removed_host_leaves_its_mappings() {
    let mut site = site();
    let host = site.host(1);
    site.root(Command::HostMaintenance { host }).unwrap();
    site.root(Command::HostRemove { host }).unwrap();
    let entries = &site.fold.state.device_mappings.get("gpu").unwrap().devices;
    assert_eq!(Vec::from_iter(entries.iter().map(|it| it.host)), [FIRST]);
    assert_eq!(invariants::check(&site.fold.state), []);
}
