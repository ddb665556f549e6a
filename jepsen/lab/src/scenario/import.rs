//! `lab show import`: imports and boots libvirt, Proxmox VE and VMware VMs, running the conversion commands that
//! `quorate import` prints on this machine. Also runs `quorate host check`, and boots an installer ISO with run once.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::install::transfer;
use super::installer;
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::image::root_disk::Kind;
use crate::image::{self, Images};
use crate::state::HostId;

const HOST: HostId = HostId(1);
const IMAGES: &str = "/var/lib/quorate/images";
const HOST_CHECK_TIMEOUT_S: u64 = 180;
const BOOTS_RESULT: &str = "boots with its old identity";
const LIBVIRT_XML: &str = r#"<domain type='kvm'>
  <name>old web</name>
  <uuid>0c1f6d52-8f0e-4b7a-9d55-3a6e1b2c4d5e</uuid>
  <sysinfo type='smbios'><system><entry name='serial'>CZ2049</entry></system></sysinfo>
  <memory unit='KiB'>262144</memory>
  <vcpu placement='static'>1</vcpu>
  <os><type arch='x86_64' machine='pc-q35-8.2'>hvm</type><boot dev='hd'/><smbios mode='sysinfo'/></os>
  <clock offset='utc'/>
  <devices>
    <disk type='block' device='disk'>
      <driver name='qemu' type='raw' cache='none'/>
      <source dev='/dev/disk/by-id/virtio-root'/><target dev='vda' bus='virtio'/><serial>WEB-1</serial>
    </disk>
    <interface type='bridge'>
      <mac address='52:54:00:6b:3c:58'/><source bridge='virbr0'/><model type='virtio'/>
      <address type='pci' domain='0x0000' bus='0x00' slot='0x05' function='0x0'/>
    </interface>
    <graphics type='vnc' port='-1'/>
  </devices>
</domain>
"#;
/// The values that each guest must report, in the format of `jepsen/lab/guest-disk/init`.
const LIBVIRT_IDENTITY: &str =
    "uuid=0c1f6d52-8f0e-4b7a-9d55-3a6e1b2c4d5e serial=CZ2049 disk_serial=WEB-1 mac=52:54:00:6b:3c:58";
const PROXMOX_CONFIG: &str = "boot: order=scsi0\ncores: 1\nmemory: 256\nname: db1\nnet0: virtio=BC:24:11:2A:3B:4C,bridge=vmbr0\nostype: l26\n\
scsi0: local-lvm:vm-101-disk-0,iothread=1,size=128M,serial=DB-1\nscsihw: virtio-scsi-single\nsockets: 1\n\
smbios1: uuid=6a6f0102-0304-4506-8708-090a0b0c0d0e,base64=1,serial=QS0x\n";
const PROXMOX_IDENTITY: &str =
    "uuid=6a6f0102-0304-4506-8708-090a0b0c0d0e serial=A-1 disk_serial=DB-1 mac=bc:24:11:2a:3b:4c";
const OVF_DISK: &str = "app-disk1.vmdk";
const OVF: &str = r#"<?xml version="1.0"?>
<Envelope ovf:version="1.0" xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:vmw="http://www.vmware.com/schema/ovf"
  xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
  <References><File ovf:href="app-disk1.vmdk" ovf:id="file1"/></References>
  <DiskSection><Info/><Disk ovf:capacity="268435456" ovf:diskId="vmdisk1" ovf:fileRef="file1"
    ovf:format="http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized"/></DiskSection>
  <VirtualSystem ovf:id="app"><Name>app</Name><VirtualHardwareSection>
    <Item><rasd:ResourceType>3</rasd:ResourceType><rasd:VirtualQuantity>1</rasd:VirtualQuantity></Item>
    <Item><rasd:AllocationUnits>byte * 2^20</rasd:AllocationUnits><rasd:ResourceType>4</rasd:ResourceType><rasd:VirtualQuantity>256</rasd:VirtualQuantity></Item>
    <Item><rasd:ElementName>Hard disk 1</rasd:ElementName><rasd:HostResource>ovf:/disk/vmdisk1</rasd:HostResource><rasd:ResourceType>17</rasd:ResourceType></Item>
    <Item><rasd:Address>00:50:56:00:00:01</rasd:Address><rasd:Connection>vmbr0</rasd:Connection><rasd:ResourceSubType>E1000e</rasd:ResourceSubType><rasd:ResourceType>10</rasd:ResourceType></Item>
    <vmw:Config ovf:required="false" vmw:key="uuid" vmw:value="42010203-0405-0607-0809-0a0b0c0d0e0f"/>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>
"#;
/// A guest on VMware reads the first three fields of the UUID as little endian.
const OVF_IDENTITY: &str = "uuid=03020142-0504-0706-0809-0a0b0c0d0e0f \
    serial=VMware-42_01_02_03_04_05_06_07-08_09_0a_0b_0c_0d_0e_0f mac=00:50:56:00:00:01";
const VMX: &str = r#"virtualHW.version = "19"
displayName = "erp"
memSize = "256"
uuid.bios = "56 4d 01 02 03 04 05 06-07 08 09 0a 0b 0c 0d 0e"
scsi0.present = "TRUE"
scsi0.virtualDev = "pvscsi"
scsi0:0.present = "TRUE"
scsi0:0.fileName = "erp.vmdk"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.networkName = "vmbr0"
ethernet0.addressType = "vpx"
ethernet0.generatedAddress = "00:50:56:00:00:02"
"#;
const VMX_IDENTITY: &str = "uuid=02014d56-0403-0605-0708-090a0b0c0d0e \
    serial=VMware-56_4d_01_02_03_04_05_06-07_08_09_0a_0b_0c_0d_0e mac=00:50:56:00:00:02";

/// With `is_short`, imports only one VM.
pub(crate) async fn run(stage: &mut ScenarioContext, is_short: bool) -> Result<()> {
    let mut table = ResultTable::default();
    check_host(stage).await?;
    table.row("host check: KVM, storage, probe guest", "ok", "ok");
    stage.form_cluster().await?;
    let work = tempfile::tempdir_in(stage.dir.root()).context("make a directory for old disks")?;
    let scsi_disk = image::root_disk(&stage.dir, Kind::Scsi, &mut |text| println!("{text}"))?;
    let source_dir = work.path();
    let boot_line =
        import(stage, source_dir, "db1", ("101.conf", PROXMOX_CONFIG), &scsi_disk, PROXMOX_IDENTITY).await?;
    ensure!(boot_line.contains(" virtio=0.9"), "the guest does not use legacy virtio: {boot_line}");
    table.row("Proxmox VE: initramfs with only virtio_scsi, legacy virtio", BOOTS_RESULT, "");
    if !is_short {
        let virtio_blk_disk = Images::current(&stage.dir)?.root_disk;
        import(stage, source_dir, "old-web", ("old-web.xml", LIBVIRT_XML), &virtio_blk_disk, LIBVIRT_IDENTITY).await?;
        table.row("libvirt: its disk stays where it is", BOOTS_RESULT, "");

        let ahci_disk = image::root_disk(&stage.dir, Kind::WithoutVirtio, &mut |text| println!("{text}"))?;
        let to_vmdk = |file: &str, subformat: &str| {
            let options = ["convert", "-f", "raw", "-O", "vmdk", "-o", &format!("subformat={subformat}")];
            image::run(Command::new("qemu-img").args(options).args([&ahci_disk, &source_dir.join(file)]))
        };
        to_vmdk(OVF_DISK, "streamOptimized")?;
        import(stage, source_dir, "app", ("app.ova", OVF), &ahci_disk, OVF_IDENTITY).await?;
        table.row("OVA with a compressed VMDK, no virtio drivers", BOOTS_RESULT, "");
        to_vmdk("erp.vmdk", "monolithicSparse")?;
        import(stage, source_dir, "erp", ("erp.vmx", VMX), &ahci_disk, VMX_IDENTITY).await?;
        table.row(".vmx with PVSCSI and vmxnet3, no virtio drivers", BOOTS_RESULT, "");
    }
    let seconds = installer::check_run_once(stage, HOST, "db1").await?;
    table.add_duration("run once -> the installer's first prompt", seconds);
    table.row("the next start boots the disk", "yes", "yes");
    table.print();
    Ok(())
}

/// Other checks may fail, because a small host lacks optional packages.
async fn check_host(stage: &ScenarioContext) -> Result<()> {
    stage.log_step("quorate host check");
    let script = format!("mkdir -p {IMAGES} && quorate host check -o json --path {IMAGES}");
    let output = stage.run_with_timeout(HOST, &["/bin/sh", "-c", &script], HOST_CHECK_TIMEOUT_S).await?;
    let report: Value = serde_json::from_str(&output.stdout)
        .with_context(|| format!("host check printed no JSON: {}", output.stderr))?;
    let checks = report["checks"].as_array().context("host check printed no checks")?;
    for check in checks {
        println!("  {} {} {}", check["name"], check["status"], check["detail"]);
    }
    for name in ["kvm", "storage", "probe-guest"] {
        let is_ok = checks.iter().any(|check| check["name"] == name && check["status"] == "ok");
        ensure!(is_ok, "host check does not report {name} as ok");
    }
    Ok(())
}

/// Packs `descriptor` and its disk into an OVA, and deletes the disk so that only the printed commands can restore it.
fn pack_ova(directory: &Path, file: &str, descriptor: &str) -> Result<()> {
    std::fs::write(directory.join("app.ovf"), descriptor).context("write the OVF descriptor")?;
    let script = format!(
        "sha256sum --tag app.ovf {OVF_DISK} | sed 's/ (/(/; s/ = /= /' >app.mf
         tar --format=ustar --remove-files -cf {file} app.ovf app.mf {OVF_DISK}"
    );
    image::run(Command::new("bash").args(["-ec", &script]).current_dir(directory)).map(drop)
}

/// Imports a definition, converts `disk` as instructed, boots the VM and checks the identity that the guest sees.
/// Returns its userland console line.
async fn import(
    stage: &ScenarioContext,
    source_dir: &Path,
    vm: &str,
    (file, text): (&str, &str),
    disk: &Path,
    identity: &str,
) -> Result<String> {
    stage.log_step(&format!("{file}: import, convert the disk if needed, and boot"));
    match file.ends_with(".ova") {
        true => pack_ova(source_dir, file, text)?,
        false => std::fs::write(source_dir.join(file), text).context("write a definition")?,
    }
    transfer(stage, [HOST], &source_dir.join(file), &format!("/tmp/{file}")).await?;
    // A mapping that the file does not need is rejected.
    let networks = ["virbr0", "vmbr0"].into_iter().filter(|network| text.contains(network));
    let bridges = networks.map(|network| format!("--bridge {network}=br0")).collect::<Vec<_>>().join(" ");
    let output = stage.sh(HOST, &format!("cd /tmp && quorate import {file} {bridges} 2>&1")).await?;
    output.lines().for_each(|line| println!("  {line}"));
    let commands = |program: &'static str| output.lines().filter(move |line| line.trim_start().starts_with(program));
    for line in commands("tar ") {
        image::run(Command::new("bash").args(["-ec", line]).current_dir(source_dir))?;
    }
    for line in commands("qemu-img ") {
        let (_, target) = line.rsplit_once(' ').context("a conversion without a target")?;
        let converted = source_dir.join(target.rsplit('/').next().unwrap_or_default());
        // Stubs Proxmox's `pvesm`, which resolves volume paths.
        let convert_script = format!(
            "pvesm() {{ echo {}; }}\n{}",
            disk.display(),
            line.replace(target, &converted.display().to_string())
        );
        image::run(Command::new("bash").args(["-ec", &convert_script]).current_dir(source_dir))?;
        transfer(stage, [HOST], &converted, target).await?;
    }
    let guest = Guest::lookup(stage, HOST, vm).await?;
    let since_ns = stage.now_ns();
    let up = guest.start(stage, HOST, HOST).await?;
    let identity_line =
        stage.wait_for_console(HOST, "quorate-guest identity ", since_ns, GUEST_BOOT_TIMEOUT).await?.line;
    println!("  {identity_line}");
    for value in identity.split(' ') {
        ensure!(identity_line.split_whitespace().any(|it| it == value), "{vm} does not see {value}: {identity_line}");
    }
    stage.quorate(HOST, &["vm", "stop", vm, "--power-off", "--wait"]).await?;
    Ok(up.line)
}
