//! The guarantee of the crate: no setting is dropped silently. `tools/tests/cli/import` has the tests of single
//! settings.

use super::*;

const LIBVIRT: &str = "<domain type='kvm'><name>a</name><memory unit='MiB'>64</memory><vcpu>1</vcpu>
    <os><type arch='x86_64'>hvm</type></os><pm><suspend-to-mem enabled='no'/></pm><devices>
    <disk><driver type='raw'/><source file='/a'/><target dev='vda' bus='virtio'/></disk>
    <interface type='bridge'><source bridge='br0'/><model type='virtio'/></interface></devices></domain>";
const OVF: &str = "<Envelope><References><File id='f' href='a.vmdk'/></References>
    <DiskSection><Disk diskId='d' fileRef='f'/></DiskSection><VirtualSystem id='a'><VirtualHardwareSection>
    <Item><ResourceType>3</ResourceType><VirtualQuantity>1</VirtualQuantity></Item>
    <Item><ResourceType>4</ResourceType><VirtualQuantity>64</VirtualQuantity></Item>
    <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/d</HostResource></Item>
    <Item><ResourceType>10</ResourceType><Connection>br0</Connection></Item>
    <Config key='firmware' value='bios'/></VirtualHardwareSection></VirtualSystem></Envelope>";
const PROXMOX: &str =
    "memory: 64\ncpu: host\nvirtio0: a:b\nnet0: virtio=02:00:00:00:00:01,bridge=br0\nboot: order=virtio0\n";
const VMX: &str = "memSize = \"64\"\nscsi0:0.present = \"TRUE\"\nscsi0:0.fileName = \"a.vmdk\"\n";
const KUBEVIRT: &str = "{apiVersion: v1, kind: VirtualMachineInstance, metadata: {name: a}, spec: {domain: {
    memory: {guest: 64Mi}, firmware: {uuid: 11111111-2222-4333-8444-555555555555}, devices: {
    disks: [{name: d, disk: {bus: virtio}}], interfaces: [{name: n, bridge: {}}]}},
    networks: [{name: n, multus: {networkName: x}}], volumes: [{name: d, dataVolume: {name: v}}]}}";

fn notices(text: &str) -> Vec<String> {
    read(text, "a", &Selection::default()).unwrap_or_else(|why| panic!("{why}: {text}")).notices
}

/// Inserts `addition` at each offset in turn, and expects a notice about it.
fn assert_reported(text: &str, offsets: impl Iterator<Item = usize>, addition: &str) {
    assert_eq!(notices(text), [""; 0]);
    let mut count = 0;
    for offset in offsets {
        let changed = format!("{}{addition}{}", &text[..offset], &text[offset..]);
        assert!(notices(&changed).iter().any(|notice| notice.contains("novel")), "{changed}");
        count += 1;
    }
    assert!(count > 0);
}

#[test]
fn an_unknown_element_or_attribute_is_reported_wherever_it_is() {
    for text in [LIBVIRT, OVF] {
        assert_reported(text, text.match_indices("</").map(|(at, _)| at), "<novel/>");
        // The attributes of an envelope are its version, language and schema.
        let tags = text.match_indices('<').skip(1).filter(|(at, _)| !text[*at..].starts_with("</"));
        assert_reported(text, tags.map(|(at, _)| at + text[at..].find([' ', '>']).unwrap()), " novel='1'");
    }
}

#[test]
fn an_unknown_key_or_option_is_reported_wherever_it_is() {
    assert_reported(PROXMOX, [0].into_iter(), "novel: 1\n");
    assert_reported(PROXMOX, PROXMOX.match_indices('\n').skip(1).map(|(at, _)| at), ",novel=1");
    for line in ["novel = \"1\"\n", "scsi0:0.novel = \"1\"\n", "novel0.present = \"TRUE\"\n"] {
        assert_reported(VMX, [0].into_iter(), line);
    }
    assert_reported(KUBEVIRT, KUBEVIRT.match_indices('{').map(|(at, _)| at + 1), "novel: 1, ");
}

#[test]
fn an_unknown_or_overridden_value_is_reported() {
    for (text, expected) in [
        (LIBVIRT.replace("enabled='no'", "enabled='yes'"), "pm/suspend-to-mem/enabled: yes"),
        (LIBVIRT.replace("<driver", "<driver error_policy='retry'"), "disk vda driver/error_policy: retry"),
        (LIBVIRT.replace("<vcpu>", "<name>b</name><vcpu>"), "name: b"),
        (format!("memory: 32\n{PROXMOX}"), "overridden memory: current=32"),
    ] {
        assert_eq!(notices(&text), [expected]);
    }
}

#[test]
fn notices_hide_passwords() {
    let property = "<ProductSection><Property key='root' value='hunter2'/></ProductSection><VirtualHardwareSection>";
    for text in [
        format!("{PROXMOX}cipassword: hunter2\n"),
        format!("{VMX}guestinfo.userdata = \"hunter2\"\n"),
        OVF.replace("<VirtualHardwareSection>", property),
        KUBEVIRT.replace("dataVolume: {name: v}", "cloudInitNoCloud: {networkData: hunter2}"),
    ] {
        let found = notices(&text);
        assert!(found.len() == 1 && !found[0].contains("hunter2"), "{found:?}");
    }
}

#[test]
fn deep_nesting_is_rejected() {
    let text = format!("<domain>{}{}</domain>", "<a>".repeat(200), "</a>".repeat(200));
    assert!(matches!(read(&text, "a", &Selection::default()), Err(Error::Syntax { .. })));
}

fn source(text: &str) -> SourceVm {
    read(text, "a", &Selection::default()).unwrap_or_else(|why| panic!("{why}: {text}"))
}

#[test]
fn huge_lists_and_alias_expansions_are_rejected() {
    let list = |item: &str| vec![item; 500].join(",");
    for text in [
        LIBVIRT.replace("<devices>", &format!("<devices>{}", "<rng/>".repeat(5001))),
        OVF.replace(
            "<DiskSection>",
            &format!("{}<DiskSection>", format!("<DiskSection>{}</DiskSection>", "<Disk/>".repeat(2501)).repeat(2)),
        ),
        format!("apiVersion: v1\na: &a [{}]\nb: [{}]\n", list("x"), list("*a")),
    ] {
        assert!(matches!(read(&text, "a", &Selection::default()), Err(Error::Syntax { .. })), "{}", &text[..20]);
    }
}

#[test]
fn a_definition_whose_cost_grows_with_the_square_of_its_size_is_rejected() {
    let numbered = |count, text: &str| (0..count).map(|n: u32| text.replace('#', &n.to_string())).collect::<String>();
    let with = |xml: String| LIBVIRT.replace("<devices>", &format!("{xml}<devices>"));
    let (name, long) = ("n".repeat(300), "n".repeat(400));
    let deep = [numbered(100, &format!("<{name}>")), numbered(2000, "<a/>"), numbered(100, &format!("</{name}>"))];
    for (text, expected) in [
        (with(format!("<a{}/>", numbered(257, " a#='\">'"))), "256 attributes"),
        (with(numbered(65, "<a xmlns:a#='a'/>")), "64 namespace prefixes"),
        (with(deep.concat()), "full paths"),
        (with(format!("<{long}/>")), "name of a setting"),
        (OVF.replace("firmware", &long), "name of a setting"),
        (KUBEVIRT.replace("kind:", &format!("{long}: [1, 2], kind:")), "name of a setting"),
        (KUBEVIRT.replace("volumes: [", &format!("volumes: [{}", numbered(5000, "#,"))), "one list"),
        (numbered(5000, "a#: 1\n") + PROXMOX, "one list"),
        (numbered(5000, "a# = 1\n") + VMX, "one list"),
    ] {
        let error = read(&text, "a", &Selection::default()).map(drop).expect_err(expected);
        assert!(error.to_string().contains(expected), "{expected}: {error}");
    }
    // Text is not markup, and vCloud Director repeats its declarations.
    source(&with(format!("<a>{}</a>{}", numbered(300, " xmlns:a#='a'"), numbered(70, "<a# xmlns:a='a'/>"))));
}

#[test]
fn a_long_value_is_not_repeated_for_each_setting_or_device() {
    let found = notices(&LIBVIRT.replace("vda", &"n".repeat(4000)).replace("</disk>", "<a/><b/></disk>"));
    assert!(found.len() == 2 && found.iter().all(|notice| notice.len() < 200), "{found:?}");
    let shared_file = OVF.replace("a.vmdk", &"n".repeat(5000));
    assert!(matches!(read(&shared_file, "a", &Selection::default()), Err(Error::Missing(_))));
}

#[test]
fn the_definition_of_an_ovirt_snapshot_may_be_long() {
    let snapshot = format!("<Type>REGULAR</Type><VmConfiguration>{}</VmConfiguration>", "YWFh".repeat(2000));
    let end = format!("<VmType/><SnapshotsSection><Snapshot>{snapshot}</Snapshot></SnapshotsSection></VirtualSystem>");
    assert_eq!(source(&OVF.replace("</VirtualSystem>", &end)).ovirt.snapshots[0].definition, Some("a".repeat(6000)));
}

#[test]
fn a_disk_ignores_discard_requests_unless_the_source_passed_them_on() {
    use guest::Discard::{Ignore, Unmap};
    let enabled = [LIBVIRT.replace("<driver", "<driver discard='unmap'"), PROXMOX.replace("a:b", "a:b,discard=on")];
    let found = [LIBVIRT, PROXMOX, &enabled[0], &enabled[1]].map(|text| source(text).disks[0].discard);
    assert_eq!(found, [Ignore, Ignore, Unmap, Unmap]);
}

#[test]
fn the_default_machine_of_libvirt_is_i440fx() {
    assert!(source(LIBVIRT).virtio_transitional);
}

#[test]
fn a_proxmox_nic_behind_a_pci_bridge_is_reported() {
    for text in [format!("{PROXMOX}machine: q35\n"), PROXMOX.replace("net0", "net6")] {
        assert!(source(&text).nics[0].notices.iter().any(|notice| notice.contains("interface name")), "{text}");
    }
}

#[test]
fn a_usb_device_of_the_vmware_host_is_reported() {
    for key in ["usb.autoConnect.device0", "usb_xhci.autoConnect.device0"] {
        let converted = source(&format!("{VMX}{key} = \"path:1/2\"\n")).convert(&Options::default()).unwrap();
        assert!(converted.notices.iter().any(|it| it.contains("path:1/2")), "{key}");
    }
}

#[test]
fn a_vmx_drive_with_an_iso_image_and_no_type_is_a_cdrom() {
    let vm = source(&VMX.replace("a.vmdk", "a.ISO"));
    assert_eq!(
        (vm.disks.len(), vm.cdroms),
        (0, vec![SourceCdrom { medium: Some("a.ISO".to_owned()), boot_index: None }])
    );
}

#[test]
fn an_unattached_or_unlinked_nic_is_disconnected() {
    for text in [OVF.replace(">br0<", ">Null<"), OVF.replace("<Connection>", "<Linked/><Connection>")] {
        assert_eq!(source(&text).nics[0].restrictions, [Restriction::Disconnected], "{text}");
    }
}

#[test]
fn an_invalid_vm_name_does_not_reach_the_commands_in_notices() {
    let vm = source(&PROXMOX.replace("bridge=br0", "bridge=br0,tag=5").replace("cpu: host", "cpu: kvm64"));
    let notices = vm.convert(&Options { name: "a;reboot".to_owned(), ..Options::default() }).unwrap().notices;
    assert!(notices.len() == 2 && notices.iter().all(|it| it.contains(" NAME --")), "{notices:?}");
}

#[test]
fn a_libvirt_network_whose_definition_is_not_in_the_file_is_reported() {
    let vm = source(&LIBVIRT.replace("'bridge'><source bridge='br0'", "'network'><source network='lab'"));
    let found = vm.convert(&Options::default()).unwrap().notices;
    assert!(found.len() == 1 && found[0].contains("\"lab\" of NIC net0") && found[0].contains("VLAN"), "{found:?}");
}

#[test]
fn devices_keep_their_hardware_or_become_sata_and_e1000e() {
    use guest::{DiskBus::*, NicModel};

    let config = "memory: 64\ncpu: host\nscsihw: virtio-scsi-pci\nide0: a:a\nsata0: a:b\nscsi0: a:c\nvirtio0: a:d\n\
        net0: e1000e=02:00:00:00:00:01,bridge=br0\nnet1: vmxnet3=02:00:00:00:00:02,bridge=br0\n\
        net2: virtio=02:00:00:00:00:03,bridge=br0\n";
    let convert = |force_virtio| {
        let options = Options { force_virtio, keep_disk_order: true, ..Options::default() };
        let ConvertedVm { spec, notices, .. } =
            read(config, "a", &Selection::default()).unwrap().convert(&options).unwrap();
        let bus = |id| spec.disks.iter().find(|disk| disk.id == id).unwrap().bus;
        let models: Vec<_> = spec.nics.iter().map(|nic| nic.model).collect();
        let changes = notices.iter().filter(|it| it.starts_with("the controller") || it.starts_with("the model"));
        let mut changes: Vec<_> = changes.map(|it| it.split([':', ',']).nth(1).unwrap().trim().to_owned()).collect();
        changes.sort();
        (["ide0", "sata0", "scsi0", "virtio0"].map(bus), models, changes.join("; "))
    };
    let (buses, models, changes) = convert(false);
    assert_eq!(buses, [Sata, Sata, Scsi, Virtio]);
    assert_eq!(models, [NicModel::E1000e, NicModel::E1000e, NicModel::Virtio]);
    assert_eq!(changes, "ide becomes SATA; vmxnet3 becomes e1000e");

    let (buses, models, changes) = convert(true);
    assert_eq!((buses, models), ([Virtio, Virtio, Scsi, Virtio], vec![NicModel::Virtio; 3]));
    assert_eq!(
        changes,
        "e1000e becomes virtio; ide becomes virtio-blk; sata becomes virtio-blk; vmxnet3 becomes virtio"
    );
}

#[test]
fn limits_are_those_of_the_machine_type() {
    use guest::MachineType::{QBios3, QUefi3};

    let convert = |sockets, cores, secure_boot| {
        let mut vm = read(LIBVIRT, "a", &Selection::default()).unwrap();
        vm.disks = vec![vm.disks[0].clone(); 65];
        (vm.vcpus, vm.uefi, vm.secure_boot) = (sockets * cores, secure_boot, secure_boot);
        (vm.cpu.topology, vm.cpu.cap_percent) = (Some(guest::Topology { sockets, cores, threads: 1 }), Some(9000));
        let spec = vm.convert(&Options::default()).unwrap().spec;
        (spec.machine, spec.disks.len(), spec.vcpus, spec.cpu.topology.map(|it| it.sockets), spec.cpu.cap_percent)
    };
    assert_eq!(convert(4, 32, false), (QBios3, 64, 128, Some(4), Some(9000)));
    assert_eq!(convert(4, 32, true), (QUefi3, 64, 64, Some(2), Some(9000)));
    assert_eq!(convert(8, 32, false), (QBios3, 64, 254, None, Some(9000)));
    assert_eq!(convert(3, 65, false), (QBios3, 64, 195, None, Some(9000)));
}

#[test]
fn a_disk_that_sata_cannot_present_becomes_scsi() {
    for setting in ["<readonly/>", "<blockio logical_block_size='4096'/>"] {
        let text =
            LIBVIRT.replace("<target dev='vda' bus='virtio'/>", &format!("<target dev='sda' bus='sata'/>{setting}"));
        let ConvertedVm { spec, notices, .. } =
            read(&text, "a", &Selection::default()).unwrap().convert(&Options::default()).unwrap();
        assert_eq!(spec.disks[0].bus, guest::DiskBus::Scsi, "{setting}");
        assert!(notices.iter().any(|notice| notice.contains("becomes virtio-scsi")), "{notices:?}");
    }
}

#[test]
fn an_ovf_disk_without_a_host_resource_is_empty_and_has_the_size_of_its_item() {
    for (size, gib) in [
        ("<AllocationUnits>byte*1024*1024</AllocationUnits><VirtualQuantity>10240</VirtualQuantity>", 10),
        (
            "<AllocationUnits>byte*2^30</AllocationUnits><Reservation>100</Reservation><VirtualQuantity>1</VirtualQuantity>",
            100,
        ),
    ] {
        let vm = source(&OVF.replace("<HostResource>ovf:/disk/d</HostResource>", size));
        assert_eq!(vm.disks[0].image.location, Location::Empty { bytes: gib << 30 });
    }
}

#[test]
fn only_the_enabled_vcpus_of_a_libvirt_domain_count() {
    let states = "<vcpu>4</vcpu><vcpus><vcpu id='0' enabled='yes'/><vcpu id='1' enabled='no'/>
        <vcpu id='2' enabled='yes'/></vcpus>";
    assert_eq!(source(&LIBVIRT.replace("<vcpu>1</vcpu>", states)).vcpus, 2);
}

#[test]
fn the_legacy_boot_order_of_proxmox_has_only_the_disk_that_bootdisk_names() {
    let devices = "memory: 64\nide0: a:b\nide2: none,media=cdrom\nnet0: virtio=02:00:00:00:00:01,bridge=br0\n";
    for (setting, expected) in [
        ("bootdisk: ide0", [Some(1), Some(2), Some(3)]),
        ("bootdisk: ide2", [None, Some(1), Some(2)]),
        ("boot: ncd", [None, Some(2), Some(1)]),
    ] {
        let vm = source(&format!("{devices}{setting}\n"));
        assert_eq!([vm.disks[0].boot_index, vm.cdroms[0].boot_index, vm.nics[0].boot_index], expected, "{setting}");
        let is_reported = vm.notices.iter().any(|notice| notice.contains("bootdisk names no disk"));
        assert_eq!(is_reported, expected[0].is_none(), "{setting}");
    }
}

#[test]
fn an_ovf_delta_disk_is_reported_as_incomplete() {
    let delta = OVF
        .replace("</References>", "<File id='g' href='base.vmdk'/></References>")
        .replace("fileRef='f'/>", "fileRef='f' parentRef='b'/><Disk diskId='b' fileRef='g'/>");
    let notices = notices(&delta);
    assert_eq!(notices.len(), 1, "{notices:?}");
    assert!(notices[0].starts_with("the base image base.vmdk of disk disk1: a.vmdk holds only"), "{notices:?}");
}

#[test]
fn a_repeated_vmware_setting_is_reported_only_if_it_differs() {
    let with = |value| OVF.replace("<Config", &format!("<ExtraConfig key='firmware' value='{value}'/><Config"));
    assert_eq!(notices(&with("bios")), [""; 0]);
    assert_eq!(notices(&with("efi")), ["config:firmware: bios"]);
}

#[test]
fn a_nic_gets_the_only_network_with_its_vlan_name_or_bridge() {
    let network = |name: &str, uplink: &str, vlan| SiteNetwork {
        name: name.into(),
        uplink: Some(uplink.into()),
        filters_macs: name != "office",
        vlan,
    };
    let networks = vec![
        network("office", "vmbr0", None),
        network("dmz", "vmbr0", Some(20)),
        network("a30", "vmbr0", Some(30)),
        network("b30", "vmbr1", Some(30)),
        network("vm-prod", "bond0", Some(40)),
    ];
    let options = Options { networks, ..Options::default() };
    for (port, expected) in [
        ("bridge=vmbr0", Some(("office", false))),
        ("bridge=vmbr9,tag=20", Some(("dmz", false))),
        ("bridge=vmbr1,tag=30,link_down=1", Some(("b30", true))),
        ("bridge=VM_Prod", Some(("vm-prod", false))),
        ("bridge=vmbr1", Some(("", false))),
        ("bridge=vmbr9,tag=30", None),
        ("bridge=vmbr0,tag=21", None),
        ("bridge=vmbr0,tag=20,firewall=1", None),
        ("bridge=vmbr0,trunks=20;30", None),
    ] {
        let source = read(&PROXMOX.replace("bridge=br0", port), "a", &Selection::default()).unwrap();
        let nics = source.convert(&options).unwrap().spec.nics;
        assert_eq!(nics.first().map(|nic| (&*nic.network, nic.link_down)), expected, "{port}");
    }
    let convert = |text: String| read(&text, "a", &Selection::default()).unwrap().convert(&options).unwrap();
    let notices = convert(PROXMOX.replace("bridge=br0", "bridge=vmbr0,trunks=20;30")).notices.concat();
    assert!(notices.contains("profile set office trunk-20-30 --trunk 20,30 && "), "{notices}");
    for (bridge, filter, nics) in
        [("dmz", "vdsm-no-mac-spoofing", 1), ("office", "vdsm-no-mac-spoofing", 0), ("dmz", "clean-traffic", 0)]
    {
        let interface = format!("<source bridge='{bridge}'/><filterref filter='{filter}'/>");
        assert_eq!(convert(LIBVIRT.replace("<source bridge='br0'/>", &interface)).spec.nics.len(), nics, "{interface}");
    }
}

#[test]
fn an_ovirt_disk_has_discard_only_with_pass_discard() {
    for (value, expected) in [("true", guest::Discard::Unmap), ("false", guest::Discard::Ignore)] {
        let text = OVF.replace("<Disk ", &format!("<Disk disk-interface='VirtIO' pass-discard='{value}' "));
        assert_eq!(source(&text).disks[0].discard, expected);
    }
}

#[test]
fn only_the_capacity_of_an_ovirt_disk_may_be_rounded() {
    let allowed = |attribute: &str| {
        let disk = format!("<Disk capacity='2' capacityAllocationUnits='byte * 2^30' {attribute} ");
        let capacity = disk_capacities(&OVF.replace("<Disk ", &disk), &Selection::default())["a.vmdk"];
        [1024u64, 1025, 2048, 3071, 3072].map(|mib| capacity.matches_size(mib << 20))
    };
    assert_eq!(allowed(""), [false, false, true, false, false]);
    assert_eq!(allowed("volume-format='RAW'"), [false, true, true, true, false]);
}

#[test]
fn hot_plug_limits_and_the_clipboard_are_imported_or_reported() {
    let libvirt = |max_gib, graphics| {
        let size = format!("<vcpu current='1'>4</vcpu><maxMemory slots='16' unit='GiB'>{max_gib}</maxMemory>");
        let agent = "<channel type='spicevmc'><target type='virtio' name='com.redhat.spice.0'/></channel>";
        LIBVIRT.replace("<vcpu>1</vcpu>", &size).replace("</devices>", &format!("{agent}{graphics}</devices>"))
    };
    let ovirt = "<Envelope><VirtualSystem id='a'><BiosType>1</BiosType><MaxMemorySizeMb>1024</MaxMemorySizeMb>
        <IsSpiceCopyPasteEnabled>true</IsSpiceCopyPasteEnabled><VirtualHardwareSection><Item>
        <ResourceType>3</ResourceType><VirtualQuantity>1</VirtualQuantity><max_num_of_vcpus>300</max_num_of_vcpus></Item>
        <Item><ResourceType>4</ResourceType><VirtualQuantity>64</VirtualQuantity></Item>
        </VirtualHardwareSection></VirtualSystem></Envelope>";
    let copy = "isolation.tools.copy.disable = FALSE\n";
    for (text, expected, losses) in [
        (libvirt(1, ""), (4, 1024, true), 0),
        (libvirt(4096, "<graphics><clipboard copypaste='no'/></graphics>"), (4, 384 << 10, false), 1),
        (ovirt.to_owned(), (254, 1024, true), 1),
        (format!("{PROXMOX}cores: 4\nvcpus: 2\nvga: std,clipboard=vnc\n"), (4, 0, true), 0),
        (KUBEVIRT.replace("64Mi}", "64Mi, maxGuest: 1Gi}, cpu: {cores: 2, maxSockets: 3}"), (6, 1024, false), 0),
        (format!("{VMX}{copy}"), (0, 0, false), 0),
        (format!("{VMX}{copy}{}", copy.replace("copy", "paste")), (0, 0, true), 0),
    ] {
        let source = read(&text, "a", &Selection::default()).unwrap();
        let ConvertedVm { spec, notices, .. } = source.convert(&Options::default()).unwrap();
        assert_eq!((spec.max_vcpus, spec.max_memory_mib, spec.clipboard), expected, "{text}");
        let is_loss = |notice: &&String| notice.contains("hot plug up to") || notice.contains("clipboard");
        assert_eq!(notices.iter().filter(is_loss).count(), losses, "{notices:?}");
    }
}
