//! `lab show import`: imports and boots libvirt, Proxmox VE and VMware VMs, running the conversion commands that
//! `quorate import` prints on this machine. Then boots an installer ISO.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::guest::Guest;
use super::installer;
use super::stage::Stage;
use super::table::Table;
use crate::image::root_disk::Kind;
use crate::image::{self, Images};
use crate::state::HostId;

const HOST: HostId = HostId(1);
const IMAGES: &str = "/var/lib/quorate/images";
const MAC: &str = "52:54:00:6b:3c:58";
const LIBVIRT: &str = r#"<domain type='kvm'>
  <name>old web</name>
  <memory unit='KiB'>262144</memory>
  <vcpu placement='static'>1</vcpu>
  <os><type arch='x86_64' machine='pc-q35-8.2'>hvm</type><boot dev='hd'/></os>
  <clock offset='utc'/>
  <devices>
    <disk type='block' device='disk'>
      <driver name='qemu' type='raw' cache='none'/>
      <source dev='/dev/disk/by-id/virtio-root'/><target dev='vda' bus='virtio'/>
    </disk>
    <interface type='bridge'>
      <mac address='52:54:00:6b:3c:58'/><source bridge='virbr0'/><model type='virtio'/>
      <address type='pci' domain='0x0000' bus='0x00' slot='0x05' function='0x0'/>
    </interface>
    <graphics type='vnc' port='-1'/>
  </devices>
</domain>
"#;
const PROXMOX: &str = "boot: order=scsi0\ncores: 1\nmemory: 256\nname: db1\nnet0: virtio=BC:24:11:2A:3B:4C,bridge=vmbr0\nostype: l26\n\
scsi0: local-lvm:vm-101-disk-0,iothread=1,size=128M\nscsihw: virtio-scsi-single\nsockets: 1\n";
const OVF: &str = r#"<?xml version="1.0"?>
<Envelope ovf:version="1.0" xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
  <References><File ovf:href="app-disk1.vmdk" ovf:id="file1"/></References>
  <DiskSection><Info/><Disk ovf:capacity="134217728" ovf:diskId="vmdisk1" ovf:fileRef="file1"
    ovf:format="http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized"/></DiskSection>
  <VirtualSystem ovf:id="app"><Name>app</Name><VirtualHardwareSection>
    <Item><rasd:ResourceType>3</rasd:ResourceType><rasd:VirtualQuantity>1</rasd:VirtualQuantity></Item>
    <Item><rasd:AllocationUnits>byte * 2^20</rasd:AllocationUnits><rasd:ResourceType>4</rasd:ResourceType><rasd:VirtualQuantity>256</rasd:VirtualQuantity></Item>
    <Item><rasd:ElementName>Hard disk 1</rasd:ElementName><rasd:HostResource>ovf:/disk/vmdisk1</rasd:HostResource><rasd:ResourceType>17</rasd:ResourceType></Item>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>
"#;

/// With `is_short`, imports only one VM.
pub async fn run(stage: &mut Stage, is_short: bool) -> Result<()> {
    let mut table = Table::default();
    stage.form_cluster().await?;
    let work = tempfile::tempdir_in(stage.dir.root()).context("make a directory for old disks")?;
    let by_scsi = image::root_disk(&stage.dir, Kind::Scsi, &mut |text| println!("{text}"))?;
    let old = work.path();
    let up = import(stage, old, "db1", ("101.conf", PROXMOX), &by_scsi).await?;
    ensure!(up.contains(" virtio=0.9"), "the guest does not use legacy virtio: {up}");
    table.row("Proxmox VE: initramfs with only virtio_scsi, legacy virtio", "boots", "");
    if !is_short {
        let by_blk = Images::current(&stage.dir)?.root_disk;
        let vmdk = old.join("app-disk1.vmdk");
        image::run(
            Command::new("qemu-img")
                .args(["convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=streamOptimized"])
                .args([&by_blk, &vmdk]),
        )?;
        import(stage, old, "old-web", ("old-web.xml", LIBVIRT), &by_blk).await?;
        ensure!(nic_mac(stage, "old-web").await? == MAC, "the NIC has a different MAC address");
        table.row("libvirt: its disk stays where it is", "boots", "");
        import(stage, old, "app", ("app.ovf", OVF), &by_blk).await?;
        table.row("OVF with a compressed VMDK", "boots", "");
    }
    let seconds = installer::boots(stage, HOST).await?;
    table.seconds("vm start -> the installer's first prompt", seconds, "");
    table.print();
    Ok(())
}

async fn nic_mac(stage: &Stage, vm: &str) -> Result<String> {
    let shown = stage.query(HOST, &["vm", "show", vm]).await?;
    Ok(shown["item"]["spec"]["nics"][0]["mac"].as_str().unwrap_or_default().to_owned())
}

/// Imports a definition, converts `disk` as instructed, and boots the VM. Returns its userland console line.
async fn import(stage: &Stage, old: &Path, vm: &str, (file, text): (&str, &str), disk: &Path) -> Result<String> {
    stage.log_step(&format!("{file}: import, convert the disk if needed, and boot"));
    std::fs::write(old.join(file), text).context("write a definition")?;
    stage.push(HOST, &old.join(file), &format!("/tmp/{file}")).await?;
    // A mapping that the file does not need is rejected.
    let networks = ["virbr0", "vmbr0"].into_iter().filter(|network| text.contains(network));
    let bridges = networks.map(|network| format!("--bridge {network}=br0")).collect::<Vec<_>>().join(" ");
    let output = stage.sh(HOST, &format!("cd /tmp && quorate import {file} {bridges} 2>&1")).await?;
    output.lines().for_each(|line| println!("  {line}"));
    for line in output.lines().filter(|line| line.trim_start().starts_with("qemu-img ")) {
        let (_, target) = line.rsplit_once(' ').context("a conversion without a target")?;
        let made = old.join(target.rsplit('/').next().unwrap_or_default());
        // Stubs Proxmox's `pvesm`, which resolves volume paths.
        let old_host =
            format!("pvesm() {{ echo {}; }}\n{}", disk.display(), line.replace(target, &made.display().to_string()));
        image::run(Command::new("bash").args(["-ec", &old_host]).current_dir(old))?;
        stage.sh(HOST, &format!("mkdir -p {IMAGES}")).await?;
        stage.push(HOST, &made, target).await?;
    }
    let guest = Guest::defined(stage, HOST, vm).await?;
    let up = guest.start(stage, HOST, HOST).await?;
    stage.quorate(HOST, &["vm", "stop", vm, "--power-off", "--wait"]).await?;
    guest.reaches(stage, HOST, "Down", Duration::from_secs(30)).await?;
    Ok(up.line)
}
