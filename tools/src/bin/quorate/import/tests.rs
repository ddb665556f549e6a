//! Import tests. The sample definitions follow each product's documentation.

use super::*;

const DOMAIN: &str = r#"<?xml version='1.0' encoding='UTF-8'?>
<domain type='kvm' id='3'>
  <name>web 1</name>
  <uuid>4dea22b3-1d52-d8f3-2516-782e98ab3fa0</uuid>
  <memory unit='KiB'>2097152</memory>
  <currentMemory unit='KiB'>2097152</currentMemory>
  <vcpu placement='static'>4</vcpu>
  <os><type arch='x86_64' machine='pc-i440fx-7.2'>hvm</type><boot dev='hd'/></os>
  <cpu mode='host-model'><topology sockets='1' dies='1' cores='2' threads='2'/></cpu>
  <clock offset='utc'/>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='block' device='disk'>
      <driver name='qemu' type='raw' cache='none'/>
      <source dev='/dev/vg0/data'/><target dev='vdb' bus='virtio'/>
    </disk>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='/var/lib/libvirt/images/web1.qcow2'/><target dev='vda' bus='virtio'/><boot order='1'/>
    </disk>
    <disk type='network' device='disk'>
      <driver name='qemu' type='raw'/><source protocol='rbd' name='pool/image'/><target dev='vdc' bus='virtio'/><readonly/>
    </disk>
    <disk type='file' device='cdrom'><source file='/iso/debian.iso'/><target dev='sda' bus='sata'/><readonly/></disk>
    <interface type='bridge'>
      <mac address='52:54:00:6b:3c:58'/><source bridge='virbr0'/><model type='virtio'/>
      <address type='pci' domain='0x0000' bus='0x00' slot='0x03' function='0x0'/>
    </interface>
    <interface type='network'>
      <mac address='52:54:00:6b:3c:59'/><source network='default'/>
      <address type='pci' domain='0x0000' bus='0x01' slot='0x00' function='0x0'/>
    </interface>
    <graphics type='vnc' port='-1'/>
    <video><model type='qxl'/></video>
    <hostdev mode='subsystem' type='usb'/>
  </devices>
</domain>
"#;

const PROXMOX: &str = "#A web server%3A\r\nagent: 1\r\nbios: seabios\r\nboot: order=scsi1;ide2;net0\r\ncores: 2\r\nide2: none,media=cdrom\r\n\
memory: 2049\r\nmeta: creation-qemu=9.0.2,ctime=1724000000\r\nname: web1\r\nnet0: virtio=BC:24:11:2A:3B:4C,bridge=vmbr0,firewall=1,tag=100\r\n\
net1: e1000=BC:24:11:2A:3B:4D,bridge=vmbr1\r\nonboot: 1\r\nscsi0: local-lvm:vm-101-disk-1,size=8G\r\n\
scsi1: local-lvm:vm-101-disk-0,iothread=1,size=32G\r\nscsihw: virtio-scsi-single\r\nsockets: 2\r\nhostpci0: 0000:01:00,pcie=1\r\n\
smbios1: uuid=6a6f…\r\n\r\n[before-update]\r\nmemory: 1024\r\nname: old\r\n";

const OVF: &str = r#"<?xml version="1.0"?>
<Envelope ovf:version="1.0" xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData"
  xmlns:vmw="http://www.vmware.com/schema/ovf">
  <References><File ovf:href="app-disk001.vmdk" ovf:id="file1"/></References>
  <DiskSection><Info/><Disk ovf:capacity="16" ovf:diskId="vmdisk1" ovf:fileRef="file1" ovf:format="http://www.vmware.com/interfaces/specifications/vmdk.html"/></DiskSection>
  <VirtualSystem ovf:id="app"><Name>app</Name>
    <VirtualHardwareSection>
      <Item><rasd:ElementName>2 virtual CPU(s)</rasd:ElementName><rasd:ResourceType>3</rasd:ResourceType><rasd:VirtualQuantity>2</rasd:VirtualQuantity></Item>
      <Item><rasd:AllocationUnits>byte * 2^20</rasd:AllocationUnits><rasd:ResourceType>4</rasd:ResourceType><rasd:VirtualQuantity>4096</rasd:VirtualQuantity></Item>
      <Item><rasd:ElementName>SCSI</rasd:ElementName><rasd:ResourceType>6</rasd:ResourceType></Item>
      <Item><rasd:ElementName>Hard disk 1</rasd:ElementName><rasd:HostResource>ovf:/disk/vmdisk1</rasd:HostResource><rasd:ResourceType>17</rasd:ResourceType></Item>
      <Item><rasd:Connection>VM Network</rasd:Connection><rasd:ElementName>Ethernet 1</rasd:ElementName><rasd:ResourceType>10</rasd:ResourceType></Item>
      <Item><rasd:ElementName>CD/DVD drive 1</rasd:ElementName><rasd:ResourceType>15</rasd:ResourceType></Item>
      <vmw:Config vmw:key="firmware" vmw:value="bios"/>
    </VirtualHardwareSection>
  </VirtualSystem>
</Envelope>
"#;

fn import(text: &str, path: &str, options: &ImportOptions) -> Imported {
    read(text, path).and_then(|found| found.into_vm(options)).expect("a machine")
}

#[test]
fn libvirt_domain_keeps_its_disks_nics_and_vcpus() {
    let bridges = BTreeMap::from([("default".to_owned(), "br0".to_owned())]);
    let vm = import(DOMAIN, "web1.xml", &ImportOptions { bridges, ..ImportOptions::default() });
    let VmCreate { name, spec, .. } = vm.definition;
    assert_eq!((name.as_str(), spec.vcpus, spec.memory_mib), ("web-1", Some(4), Some(2048)));
    let disks: Vec<_> = spec
        .disks
        .iter()
        .flatten()
        .map(|disk| (disk.id.as_str(), disk.path.as_str(), disk.format, disk.read_only))
        .collect();
    let copied = "/var/lib/quorate/images/web-1-vdc.qcow2";
    assert_eq!(
        disks,
        [
            ("vda", "/var/lib/libvirt/images/web1.qcow2", DiskFormat::Qcow2, false),
            ("vdb", "/dev/vg0/data", DiskFormat::Raw, false),
            ("vdc", copied, DiskFormat::Qcow2, true),
        ]
    );
    assert_eq!(vm.copy, [format!("qemu-img convert -p -O qcow2 rbd:pool/image {copied}")]);
    let nics: Vec<_> = spec
        .nics
        .iter()
        .flatten()
        .map(|nic| (nic.bridge.as_str(), nic.mac.expect("the MAC address is kept").to_string(), nic.slot))
        .collect();
    assert_eq!(
        nics,
        [("virbr0", "52:54:00:6b:3c:58".to_owned(), Some(3)), ("br0", "52:54:00:6b:3c:59".to_owned(), None)]
    );
    assert_eq!(spec.cpu.and_then(|cpu| cpu.topology), Some(Topology { sockets: 1, cores: 2, threads: 2 }));
    for note in ["\"web 1\"", "the image /iso/debian.iso", "enp1s0", "<hostdev> (usb)"] {
        assert!(vm.not_taken.iter().any(|it| it.contains(note)), "{note}: {:?}", vm.not_taken);
    }
    assert_eq!(vm.not_taken.len(), 4, "{:?}", vm.not_taken);
    assert_eq!(spec.cdroms, Some(vec![String::new()]));
}

#[test]
fn proxmox_definition_with_crlf_is_imported() {
    let vm = import(
        PROXMOX,
        "/etc/pve/qemu-server/101.conf",
        &ImportOptions { images: Some("/srv/vm/".to_owned()), ..ImportOptions::default() },
    );
    let VmCreate { name, spec, run_strategy, .. } = vm.definition;
    assert_eq!(
        (name.as_str(), spec.vcpus, spec.memory_mib, run_strategy),
        ("web1", Some(4), Some(2050), RunStrategy::Manual)
    );
    let disks: Vec<_> = spec.disks.iter().flatten().map(|disk| disk.path.as_str()).collect();
    assert_eq!(disks, ["/srv/vm/web1-scsi1.qcow2", "/srv/vm/web1-scsi0.qcow2"], "the boot disk is first");
    assert_eq!(
        vm.copy[0],
        "qemu-img convert -p -O qcow2 \"$(pvesm path local-lvm:vm-101-disk-0)\" /srv/vm/web1-scsi1.qcow2"
    );
    let nics: Vec<_> =
        spec.nics.iter().flatten().map(|nic| (nic.bridge.as_str(), nic.slot, nic.mac.is_some())).collect();
    assert_eq!(nics, [("vmbr0", Some(18), true), ("vmbr1", Some(19), true)], "ens18 stays ens18");
    assert_eq!(
        vm.not_taken,
        ["hostpci0: 0000:01:00,pcie=1", "net0: VLAN tag 100; use a dedicated bridge on that VLAN"]
    );
}

#[test]
fn no_import_starts_its_guest_and_autostart_becomes_a_command() {
    let options = ImportOptions { name: Some("new".to_owned()), ..ImportOptions::default() };
    for (text, path, had_autostart) in
        [(PROXMOX, "101.conf", true), (DOMAIN, "web.xml", false), (OVF, "app.ovf", false)]
    {
        let Imported { definition, start, .. } = import(text, path, &options);
        assert_eq!((definition.run_strategy, definition.spec.highly_available), (RunStrategy::Manual, None), "{path}");
        assert!(start.contains("Shut the old machine down first"), "{start}");
        let commands: Vec<&str> = start.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        let all = ["quorate vm start new", "quorate vm set new --run-strategy always"];
        assert_eq!(commands, all[..1 + usize::from(had_autostart)], "{path}");
    }
}

#[test]
fn an_envelope_names_the_files_of_its_disks() {
    let vm = import(OVF, "exports/app.ovf", &ImportOptions::default());
    assert_eq!((vm.definition.spec.vcpus, vm.definition.spec.memory_mib), (Some(2), Some(4096)));
    assert_eq!(
        vm.copy,
        ["qemu-img convert -p -O qcow2 exports/app-disk001.vmdk /var/lib/quorate/images/app-disk1.qcow2"]
    );
    assert_eq!(vm.definition.spec.nics.expect("one")[0].bridge, "VM Network", "needs a --bridge mapping");
    assert_eq!(
        (vm.definition.spec.cdroms, vm.not_taken),
        (Some(vec![String::new()]), vec![super::NO_CONTROLLER.to_owned()])
    );
}

#[test]
fn a_disk_on_virtio_scsi_stays_there_and_any_other_is_on_virtio() {
    let buses = |text: &str| -> Vec<DiskBus> {
        let vm = import(text, "x", &ImportOptions::default());
        vm.definition.spec.disks.iter().flatten().map(|disk| disk.bus).collect()
    };
    use DiskBus::{Scsi, Virtio};

    let on_controller = |model: &str| {
        let controllers = format!(
            "<controller type='scsi' index='0' model='lsilogic'/><controller type='scsi' index='1' model='{model}'/>"
        );
        let second = "<target dev='sda' bus='scsi'/><address type='drive' controller='1' target='0' unit='0'/>";
        let domain = DOMAIN.replace("<emulator>", &format!("{controllers}<emulator>"));
        domain
            .replace("<target dev='vda' bus='virtio'/>", second)
            .replace("dev='vdb' bus='virtio'", "dev='sdb' bus='scsi'")
    };
    assert_eq!(buses(DOMAIN), [Virtio; 3]);
    assert_eq!(buses(&on_controller("virtio-scsi")), [Scsi, Virtio, Virtio]);
    assert_eq!(buses(&on_controller("lsisas1068")), [Virtio; 3]);

    assert_eq!(buses(PROXMOX), [Scsi; 2]);
    assert_eq!(buses(&PROXMOX.replace("virtio-scsi-single", "pvscsi")), [Virtio; 2]);
    assert_eq!(buses(&PROXMOX.replace("scsi0:", "virtio0:")), [Scsi, Virtio]);

    assert_eq!(buses(OVF), [Virtio]);
    let interface = |name: &str| OVF.replace("<Disk ", &format!("<Disk ovf:disk-interface=\"{name}\" "));
    assert_eq!((buses(&interface("VirtIO_SCSI")), buses(&interface("VirtIO"))), (vec![Scsi], vec![Virtio]));
    let controller = "<rasd:InstanceID>3</rasd:InstanceID><rasd:ResourceSubType>VirtioSCSI</rasd:ResourceSubType>";
    let below = OVF
        .replace("<rasd:ElementName>SCSI<", &format!("{controller}<rasd:ElementName>SCSI<"))
        .replace("<rasd:ResourceType>17<", "<rasd:Parent>3</rasd:Parent><rasd:ResourceType>17<");
    assert_eq!(buses(&below), [Scsi]);
}

#[test]
fn i440fx_vm_keeps_transitional_virtio() {
    let ids = |text: &str| {
        let vm = import(text, "x", &ImportOptions::default());
        (vm.definition.spec.virtio_transitional, vm.not_taken.iter().any(|note| note.contains("the legacy IDs")))
    };
    let disks: String = (2..8).map(|n| format!("scsi{n}: a:{n},size=1G\r\n")).collect();
    let many = PROXMOX.replace("sockets: 2", &format!("{disks}sockets: 2"));
    let ovirt = |kind: &str| OVF.replace("<VirtualSystem", &format!("<BiosType>{kind}</BiosType><VirtualSystem"));
    for (text, found) in [
        (DOMAIN.to_owned(), (Some(true), false)),
        (DOMAIN.replace("pc-i440fx-7.2", "pc-q35-7.2"), (None, false)),
        (PROXMOX.to_owned(), (Some(true), false)),
        (PROXMOX.replace("bios: seabios", "machine: pc-q35-8.1"), (None, false)),
        (PROXMOX.replace("bios: seabios", "bios: ovmf"), (None, false)),
        (many, (None, true)),
        (ovirt("0"), (Some(true), false)),
        (ovirt("1"), (None, false)),
    ] {
        assert_eq!(ids(&text), found, "{text}");
    }
}

#[test]
fn ovirt_numbers_its_firmware_from_zero() {
    use MachineType::{QBios1, QUefi1};
    for (number, machine, secure_boot) in
        [(0, QBios1, None), (1, QBios1, None), (2, QUefi1, None), (3, QUefi1, Some(true))]
    {
        let text = OVF.replace("<VirtualSystem", &format!("<BiosType>{number}</BiosType><VirtualSystem"));
        let spec = import(&text, "x", &ImportOptions::default()).definition.spec;
        assert_eq!((spec.machine, spec.secure_boot), (Some(machine), secure_boot), "{number}");
    }
}

#[test]
fn uefi_variables_are_imported() {
    let efidisk = "bios: ovmf\r\nefidisk0: local-lvm:vm-101-disk-2,efitype=4m,pre-enrolled-keys=1,size=4M";
    let uefi = PROXMOX.replace("bios: seabios", efidisk);
    let vm = import(&uefi, "", &ImportOptions::default());
    let VmSpecBody { machine, uefi_variables, disks, .. } = vm.definition.spec;
    let path = &format!("{}.efivars", disks.expect("some")[0].path);
    assert_eq!((machine, uefi_variables.as_ref()), (Some(MachineType::QUefi1), Some(path)));
    let copy = format!("qemu-img convert -O raw \"$(pvesm path local-lvm:vm-101-disk-2)\" {path}");
    assert_eq!((vm.copy.last(), vm.definition.spec.secure_boot), (Some(&copy), Some(true)));
    let without = import(&uefi.replace("pre-enrolled-keys=1,", ""), "", &ImportOptions::default());
    assert_eq!(without.definition.spec.secure_boot, None);

    let bios = import(&uefi, "", &ImportOptions { by_bios: true, ..ImportOptions::default() });
    assert_eq!((bios.definition.spec.machine, bios.definition.spec.uefi_variables), (Some(MachineType::QBios1), None));
    let older = import(&uefi.replace("efitype=4m,", ""), "", &ImportOptions::default());
    assert!(older.not_taken.iter().any(|note| note.contains("BOOTX64.EFI")), "{:?}", older.not_taken);

    let nvram = "<os><loader type='pflash' secure='yes'>/x.fd</loader><nvram template='/t.fd'>/var/lib/libvirt/qemu/nvram/a b.fd</nvram>";
    let vm = import(&DOMAIN.replace("<os>", nvram), "", &ImportOptions::default());
    assert!(vm.copy.iter().any(|line| line.contains("'/var/lib/libvirt/qemu/nvram/a b.fd'")), "{:?}", vm.copy);
    assert_eq!(vm.definition.spec.secure_boot, Some(true));
    let chosen = "<os firmware='efi'><firmware><feature enabled='yes' name='secure-boot'/></firmware>";
    let vm = import(&DOMAIN.replace("<os>", chosen), "", &ImportOptions::default());
    assert_eq!(vm.definition.spec.secure_boot, Some(true));
}

#[test]
fn tpm_is_replaced_with_a_warning_about_its_keys() {
    let tpm_and_note = |text: &str| {
        let vm = import(text, "", &ImportOptions::default());
        let note = vm.not_taken.iter().find(|note| note.to_lowercase().contains("tpm")).cloned();
        (vm.definition.spec.tpm, note.unwrap_or_default())
    };
    let proxmox = |bios: &str, version: &str| {
        let tpm = format!("bios: {bios}\r\ntpmstate0: local-lvm:vm-101-disk-3,size=4M,version={version}");
        tpm_and_note(&PROXMOX.replace("bios: seabios", &tpm))
    };
    let tpm = "<tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm><emulator>";
    let libvirt = DOMAIN.replace("<os>", "<os firmware='efi'>").replace("<emulator>", tpm);
    for (tpm, note) in [proxmox("ovmf", "v2.0"), tpm_and_note(&libvirt)] {
        assert!(tpm == Some(true) && note.contains("recovery key"), "{note}");
    }
    assert_eq!(proxmox("seabios", "v2.0"), (None, "its TPM, which requires UEFI".to_owned()));
    assert!(proxmox("ovmf", "v1.2").1.starts_with("tpmstate0: "), "TPM 1.2 is not supported");
    assert!(tpm_and_note(&libvirt.replace("2.0", "1.2")).1.contains("<tpm>"));
}

#[test]
fn windows_keeps_its_clock_offset() {
    let read = |text: &str| {
        let vm = import(text, "", &ImportOptions { local_time_minutes: 120, ..ImportOptions::default() });
        let VmSpecBody { os, clock_offset_minutes, .. } = vm.definition.spec;
        let is_reported = vm.not_taken.iter().any(|note| note.contains("UTC+02:00") && note.contains("--clock-offset"));
        (os == Some(OsKind::Windows), clock_offset_minutes, is_reported)
    };
    let proxmox = |settings: &str| read(&PROXMOX.replace("cores: 2", &format!("cores: 2\r\n{settings}")));
    assert_eq!(proxmox("ostype: l26"), (false, None, false));
    assert_eq!(proxmox("ostype: win11"), (true, Some(120), true));
    assert_eq!(proxmox("ostype: win11\r\nlocaltime: 0"), (true, None, false));
    assert_eq!(proxmox("ostype: l26\r\nlocaltime: 1"), (false, Some(120), true));

    let libvirt = |clock: &str| read(&DOMAIN.replace("<clock offset='utc'/>", clock));
    assert_eq!(libvirt("<clock offset='localtime'/>"), (false, Some(120), true));
    let hyperv = "<features><acpi/><hyperv mode='custom'><relaxed state='on'/></hyperv></features>";
    assert_eq!(
        libvirt(&format!("{hyperv}<clock offset='variable' adjustment='-12599' basis='utc'/>")),
        (true, Some(-210), false)
    );
    let noted = "<metadata><l:libosinfo xmlns:l='http://libosinfo.org/xmlns/libvirt/domain/1.0'>\
                 <l:os id='http://microsoft.com/win/2k22'/></l:libosinfo></metadata>";
    assert_eq!(
        libvirt(&format!("{noted}<clock offset='variable' adjustment='0' basis='localtime'/>")),
        (true, Some(120), true)
    );
    let system = "<OperatingSystemSection vmw:osType='windows2019srv_64Guest'/><VirtualHardwareSection>";
    assert_eq!(read(&OVF.replace("<VirtualHardwareSection>", system)), (true, Some(120), true));
    let zone = import(
        &DOMAIN.replace("offset='utc'", "offset='timezone' timezone='Asia/Tokyo'"),
        "",
        &ImportOptions::default(),
    );
    assert!(zone.not_taken.iter().any(|note| note.contains("Asia/Tokyo")), "{:?}", zone.not_taken);
}

#[test]
fn invalid_definitions_report_the_cause() {
    for (text, note) in [
        ("<domain><name>a</name></domain>", "no <vcpu>"),
        ("<domain><name>a</name>", "damaged"),
        ("<network/>", "neither a <domain>"),
        ("hello", "not a Proxmox VE setting"),
        ("memory: much", "not a number"),
        (&OVF.replace("<rasd:VirtualQuantity>2<", "<rasd:VirtualQuantity>many<"), "number of vCPUs"),
    ] {
        let why = read(text, "x").expect_err(note);
        assert!(why.contains(note), "{why}");
    }
}
