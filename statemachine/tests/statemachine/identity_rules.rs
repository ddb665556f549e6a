//! Rules for the values that an imported VM keeps: SMBIOS data, boot order and disk serials.

use statemachine::Rejection;
use statemachine::command::{Actor, CloneSource, Command, MachineChange, PlatformChange, StorageCommand, VmSpecChange};
use statemachine::ids::VmId;
use statemachine::state::{
    DeviceReport, Devices, Disk, ExitReason, MachineType, Nic, RunStrategy, Scope, Smbios, UserRole, VmFields, VmSpec,
};
use statemachine::storage::{DomainId, DomainPlace, DomainRecord};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::escalation::site::{Site, change, clone_vm, restore, snapshot};

const UUID: Uuid = Uuid::from_u128(0x0c1f6d52_8f0e_4b7a_9d55_3a6e1b2c4d5e);

fn ids(order: &[&str]) -> Vec<String> {
    order.iter().map(|id| (*id).to_owned()).collect()
}

/// A BIOS VM with the devices `root`, `data`, `CD1` and `lan`.
fn bios(boot_order: &[&str]) -> VmSpec {
    VmSpec {
        machine: MachineType::QBios1,
        vcpus: 1,
        memory_mib: 64,
        disks: vec![Disk::raw("root", "/srv/root"), Disk::raw("data", "/srv/data")],
        cdroms: vec![String::new()],
        nics: vec![Nic::new("lan", "br0")],
        boot_order: ids(boot_order),
        ..VmSpec::default()
    }
}

fn with_uuid(uuid: Uuid) -> Smbios {
    Smbios { uuid: Some(uuid), ..Smbios::default() }
}

fn set_smbios(smbios: Smbios) -> VmSpecChange {
    VmSpecChange { fields: VmFields { smbios: Some(smbios), ..VmFields::default() }, ..VmSpecChange::default() }
}

fn set_order(order: &[&str]) -> VmSpecChange {
    VmSpecChange { fields: VmFields { boot_order: Some(ids(order)), ..VmFields::default() }, ..VmSpecChange::default() }
}

fn define(name: &str, spec: VmSpec) -> Command {
    Cluster::definition(name, spec, RunStrategy::Manual)
}

fn spec_of(cluster: &Cluster, name: &str) -> VmSpec {
    VmSpec::clone(&cluster.fold.state.vm_by_name(name).expect("defined").1.spec)
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Rejection>, expected: &str) {
    let error = result.expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn values_are_accepted_up_to_their_limits() {
    let mut cluster = Cluster::of(1);
    let smbios = |smbios| VmSpec { smbios, ..bios(&[]) };
    let sku = |sku: &str| smbios(Smbios { sku: sku.to_owned(), ..Smbios::default() });
    let serial = |serial: &str| VmSpec {
        disks: vec![Disk { serial: Some(serial.to_owned()), ..Disk::raw("root", "/srv/root") }],
        ..bios(&[])
    };
    let direct = VmSpec { machine: MachineType::QDirect1, kernel: "/k".to_owned(), ..bios(&["root"]) };
    for (spec, expected) in [
        (bios(&["CD2"]), "no device \"CD2\"; its devices are: root, data, CD1, lan"),
        (bios(&["root", "lan", "root"]), "root is listed twice"),
        (direct, "direct kernel boot has none"),
        (smbios(with_uuid(Uuid::nil())), "no UUID"),
        (smbios(with_uuid(Uuid::max())), "no UUID"),
        (sku(&"x".repeat(256)), "at most 255"),
        (sku("a\0b"), "control characters"),
        (serial(""), "1 to 36 printable ASCII"),
        (serial(&"x".repeat(37)), "1 to 36 printable ASCII"),
        (serial("é"), "1 to 36 printable ASCII"),
    ] {
        assert_rejected(cluster.root(define("bad", spec)), expected);
    }
    for (name, spec) in
        [("a", bios(&["lan", "CD1", "data"])), ("b", sku(&"x".repeat(255))), ("c", serial(&"x".repeat(36)))]
    {
        cluster.root(define(name, spec.clone())).unwrap();
        assert_eq!(spec_of(&cluster, name), spec);
    }
}

#[test]
fn a_removed_device_leaves_the_boot_order() {
    let all = ["lan", "data", "CD1", "root"];
    let none = VmSpecChange::default;
    let unplug = || VmSpecChange { unplug: ids(&["data"]), ..none() };
    let replacement = Devices { disks: vec![Disk::raw("data", "/srv/new")], nics: Vec::new() };
    let no_drives = PlatformChange { cdroms: Some(Vec::new()), ..Default::default() };
    for (edit, expected) in [
        (unplug(), &["lan", "CD1", "root"][..]),
        (VmSpecChange { plug: replacement, ..unplug() }, &all),
        (VmSpecChange { nics: Some(Vec::new()), disks: Some(Vec::new()), ..none() }, &["CD1"]),
        (VmSpecChange { machine: MachineChange::from_platform(no_drives), ..none() }, &["lan", "data", "root"]),
        (VmSpecChange { machine: Some(MachineChange::QDirect1), kernel: Some("/k".to_owned()), ..none() }, &[]),
    ] {
        let mut cluster = Cluster::of(1);
        cluster.root(define("web", bios(&all))).unwrap();
        let vm = cluster.vm("web");
        let contradiction = VmSpecChange { unplug: ids(&["data"]), ..set_order(&["data"]) };
        assert_rejected(cluster.root(change(vm, contradiction)), "no device \"data\"");
        cluster.root(change(vm, edit)).unwrap();
        assert_eq!(spec_of(&cluster, "web").boot_order, expected);
    }
}

#[test]
fn a_hot_unplugged_disk_leaves_the_boot_order_of_the_running_guest() {
    let mut cluster = Cluster::of(1);
    cluster.root(define("web", bios(&["data", "root"]))).unwrap();
    cluster.start("web").unwrap();
    let (vm, permit) = (cluster.vm("web"), cluster.permit("web"));
    cluster.root(change(vm, VmSpecChange { unplug: ids(&["data"]), ..VmSpecChange::default() })).unwrap();
    let (report, device, device_report) = (cluster.report(permit.host), "data".to_owned(), DeviceReport::Unplugged);
    let unplugged = Command::ReportVmDevice { report, vm, epoch: permit.epoch, device, device_report };
    cluster.submit(Actor::Host(permit.host), permit.host, unplugged).unwrap();
    let known = cluster.fold.state.vms.get(&vm).unwrap();
    assert_eq!(known.granted_spec.as_ref().unwrap().boot_order, ["root"]);
    assert!(!known.has_spec_drift());
}

#[test]
fn two_guests_never_get_one_uuid() {
    let mut cluster = Cluster::of(1);
    let spec = |uuid| VmSpec { smbios: with_uuid(uuid), ..Cluster::spec(1, 64) };
    cluster.root(define("old", spec(UUID))).unwrap();
    cluster.root(define("plain", Cluster::spec(1, 64))).unwrap();
    let (old, plain) = (cluster.vm("old"), cluster.vm("plain"));
    assert_rejected(cluster.root(define("new", spec(UUID))), "in use by VM old");
    assert_rejected(cluster.root(define("new", spec(plain.0))), "in use by VM plain");

    cluster.start("old").unwrap();
    cluster.root(change(old, set_smbios(Smbios::default()))).unwrap();
    assert_rejected(cluster.root(change(plain, set_smbios(with_uuid(UUID)))), "in use by VM old");
    cluster.exit("old", ExitReason::GuestPoweredOff);
    cluster.root(change(plain, set_smbios(with_uuid(UUID)))).unwrap();

    cluster.root(change(old, set_smbios(with_uuid(plain.0)))).unwrap();
    assert_rejected(cluster.root(change(plain, set_smbios(Smbios::default()))), "in use by VM old");
}

#[test]
fn a_vm_on_an_imported_domain_loses_a_uuid_that_is_in_use() {
    let mut cluster = Cluster::of(1);
    let spec = |uuid| VmSpec { smbios: with_uuid(uuid), ..Cluster::spec(1, 64) };
    cluster.root(define("old", spec(UUID))).unwrap();
    let (domain, location) = (DomainId(Uuid::from_u128(1)), DomainPlace::Shared { path: "/srv/nas".to_owned() });
    let add = StorageCommand::DomainAdd { domain, name: "nas".to_owned(), location, secret: None, generation: 1 };
    cluster.root(add.into()).unwrap();
    let unused = Uuid::from_u128(9);
    let items = [(5, "twin", UUID), (6, "other", unused)].map(|(id, name, uuid)| DomainRecord::Vm {
        id: VmId(Uuid::from_u128(id)),
        name: name.to_owned(),
        spec: spec(uuid).into(),
    });
    cluster.root(StorageCommand::DomainImportRecords { domain, items: items.to_vec() }.into()).unwrap();
    assert_eq!(["twin", "other"].map(|name| spec_of(&cluster, name).smbios.uuid), [None, Some(unused)]);
}

/// `copy` came from an OVA file of the VM, so it has the UUID and the MAC address that the VM's ID gives by default.
#[test]
fn a_vm_on_an_imported_domain_gets_new_identifiers_if_its_defaults_are_in_use() {
    let (id, nic) = (VmId(UUID), Nic::new("lan", "br0"));
    let mac = nic.effective_mac(id);
    for (uuid, nics) in [(None, vec![]), (Some(UUID), vec![]), (None, vec![nic.clone()])] {
        let mut cluster = Cluster::of(1);
        let copied_nics = vec![Nic { mac: Some(mac), ..nic.clone() }];
        cluster.root(define("copy", VmSpec { smbios: with_uuid(UUID), nics: copied_nics, ..bios(&[]) })).unwrap();
        let (domain, location) = (DomainId(Uuid::from_u128(1)), DomainPlace::Shared { path: "/srv/nas".to_owned() });
        let add = StorageCommand::DomainAdd { domain, name: "nas".to_owned(), location, secret: None, generation: 1 };
        cluster.root(add.into()).unwrap();
        let spec = VmSpec { smbios: Smbios { uuid, ..Smbios::default() }, nics, ..Cluster::spec(1, 64) };
        let items = vec![DomainRecord::Vm { id, name: "original".to_owned(), spec: spec.into() }];
        cluster.root(StorageCommand::DomainImportRecords { domain, items }.into()).unwrap();
        let imported = spec_of(&cluster, "original");
        assert_ne!(imported.smbios.effective_uuid(id), UUID);
        assert!(imported.nics.iter().all(|nic| nic.effective_mac(id) != mac));
    }
}

/// Turns `web` into an imported BIOS VM that boots a shareable disk first.
fn imported_site() -> (Site, VmId, Smbios) {
    let mut site = Site::new();
    let web = site.cluster.vm("web");
    let smbios = Smbios { serial: "S-42".to_owned(), product: "RHEL".to_owned(), ..with_uuid(UUID) };
    let root = Disk { serial: Some(UUID.to_string()), ..spec_of(&site.cluster, "web").disks.remove(0) };
    let imported = VmSpecChange {
        machine: Some(MachineChange::QBios1),
        kernel: Some(String::new()),
        cmdline: Some(String::new()),
        disks: Some(vec![root, Disk { shareable: true, ..Disk::raw("shared", "/dev/lun") }]),
        fields: VmFields {
            smbios: Some(smbios.clone()),
            boot_order: Some(ids(&["shared", "root"])),
            ..VmFields::default()
        },
        ..VmSpecChange::default()
    };
    site.set_up(change(web, imported));
    (site, web, smbios)
}

#[test]
fn clones_and_templates_lose_only_the_uuid_and_the_system_serial() {
    let (mut site, web, _) = imported_site();
    let (name, from) = ("rhel".to_owned(), CloneSource::Vm(web));
    site.set_up(StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false }.into());
    let template = CloneSource::Template(site.state().versions_of("rhel")[0].0);
    for (name, from) in [("copy", from), ("thin", template)] {
        site.set_up(clone_vm(name, from, VmSpecChange::default()));
        let clone = spec_of(&site.cluster, name);
        assert_eq!(clone.smbios, Smbios { product: "RHEL".to_owned(), ..Smbios::default() });
        assert_eq!((clone.boot_order, &clone.disks[0].serial), (ids(&["root"]), &Some(UUID.to_string())));
    }
    assert_rejected(site.root(clone_vm("twin", from, set_smbios(with_uuid(UUID)))), "in use by VM web");
}

#[test]
fn a_restore_brings_the_uuid_back_unless_another_vm_has_it() {
    let (mut site, web, smbios) = imported_site();
    let db = site.cluster.vm("db");
    site.set_up(snapshot(web, "imported"));
    site.set_up(change(web, set_smbios(Smbios::default())));
    site.set_up(change(db, set_smbios(with_uuid(UUID))));
    let restore = restore(&site, "web", "imported");
    assert_rejected(site.root(restore.clone()), "in use by VM db");
    site.set_up(change(db, set_smbios(Smbios::default())));
    site.set_up(restore);
    assert_eq!(spec_of(&site.cluster, "web").smbios, smbios);
}

#[test]
fn a_vm_admin_changes_the_boot_order_but_not_the_smbios_data() {
    let (mut site, web, _) = imported_site();
    site.set_up(snapshot(web, "imported"));
    let ann = site.user("ann", UserRole::Admin, Scope::Vm(web));
    site.submit(&ann, change(web, set_order(&["root"]))).unwrap();
    let restore = restore(&site, "web", "imported");
    site.submit(&ann, restore.clone()).unwrap();
    assert_eq!(spec_of(&site.cluster, "web").boot_order, ["shared", "root"]);
    assert_rejected(site.submit(&ann, change(web, set_smbios(Smbios::default()))), "admin on the cluster");
    site.set_up(change(web, set_smbios(Smbios::default())));
    assert_rejected(site.submit(&ann, restore), "admin on the cluster");
}

#[test]
fn a_vm_admin_sets_a_valid_unattend_file_on_a_vm_with_firmware() {
    let (mut site, web, _) = imported_site();
    let set = |text: &str| VmSpecChange {
        fields: VmFields { unattend: Some(text.to_owned()), ..VmFields::default() },
        ..VmSpecChange::default()
    };
    let (ann, db) = (site.user("ann", UserRole::Admin, Scope::Vm(web)), site.cluster.vm("db"));
    assert_rejected(site.root(change(db, set("<unattend/>"))), "Windows requires");
    assert_rejected(site.submit(&ann, change(web, set("<unattend>"))), "not well-formed");
    for (text, stored) in [("\u{feff}<unattend/>", "<unattend/>"), ("", "")] {
        site.submit(&ann, change(web, set(text))).unwrap();
        assert_eq!(spec_of(&site.cluster, "web").unattend, stored);
    }
}
