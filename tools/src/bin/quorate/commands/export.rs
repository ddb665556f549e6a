//! `quorate vm export`: builds an OVA (DMTF DSP0243) with stream-optimized VMDKs on the client, from a snapshot.
//!
//! For `quorate import --upload`, the OVA also contains the full definition, the UEFI variables and the TPM state.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use hostd_api::storage::{ContentQuery, SnapshotCreate};
use hostd_api::vm::VmView;
use ring::digest;
use statemachine::state::{Disk, DiskBus, NicModel, OsKind};
use statemachine::storage::{DiskId, StoredDisk};

use super::{Context, checksum, download, job, snapshot};
use crate::exit::Failure;
use crate::import::native;
use crate::output;

const SNAPSHOT_PREFIX: &str = "export-";
const VARIABLES_FILE: &str = "efivars.raw";

/// A disk in the archive.
struct Packed {
    device: String,
    file: String,
    file_bytes: u64,
    bytes: u64,
    bus: DiskBus,
}

pub async fn run(context: &Context, name: &str, path: &Path) -> Result<(), Failure> {
    let failed = |why: io::Error| Failure::Local(format!("cannot export to {}: {why}", path.display()));
    if path.exists() {
        return Err(failed(io::Error::other("the file already exists; delete it, or choose another name")));
    }
    qemu_img(Command::new("qemu-img").arg("--version")).map_err(failed)?;
    let (private, beside) = (fs::Permissions::from_mode(0o700), path.parent().unwrap_or(Path::new(".")));
    let directory = tempfile::Builder::new().permissions(private).tempdir_in(beside).map_err(|why| {
        let beside = if beside.as_os_str().is_empty() { Path::new(".") } else { beside };
        let why = format!("cannot create files in {} ({}); choose a writable directory", beside.display(), why.kind());
        failed(io::Error::other(why))
    })?;
    let (vm, moment) =
        (context.client.vm(name, None).await?.item, format!("{SNAPSHOT_PREFIX}{}", jiff::Timestamp::now().as_second()));
    let is_of_export = |name: &&str| name.strip_prefix(SNAPSHOT_PREFIX).is_some_and(|time| time.parse::<u64>().is_ok());
    for other in snapshot::list(context, name).await?.item.snapshots.iter().map(|it| &*it.name).filter(is_of_export) {
        output::warn(&format!(
            "snapshot {other} belongs to another export; if that was interrupted, run `quorate snapshot delete {name} {other}`"
        ));
    }
    job::wait(
        context,
        snapshot::create(context, name, &SnapshotCreate { name: Some(moment.clone()), ..SnapshotCreate::default() })
            .await?
            .seq,
    )
    .await?;
    let own = vm.spec.disks.iter().filter(|disk| !disk.read_only && !disk.shareable);
    let (query, raw, mut disks) =
        (ContentQuery { snapshot: Some(moment.clone()), since: None }, directory.path().join("raw"), Vec::new());
    let variables = vm.spec.uefi_variables.as_deref().and_then(DiskId::of_path);
    let fetched = async {
        if let Some(id) = variables {
            let file = directory.path().join(VARIABLES_FILE);
            download::into(context, &id.to_string(), &query, &file).await?;
            // Variables that were adopted from a larger device use only its start.
            File::options()
                .write(true)
                .open(file)
                .and_then(|it| it.set_len(StoredDisk::VARIABLES_BYTES))
                .map_err(failed)?;
        }
        for (id, device) in own.filter_map(|disk| Some((DiskId::of_path(&disk.path)?, disk))) {
            download::into(context, &id.to_string(), &query, &raw).await?;
            output::advise(context.format, &format!("compressing disk {}", disks.len() + 1));
            disks.push(pack(&raw, format!("disk{}.vmdk", disks.len() + 1), device).map_err(failed)?);
        }
        Ok::<(), Failure>(())
    };
    let fetched = fetched.await;
    let deleted = snapshot::delete(context, name, &moment).await;
    fetched?;
    archive(directory.path(), &vm, &disks, variables.map(|_| VARIABLES_FILE))
        .and_then(|whole| fs::rename(whole, path))
        .map_err(failed)?;
    job::wait(context, deleted?.seq).await?;
    let omitted = [
        (
            vm.spec.uefi_variables.is_some() && variables.is_none(),
            "UEFI variables and TPM state, which are a file of the hosts; run `quorate disk adopt` first",
        ),
        (disks.len() < vm.spec.disks.len(), "read-only and shareable disks, and disks that are paths on the hosts"),
        (vm.spec.cdroms.iter().any(|image| !image.is_empty()), "the images in its CD-ROM drives"),
        (!vm.spec.kernel.is_empty(), "its kernel and initrd, which are files of the hosts"),
    ];
    let omitted: Vec<_> = omitted.into_iter().filter_map(|(applies, what)| applies.then_some(what)).collect();
    if !omitted.is_empty() {
        output::warn(&format!("not in the OVA:\n  {}", omitted.join("\n  ")));
    }
    output::done(
        context.format,
        &serde_json::json!({ "file": path.display().to_string() }),
        &format!("{} now contains VM {}", path.display(), vm.name),
    )
}

fn qemu_img(command: &mut Command) -> io::Result<()> {
    let output =
        command.output().map_err(|why| io::Error::other(format!("qemu-img: {why}; install the package qemu-utils")))?;
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

fn pack(raw: &Path, file: String, device: &Disk) -> io::Result<Packed> {
    let vmdk = raw.with_file_name(&file);
    qemu_img(
        Command::new("qemu-img")
            .args(["convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=streamOptimized"])
            .args([raw, &vmdk]),
    )?;
    let packed = Packed {
        device: device.id.clone(),
        file,
        file_bytes: vmdk.metadata()?.len(),
        bytes: raw.metadata()?.len(),
        bus: device.bus,
    };
    fs::remove_file(raw).map(|()| packed)
}

fn manifest_line(directory: &Path, name: &str) -> io::Result<String> {
    let (mut file, mut buffer) = (File::open(directory.join(name))?, vec![0; 1 << 20]);
    let mut digest = digest::Context::new(&digest::SHA256);
    while let len @ 1.. = file.read(&mut buffer)? {
        digest.update(&buffer[..len]);
    }
    Ok(format!("SHA256({name})= {}\n", checksum::hex(digest)))
}

/// The standard requires this order: envelope, manifest, and the files as the envelope lists them.
fn archive(directory: &Path, vm: &VmView, disks: &[Packed], variables: Option<&str>) -> io::Result<std::path::PathBuf> {
    let devices: Vec<_> = disks.iter().map(|disk| (&*disk.device, &*disk.file)).collect();
    let definition = serde_json::to_string(&native::definition(vm, &devices, variables)?)?;
    fs::write(directory.join("vm.ovf"), envelope(vm, disks, variables, &definition))?;
    let files: Vec<_> = disks.iter().map(|disk| &*disk.file).chain(variables).collect();
    let manifest = ["vm.ovf"].iter().chain(&files).map(|name| manifest_line(directory, name));
    fs::write(directory.join("vm.mf"), manifest.collect::<io::Result<String>>()?)?;
    let whole = directory.join("ova");
    // The archive has the TPM's keys and the cloud-init user data.
    let mut tar = tar::Builder::new(File::options().write(true).create_new(true).mode(0o600).open(&whole)?);
    for name in ["vm.ovf", "vm.mf"].into_iter().chain(files) {
        let (file, mut header) = (File::open(directory.join(name))?, tar::Header::new_ustar());
        header.set_metadata(&file.metadata()?);
        header.set_mode(0o600);
        tar.append_data(&mut header, name, file)?;
    }
    tar.into_inner()?.sync_all().map(|()| whole)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn envelope(vm: &VmView, disks: &[Packed], variables: Option<&str>, definition: &str) -> String {
    const VMDK: &str = "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized";
    let (spec, name) = (&vm.spec, escaped(&vm.name));
    let (mut files, mut described, mut items) = (String::new(), String::new(), Vec::new());
    // Adds an item and returns its instance ID. The schema requires the fields in alphabetical order.
    let mut item = |kind: &str, what: &str, more: &[(&str, &str)]| {
        let number = (items.len() + 1).to_string();
        let mut fields = [&[("ElementName", what), ("InstanceID", &number), ("ResourceType", kind)], more].concat();
        fields.sort_unstable();
        let fields: String =
            fields.iter().map(|(key, value)| format!("<rasd:{key}>{}</rasd:{key}>", escaped(value))).collect();
        items.push(format!("<Item>{fields}</Item>"));
        number
    };
    item("3", "processors", &[("VirtualQuantity", &spec.vcpus.to_string())]);
    item("4", "memory", &[("AllocationUnits", "byte * 2^20"), ("VirtualQuantity", &spec.memory_mib.to_string())]);
    for Packed { file, file_bytes, bytes, bus, .. } in disks {
        files += &format!(r#"<File ovf:id="{file}" ovf:href="{file}" ovf:size="{file_bytes}"/>"#);
        described +=
            &format!(r#"<Disk ovf:diskId="{file}" ovf:fileRef="{file}" ovf:capacity="{bytes}" ovf:format="{VMDK}"/>"#);
        let model = match bus {
            DiskBus::Virtio => "virtio",
            DiskBus::Scsi => "VirtioSCSI",
            DiskBus::Sata => "AHCI",
        };
        let controller = item("20", "controller", &[("ResourceSubType", model)]);
        item(
            "17",
            file,
            &[("AddressOnParent", "0"), ("HostResource", &format!("ovf:/disk/{file}")), ("Parent", &controller)],
        );
    }
    if let Some(file) = variables {
        files += &format!(r#"<File ovf:id="{file}" ovf:href="{file}" ovf:size="{}"/>"#, StoredDisk::VARIABLES_BYTES);
    }
    for nic in &spec.nics {
        // VMware's spelling.
        let model = if nic.model == NicModel::E1000e { "E1000e" } else { "virtio" };
        item(
            "10",
            &nic.id,
            &[
                ("Address", &nic.mac_of(vm.id).to_string()),
                ("Connection", nic.attachment()),
                ("ResourceSubType", model),
            ],
        );
    }
    let bridges: std::collections::BTreeSet<_> =
        spec.nics.iter().map(|nic| format!(r#"<Network ovf:name="{}"/>"#, escaped(nic.attachment()))).collect();
    let (networks, items) = (bridges.into_iter().collect::<String>(), items.join("\n      "));
    let system = if spec.os == OsKind::Windows { "Windows" } else { "Other" };
    let (namespace, definition, secure_boot) = (native::NAMESPACE, escaped(definition), spec.secure_boot);
    let firmware = if spec.machine.has_variables() { "efi" } else { "bios" };
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1" xmlns:vmw="http://www.vmware.com/schema/ovf"
    xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
  <References>{files}</References>
  <DiskSection><Info>Disks</Info>{described}</DiskSection>
  <NetworkSection><Info>Networks</Info>{networks}</NetworkSection>
  <VirtualSystem ovf:id="{name}">
    <Info>A virtual machine of Quorate</Info>
    <Name>{name}</Name>
    <OperatingSystemSection ovf:id="1"><Info>System</Info><Description>{system}</Description></OperatingSystemSection>
    <VirtualHardwareSection>
      <Info>Hardware</Info>
      {items}
      <vmw:Config ovf:required="false" vmw:key="firmware" vmw:value="{firmware}"/>
      <vmw:Config ovf:required="false" vmw:key="bootOptions.efiSecureBootEnabled" vmw:value="{secure_boot}"/>
    </VirtualHardwareSection>
    <quorate:DefinitionSection xmlns:quorate="{namespace}" ovf:required="false">
      <Info>The whole definition, for Quorate</Info>
      <quorate:Definition>{definition}</quorate:Definition>
    </quorate:DefinitionSection>
  </VirtualSystem>
</Envelope>
"#
    )
}
