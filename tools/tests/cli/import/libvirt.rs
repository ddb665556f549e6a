//! libvirt domains, and the dumps of oVirt hosts.

use serde_json::json;

use super::{Shown, rejects, show};

const Q35: &str = "<os><type arch='x86_64' machine='q35'>hvm</type></os>";
const DISK: &str = "<disk><driver type='raw'/><source file='/srv/a.raw'/><target dev='vda' bus='virtio'/></disk>";

fn domain(settings: &str, devices: &str) -> String {
    format!(
        "<domain type='kvm'><name>a</name><memory unit='GiB'>2</memory>{settings}<devices>{devices}</devices></domain>"
    )
}

#[track_caller]
fn import(settings: &str, devices: &str, options: &[&str]) -> Shown {
    show("a.xml", domain(settings, devices), options)
}

fn interface(number: u8, kind: &str, more: &str) -> String {
    format!(
        "<interface type='{kind}'><mac address='52:54:00:00:00:0{number}'/><model type='virtio'/>{more}</interface>"
    )
}

#[test]
fn a_plain_domain_is_imported_without_notices() {
    let nic = interface(
        1,
        "network",
        "<source network='default' bridge='virbr0'/><address type='pci' bus='0x00' slot='0x03'/>",
    );
    let shown = import(&format!("{Q35}<vcpu>2</vcpu>"), &format!("{DISK}{nic}"), &["--bridge", "default=br0"]);
    shown.copies(&[]).has(json!({
        "machine": "q-bios-3", "vcpus": 2, "memory_mib": 2048, "virtio_transitional": null,
        "disks": [{ "id": "vda", "path": "/srv/a.raw", "format": "raw" }],
        "nics": [{ "id": "net0", "bridge": "br0", "mac": "52:54:00:00:00:01", "slot": 3 }],
    }));
    assert_eq!((&shown.0["not_imported"], &shown.0["run_strategy"]), (&json!([]), &json!("Manual")));
}

#[test]
fn a_nic_that_would_reach_more_is_left_out() {
    let on_bridge = |more: &str| format!("<source bridge='br0'/>{more}");
    let cases = [
        ("bridge", on_bridge("<vlan><tag id='30'/></vlan>"), "VLAN tag 30"),
        ("bridge", on_bridge("<vlan trunk='yes'><tag id='30'/></vlan>"), "trunk"),
        ("bridge", on_bridge("<link state='down'/>"), "disconnected"),
        ("bridge", on_bridge("<filterref filter='clean-traffic'/>"), "clean-traffic"),
        ("bridge", on_bridge("<port isolated='yes'/>"), "isolation"),
        ("bridge", "<source bridge=';vdsmdummy;'/>".to_owned(), "disconnected"),
        ("user", String::new(), "type user"),
        ("hostdev", String::new(), "type hostdev"),
        ("direct", "<source dev='eno1' mode='bridge'/>".to_owned(), "type direct"),
    ];
    let nics: String = (1..).zip(&cases).map(|(number, (kind, more, _))| interface(number, kind, more)).collect();
    let shown = import(Q35, &nics, &["--bridge", "br0=br1"]);
    shown.has(json!({ "nics": [] }));
    for (index, (.., cause)) in cases.iter().enumerate() {
        let command = format!("vm hotplug a --nic id=net{index},bridge=BRIDGE,mac=52:54:00:00:00:0{}", index + 1);
        shown.reports(&[cause, &command]);
    }
    import(Q35, &nics, &["--bridge", "br0.30=br30", "--bridge", "eno1=br2", "--attach", "net3=br3"]).has(
        json!({ "nics": [
        { "id": "net0", "bridge": "br30" }, { "id": "net3", "bridge": "br3" }, { "id": "net8", "bridge": "br2" },
    ] }),
    );
    rejects("a.xml", domain(Q35, &nics), &["--bridge", "br7=br0"], "--bridge \"br7\" matches nothing");
    rejects("a.xml", domain(Q35, &nics), &["--attach", "lan=br0"], "--attach \"lan\" matches nothing");
}

#[test]
fn the_guest_keeps_the_vcpus_that_it_ran_with() {
    let settings = |current| {
        format!("{Q35}<vcpu current='{current}'>128</vcpu><cpu><topology sockets='16' cores='4' threads='2'/></cpu>")
    };
    import(&settings(16), DISK, &[])
        .has(json!({ "vcpus": 16, "cpu": { "topology": { "sockets": 2, "cores": 4, "threads": 2 } } }));
    import(&settings(3), DISK, &[]).has(json!({ "vcpus": 3, "cpu": null })).reports(&["topology"]);
    import(&settings(128), DISK, &[]).has(json!({ "vcpus": 128, "cpu": { "topology": { "sockets": 16 } } }));
    import(&format!("{Q35}<vcpu>300</vcpu>"), DISK, &[]).has(json!({ "vcpus": 254 })).reports(&["300 vCPUs"]);
}

#[test]
fn identity_boot_order_and_backing_chain_are_kept() {
    let settings = "<uuid>3f1c2b7a-5d44-4e0b-9a61-0c7e5d2a9b10</uuid><os><type>hvm</type><smbios mode='sysinfo'/></os>
        <sysinfo type='smbios'><system><entry name='manufacturer'>oVirt</entry><entry name='serial'>S 1</entry></system>
        <baseBoard><entry name='asset'>rack 4</entry></baseBoard></sysinfo>";
    let system =
        "<disk><driver type='qcow2'/><source file='/srv/top'/><target dev='vdb' bus='virtio'/><boot order='3'/>
        <backingStore><format type='raw'/><source file='/srv/base'/><backingStore/></backingStore>
        <serial>7d0e4c1a-92b3-4f5e-8a17-6b3c9d0e1f22</serial></disk>";
    let cdrom = "<disk device='cdrom'><source file='/iso/a.iso'/><target dev='sda'/><boot order='2'/></disk>";
    let nic = interface(1, "bridge", "<source bridge='br0'/><boot order='1'/>");
    let shown = import(settings, &format!("{DISK}{system}{cdrom}{nic}"), &[]);
    shown.reports(&["rack 4"]).reports(&["/iso/a.iso"]).has(json!({
        "smbios": { "uuid": "3f1c2b7a-5d44-4e0b-9a61-0c7e5d2a9b10", "manufacturer": "oVirt", "serial": "S 1" },
        "boot_order": ["net0", "CD1", "vdb"], "cdroms": [""],
        "disks": [
            { "id": "vda", "serial": null },
            { "id": "vdb", "serial": "7d0e4c1a-92b3-4f5e-8a17-6b3c9d0e1f22", "backing": [{ "path": "/srv/base", "format": "raw" }] },
        ],
    }));
    import(
        "<os><boot dev='network'/><boot dev='hd'/></os>",
        &format!("{DISK}{}", nic.replace("<boot order='1'/>", "")),
        &[],
    )
    .has(json!({ "boot_order": ["net0", "vda"] }));
}

#[test]
fn copy_commands_name_the_format_and_the_whole_source() {
    let others = "<disk><source protocol='iscsi' name='iqn.2001-01.com.example:db/1'><host name='192.0.2.7'/></source>
            <target dev='vdb' bus='virtio'/><shareable/></disk>
        <disk><source file='/srv/c,d'><encryption format='luks'/></source><target dev='vdc' bus='virtio'/></disk>";
    import(Q35, &format!("{DISK}{others}"), &["--images", "/vm/"]).reports(&["LUKS", "vdc"]).copies(&[
        "qemu-img convert -p -f raw -O qcow2 /srv/a.raw /vm/a-vda.qcow2",
        "qemu-img convert -p -f raw -O raw iscsi://192.0.2.7/iqn.2001-01.com.example:db/1 /vm/a-vdb.raw",
        "qemu-img convert -p --object secret,id=key,file=PASSPHRASE_FILE -O qcow2 --image-opts \
         driver=luks,key-secret=key,file.filename=/srv/c,,d /vm/a-vdc.qcow2",
    ]);
}

#[test]
fn tuning_is_imported_or_reported() {
    let settings = "<memoryBacking><hugepages/></memoryBacking><cputune><vcpupin vcpu='0' cpuset='2'/></cputune>
        <cpu mode='host-passthrough'/>";
    let tuning = "<blockio logical_block_size='4096'/><iotune><total_iops_sec>500</total_iops_sec>
        <read_bytes_sec>1000000</read_bytes_sec></iotune></disk>";
    let others = "<controller type='scsi' index='1' model='virtio-scsi'/><hostdev mode='subsystem' type='usb'/>
        <disk><source dev='/dev/b'/><target dev='sda' bus='scsi'/><address controller='1'/></disk>
        <disk><source dev='/dev/c'/><target dev='sdb' bus='sata'/></disk>";
    import(settings, &(DISK.replace("</disk>", tuning) + others), &[])
        .has(json!({
            "pages": "2MiB", "cpu": { "model": "host" },
            "disks": [{ "block_size": "4096", "rate_limit": { "iops": 500 } }, { "bus": "scsi" }, { "bus": "sata" }],
        }))
        .reports(&["vcpupin"])
        .reports(&["disk vda", "read_bytes_sec"])
        .reports(&["hostdev", "usb"]);
    rejects("a.xml", domain(&Q35.replace("x86_64", "aarch64"), DISK), &[], "aarch64");
}

#[test]
fn uefi_keeps_its_variables_and_gets_a_new_tpm() {
    let os = |features: &str| {
        format!("<os>{features}<loader type='pflash' secure='yes'>/OVMF.fd</loader><nvram>/nvram/a b.fd</nvram></os>")
    };
    let devices = format!("{DISK}<tpm><backend type='emulator' version='2.0'/></tpm>");
    import(&os(""), &devices, &[])
        .has(json!({ "machine": "q-uefi-3", "secure_boot": true, "tpm": true, "uefi_variables": "/srv/a.raw.efivars" }))
        .copies(&["qemu-img convert -p -f raw -O raw '/nvram/a b.fd' /srv/a.raw.efivars"])
        .reports(&["recovery key"]);
    import(
        &os("<firmware><feature name='enrolled-keys' enabled='no'/></firmware>"),
        &devices.replace("2.0", "1.2"),
        &[],
    )
    .has(json!({ "secure_boot": null, "tpm": null }))
    .reports(&["tpm", "1.2"]);
    import(&os(""), &devices, &["--bios"])
        .has(json!({ "machine": "q-bios-3", "uefi_variables": null, "tpm": null }))
        .reports(&["TPM, which requires UEFI"]);
}

#[test]
fn windows_keeps_its_clock() {
    let variable = "<features><hyperv/></features><clock offset='variable' adjustment='-12599' basis='utc'/>";
    import(variable, DISK, &[]).has(json!({ "os": "windows", "clock_offset_minutes": -210 }));
    import("<clock offset='localtime'/>", DISK, &[])
        .has(json!({ "clock_offset_minutes": 120 }))
        .reports(&["UTC+02:00"]);
    import("<clock offset='timezone' timezone='Asia/Tokyo'/>", DISK, &[]).reports(&["Asia/Tokyo", "vm set a "]);
}

#[test]
fn a_topology_without_a_vcpu_count_gives_the_count() {
    import("<cpu><topology sockets='2' cores='2' threads='1'/></cpu>", DISK, &[])
        .has(json!({ "vcpus": 4 }))
        .reports(&["<vcpu>"]);
}

#[test]
fn a_scsi_disk_without_a_serial_number_keeps_its_id_or_is_reported() {
    let disks: String = [("a", "<address unit='2'/>"), ("b", "<alias name='ua-data'/>"), ("c", "")]
        .map(|(id, more)| format!("<disk><source dev='/dev/{id}'/><target dev='sd{id}' bus='scsi'/>{more}</disk>"))
        .concat();
    import(Q35, &format!("<controller type='scsi' model='virtio-scsi'/>{disks}"), &[])
        .has(json!({ "disks": [{ "serial": "drive-scsi0-0-0-2" }, { "serial": "drive-ua-data" }, { "serial": null }] }))
        .reports(&["by-id", "sdc"]);
}

#[test]
fn a_shareable_qcow2_disk_is_copied_to_a_raw_image() {
    let disk = DISK.replace("'raw'/>", "'qcow2'/><shareable/>");
    let shown = import(&format!("{Q35}<vcpu>1</vcpu>"), &disk, &[]);
    shown.has(json!({ "disks": [{ "id": "vda", "format": "raw", "shareable": true }] }));
    assert!(shown.0["not_imported"].to_string().contains("a shareable disk must be raw"));
}

#[test]
fn variables_that_may_be_those_of_2_mib_firmware_are_reported() {
    let os = |build: &str| {
        format!("<os><loader type='pflash'>/usr/share/OVMF/OVMF_CODE{build}.fd</loader><nvram>/nvram/a.fd</nvram></os>")
    };
    import(&os(""), DISK, &[]).reports(&["128 KiB", "truncate -s 0", "BOOTX64.EFI"]);
    import(&os(""), DISK, &["--bios"]).omits("128 KiB");
    import(&os("_4M"), DISK, &[]).omits("128 KiB");
}

#[test]
fn numa_nodes_and_the_cpu_policy_of_a_vdsm_domain_are_imported() {
    let cells = |second_mib: u32| {
        format!(
            "<vcpu>4</vcpu><cpu><numa><cell id='0' cpus='0-1' memory='256' unit='MiB'/>
             <cell id='1' cpus='2-3' memory='{second_mib}' unit='MiB'/></numa></cpu>"
        )
    };
    let policy = "<metadata><o:vm xmlns:o='http://ovirt.org/vm/1.0'>
        <o:cpuPolicy>isolate-threads</o:cpuPolicy></o:vm></metadata>";
    import(&(cells(256) + policy), DISK, &[])
        .has(json!({ "numa_nodes": 2, "cpu_policy": "isolate_threads" }))
        .omits("NUMA");
    import(&cells(128), DISK, &[]).has(json!({ "numa_nodes": 2 })).reports(&["different sizes of its NUMA nodes"]);
    let with_cpus = |first, second| cells(256).replace("'0-1'", first).replace("'2-3'", second) + policy;
    import(&with_cpus("'0,2'", "'1,3'"), DISK, &[]).reports(&["the vCPUs of its NUMA nodes (0,2; 1,3)"]);
    import(&with_cpus("'0-2'", "'3'"), DISK, &[]).reports(&["the vCPUs of its NUMA nodes (0-2; 3)"]);
    import(&with_cpus("'0,1,4-9'", "'2-3,10-15'"), DISK, &[]).omits("NUMA");
    import(&cells(256).replace(">4<", ">3<"), DISK, &[])
        .has(json!({ "numa_nodes": null }))
        .reports(&["3 vCPUs cannot be divided among 2 nodes"]);
}

#[test]
fn the_guaranteed_memory_of_a_vdsm_domain_is_imported() {
    let metadata = "<metadata><o:vm xmlns:o='http://ovirt.org/vm/1.0'>
        <o:minGuaranteedMemoryMb type='int'>1365</o:minGuaranteedMemoryMb></o:vm></metadata>";
    import(metadata, DISK, &[]).has(json!({ "guaranteed_memory_mib": 1365 })).omits("Guaranteed");
}
