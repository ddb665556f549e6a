//! OVF envelopes of VMware, VirtualBox and oVirt.

use serde_json::json;

use super::{Shown, rejects, show};

/// An item with the resource type `kind`, and fields such as `Parent=3`.
pub(crate) fn item(kind: u8, fields: &[&str]) -> String {
    let fields = fields.iter().filter_map(|field| field.split_once('='));
    let fields: String = fields.map(|(name, value)| format!("<r:{name}>{value}</r:{name}>")).collect();
    format!("<Item><r:ResourceType>{kind}</r:ResourceType>{fields}</Item>")
}

fn size(vcpus: u32, mib: u32) -> String {
    item(3, &[&format!("VirtualQuantity={vcpus}")])
        + &item(4, &["AllocationUnits=byte * 2^20", &format!("VirtualQuantity={mib}")])
}

pub(crate) fn disk(id: &str) -> String {
    item(17, &[&format!("HostResource=ovf:/disk/{id}")])
}

/// A virtual system with one vCPU and 64 MiB.
pub(crate) fn system(name: &str, hardware: &str, sections: &str) -> String {
    let hardware = format!("<VirtualHardwareSection>{}{hardware}</VirtualHardwareSection>", size(1, 64));
    format!("<VirtualSystem ovf:id='{name}'>{hardware}{sections}</VirtualSystem>")
}

/// An envelope with the disks `sys` and `data`, which have files, and the empty disk `logs`.
pub(crate) fn envelope(content: &str) -> String {
    format!(
        "<Envelope xmlns='urn:ovf' xmlns:ovf='urn:ovf' xmlns:r='urn:rasd' xmlns:vmw='urn:vmw' xmlns:vbox='urn:vbox'>
        <References><File ovf:id='f1' ovf:href='sys.vmdk'/><File ovf:id='f2' ovf:href='data.vmdk'/></References>
        <DiskSection><Disk ovf:diskId='sys' ovf:fileRef='f1'/><Disk ovf:diskId='data' ovf:fileRef='f2'/>
        <Disk ovf:diskId='logs' ovf:capacity='3' ovf:capacityAllocationUnits='byte * 2^20'/></DiskSection>{content}</Envelope>"
    )
}

#[track_caller]
fn import(text: &str, options: &[&str]) -> Shown {
    show("a.ovf", text, &[options, &["--images", "/vm"]].concat())
}

#[test]
fn one_of_several_vms_must_be_chosen() {
    let db = system("db", &disk("data"), "").replace(&size(1, 64), &size(8, 1024));
    let text = envelope(&format!(
        "<VirtualSystemCollection>{}{db}</VirtualSystemCollection>",
        system("web", &disk("sys"), "")
    ));
    rejects("a.ovf", &text, &[], "2 VMs (1: \"web\", 2: \"db\")");
    rejects("a.ovf", &text, &["--vm", "mail"], "does not match");
    import(&text, &["--vm", "db"])
        .has(json!({ "vcpus": 8, "memory_mib": 1024 }))
        .copies(&["qemu-img convert -p -f vmdk -O qcow2 ./data.vmdk /vm/db-disk1.qcow2"]);
}

#[test]
fn the_default_deployment_option_is_taken_unless_another_is_chosen() {
    let only = |id: &str, items: String| items.replace("<Item>", &format!("<Item ovf:configuration='{id}'>"));
    let items =
        [only("small", size(2, 128)), only("medium", size(4, 256)), only("large", size(16, 512) + &disk("data"))];
    let options =
        "<DeploymentOptionSection><Configuration ovf:id='small'/><Configuration ovf:id='medium' ovf:default='true'/>
        <Configuration ovf:id='large'/></DeploymentOptionSection>";
    let text = envelope(&(options.to_owned() + &system("a", &disk("sys"), "").replace(&size(1, 64), &items.concat())));
    import(&text, &[])
        .has(json!({ "vcpus": 4, "memory_mib": 256, "disks": [{}] }))
        .reports(&["large", "--configuration"]);
    import(&text.replace("ovf:default='true'", ""), &[]).has(json!({ "vcpus": 2 }));
    import(&text, &["--configuration", "large"]).has(json!({ "vcpus": 16, "disks": [{}, {}] }));
    rejects("a.ovf", &text, &["--configuration", "huge"], "deployment options");
}

#[test]
fn disks_are_in_the_order_of_their_controllers() {
    let hardware = [
        item(6, &["Address=1", "InstanceID=11", "ResourceSubType=VirtualSCSI"]),
        item(6, &["Address=0", "InstanceID=10", "ResourceSubType=VirtioSCSI"]),
        item(17, &["HostResource=ovf:/disk/data", "Parent=11", "InstanceID=12"]),
        item(17, &["HostResource=ovf:/disk/sys", "Parent=10"]),
    ];
    import(&envelope(&system("a", &hardware.concat(), "")), &[])
        .has(json!({ "disks": [{ "bus": "scsi" }, { "bus": "sata" }] }))
        .reports(&["disk2", "VirtualSCSI", "becomes SATA", "storahci"])
        .copies(&[
            "qemu-img convert -p -f vmdk -O qcow2 ./sys.vmdk /vm/a-disk1.qcow2",
            "qemu-img convert -p -f vmdk -O qcow2 ./data.vmdk /vm/a-disk2.qcow2",
        ]);
    import(
        &envelope(&system("a", &hardware.concat(), "<vmw:BootOrderSection vmw:type='disk' vmw:instanceId='12'/>")),
        &[],
    )
    .has(json!({ "boot_order": ["disk2"], "disks": [{ "id": "disk1" }, { "id": "disk2" }] }));
}

#[test]
fn compressed_chunked_and_empty_disks_get_their_commands() {
    let text = envelope(&system("a", &(disk("sys") + &disk("logs")), ""));
    import(&text.replace("'sys.vmdk'", "'sys.vmdk.gz' ovf:compression='gzip' ovf:chunkSize='1000'"), &[]).copies(&[
        "cat ./sys.vmdk.gz.[0-9]* | gzip -dc >/vm/a-disk1.qcow2.source && \
         qemu-img convert -p -f vmdk -O qcow2 /vm/a-disk1.qcow2.source /vm/a-disk1.qcow2 && rm /vm/a-disk1.qcow2.source",
        "qemu-img create -f qcow2 /vm/a-disk2.qcow2 3145728",
    ]);
    let largest = text.replace("'3' ovf:capacityAllocationUnits='byte * 2^20'", &format!("'{}'", u64::MAX));
    rejects("a.ovf", largest, &[], "not a size");
}

#[test]
fn vsphere_settings_are_kept() {
    let hardware = [
        item(10, &["Connection=VM Network", "ResourceSubType=VmxNet3", "Address=00:50:56:00:00:01"]),
        item(10, &["Connection=backup", "AutomaticAllocation=false"]),
        item(1, &["ResourceSubType=vmware.vtpm"]),
        item(20, &["ElementName=NVDIMM 0", "HostResource=ovf:/disk/data"]),
        item(14, &["ElementName=Floppy drive 1"]),
        "<vmw:Config vmw:key='firmware' vmw:value='efi'/><vmw:Config vmw:key='bootOptions.efiSecureBootEnabled' vmw:value='true'/>"
            .to_owned(),
    ];
    let text = envelope(&system("a", &hardware.concat(), "<OperatingSystemSection vmw:osType='winLonghorn64Guest'/>"));
    let text =
        text.replace(">1</r:VirtualQuantity>", ">8</r:VirtualQuantity><vmw:CoresPerSocket>4</vmw:CoresPerSocket>");
    import(&text, &[])
        .has(json!({
            "machine": "q-uefi-3", "secure_boot": true, "tpm": true, "os": "windows",
            "cpu": { "topology": { "sockets": 2, "cores": 4 } }, "nics": [{ "mac": "00:50:56:00:00:01" }],
        }))
        .reports(&["--bridge 'VM Network=BRIDGE'"])
        .reports(&["net0", "VmxNet3", "becomes e1000e", "new name"])
        .reports(&["net1", "disconnected"])
        .reports(&["NVDIMM 0"])
        .reports(&["Floppy drive 1"]);
}

#[test]
fn virtualbox_settings_are_kept() {
    let machine = "<vbox:Machine><Hardware><Firmware type='EFI'/><RTC localOrUTC='UTC'/><Network><Adapter slot='0'/>
        <Adapter slot='1' enabled='true' MACAddress='080027000001'/></Network>
        <Boot><Order position='2' device='HardDisk'/><Order position='1' device='Network'/></Boot></Hardware></vbox:Machine>";
    let text = envelope(&system("a", &(disk("sys") + &item(10, &["Connection=NAT"])), machine));
    import(&text, &[]).has(json!({ "nics": [], "boot_order": ["disk1"] })).reports(&["NAT", "mac=08:00:27:00:00:01"]);
    import(&text, &["--bridge", "NAT=br0"]).has(json!({
        "machine": "q-uefi-3", "clock_offset_minutes": null, "boot_order": ["net0", "disk1"],
        "nics": [{ "bridge": "br0", "mac": "08:00:27:00:00:01" }],
    }));
}

#[test]
fn ovirt_settings_are_kept() {
    const VM: &str = "11111111-2222-4333-8444-555555555555";
    const DISK: &str = "7d0e4c1a-92b3-4f5e-8a17-6b3c9d0e1f22";
    let device = |kind: &str| {
        format!("<Item><r:ResourceType>0</r:ResourceType><Type>{kind}</Type><Device>{kind}-1</Device></Item>")
    };
    let nic = item(
        10,
        &[
            "ResourceSubType=3",
            "Connection=lan",
            "Name=nic1",
            "OtherResourceType=gold",
            "Address={slot=0x03, bus=0x00}",
        ],
    );
    let hardware =
        [item(17, &["HostResource=ovf:disk/volume"]), device("balloon"), device("rng"), device("sound"), nic].concat();
    for (number, machine, secure_boot) in [(1, "q-bios-3", None), (2, "q-uefi-3", None), (3, "q-uefi-3", Some(true))] {
        let settings =
            format!("<Name>a</Name><BiosType>{number}</BiosType><default_boot_sequence>1</default_boot_sequence>");
        let text = format!(
            "<Envelope xmlns:ovf='urn:ovf' xmlns:r='urn:rasd'><DiskSection><Disk ovf:diskId='{DISK}' ovf:fileRef='volume'
            ovf:volume-format='COW' ovf:disk-interface='VirtIO_SCSI' ovf:boot='true'/></DiskSection>{}</Envelope>",
            system(VM, &hardware, &settings)
        );
        let shown = import(&text, &[]);
        shown.reports(&["sound-1"]).reports(&["vNIC profile", "gold"]).copies(&["qemu-img convert -p -f qcow2 -O qcow2 ./volume /vm/a-disk1.qcow2"]).has(json!({
            "machine": machine, "secure_boot": secure_boot, "smbios": { "uuid": VM }, "boot_order": ["CD1", "disk1"],
            "disks": [{ "bus": "scsi", "serial": DISK }], "nics": [{ "bridge": "lan", "slot": 3 }],
        }));
        assert_eq!(shown.lines("not_imported").len(), 2 + usize::from(number > 1), "{}", shown.0);
    }
}

#[test]
fn a_missing_cpu_or_memory_item_is_rejected_with_the_next_step() {
    for kind in [3, 4] {
        let text = envelope(&system("a", "", "")).replace(&format!(">{kind}</r:ResourceType>"), ">1</r:ResourceType>");
        rejects("a.ovf", text, &[], &format!("ResourceType {kind}); correct the file"));
    }
}

#[test]
fn a_virtualbox_adapter_is_mapped_by_its_host_interface_or_its_attachment_type() {
    let machine = "<vbox:Machine><Hardware><Network><Adapter enabled='true'><BridgedInterface name='eth0'/></Adapter>
        </Network></Hardware></vbox:Machine>";
    let text = envelope(&system("a", &item(10, &["Connection=Bridged"]), machine));
    import(&text, &[]).reports(&["\"eth0\" is left out", "was bridged"]).omits("not on a host bridge");
    for mapping in ["eth0=br0", "Bridged=br0"] {
        import(&text, &["--bridge", mapping]).has(json!({ "nics": [{ "bridge": "br0" }] })).omits("BridgedInterface");
    }
}

#[test]
fn a_disk_on_a_virtualbox_controller_that_is_not_bootable_does_not_boot() {
    const UUID: &str = "aaaabbc2-a051-4e0c-92cb-d7590d31f61e";
    let text = |disks: &str, boot: &str| {
        let machine = format!(
            "<vbox:Machine><Hardware>{boot}</Hardware><StorageControllers><StorageController Bootable='false'>
            <AttachedDevice type='HardDisk'><Image uuid='{{{UUID}}}'/></AttachedDevice></StorageController>
            </StorageControllers></vbox:Machine>"
        );
        envelope(&system("a", disks, &machine)).replace("diskId='data'", &format!("diskId='data' vbox:uuid='{UUID}'"))
    };
    for boot in ["<Boot><Order position='1' device='HardDisk'/></Boot>", ""] {
        import(&text(&(disk("data") + &disk("sys")), boot), &[])
            .has(json!({ "boot_order": ["disk2"], "disks": [{ "id": "disk1" }, { "id": "disk2" }] }));
    }
    import(&text(&disk("data"), ""), &[]).reports(&["disk1", "Bootable"]);
}

#[test]
fn the_guaranteed_memory_of_ovirt_is_imported() {
    for (is_enabled, expected_mib) in [(true, 256), (false, 512)] {
        let settings = format!(
            "<BiosType>1</BiosType><MinAllocatedMem>256</MinAllocatedMem><BalloonEnabled>{is_enabled}</BalloonEnabled>"
        );
        let text = envelope(&system("a", &disk("sys"), &settings)).replace(">64<", ">512<");
        import(&text, &[]).has(json!({ "guaranteed_memory_mib": expected_mib })).omits("MinAllocated").omits("Balloon");
    }
}
