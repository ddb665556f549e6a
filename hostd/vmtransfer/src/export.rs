//! The contents of an exported OVA (DMTF DSP0243), and its envelope.

use hostd_api::vm::VmView;
use quick_xml::escape::escape;
use statemachine::state::{Disk, DiskBus, NicModel, OsKind};
use statemachine::storage::{DiskId, StoredDisk};

use crate::import::native;

/// The archive member with the UEFI variables and the TPM's state.
pub const VARIABLES_FILE: &str = "efivars.raw";
const RESOURCE_CPU: &str = "3";
const RESOURCE_MEMORY: &str = "4";
const RESOURCE_ETHERNET: &str = "10";
const RESOURCE_DISK: &str = "17";
const RESOURCE_STORAGE_CONTROLLER: &str = "20";

/// What the OVA of a VM contains.
pub struct OvaContents<'a> {
    vm: &'a VmView,
    /// In the order of the archive.
    pub disks: Vec<ExportedDisk<'a>>,
    pub uefi_variables: Option<DiskId>,
}

pub struct ExportedDisk<'a> {
    pub id: DiskId,
    /// The archive member, a stream-optimized VMDK.
    pub file: String,
    device: &'a Disk,
}

#[derive(Debug, Clone, Copy)]
pub struct DiskSizes {
    /// The bytes that the guest sees.
    pub capacity_bytes: u64,
    /// The bytes of the archive member. The standard allows omitting them.
    pub file_bytes: Option<u64>,
}

impl<'a> OvaContents<'a> {
    pub fn new(vm: &'a VmView) -> OvaContents<'a> {
        let exclusive_disks = vm.spec.disks.iter().filter(|disk| !disk.read_only && !disk.shareable);
        let managed_disks = exclusive_disks.filter_map(|device| Some((DiskId::from_path(&device.path)?, device)));
        let exported_disk = |((id, device), number)| ExportedDisk { id, file: format!("disk{number}.vmdk"), device };
        let uefi_variables = vm.spec.uefi_variables.as_deref().and_then(DiskId::from_path);
        OvaContents { vm, disks: managed_disks.zip(1_usize..).map(exported_disk).collect(), uefi_variables }
    }

    pub fn variables_file(&self) -> Option<&'static str> {
        self.uefi_variables.map(|_| VARIABLES_FILE)
    }

    /// Describes the parts of the VM that are not in the OVA.
    pub fn omitted(&self) -> Vec<&'static str> {
        let OvaContents { vm, disks, uefi_variables } = self;
        let omitted = [
            (
                vm.spec.uefi_variables.is_some() && uefi_variables.is_none(),
                "UEFI variables and TPM state, which are a file of the hosts; run `quorate disk adopt` first",
            ),
            (
                disks.len() < vm.spec.disks.len(),
                "read-only and shareable disks, direct LUNs, and disks that are paths on the hosts",
            ),
            (vm.spec.cdroms.iter().any(|image| !image.is_empty()), "the images in its CD-ROM drives"),
            (!vm.spec.kernel.is_empty(), "its kernel and initrd, which are files of the hosts"),
            (vm.spec.host_devices().next().is_some(), "the data on its PCI and USB devices"),
            (!vm.metadata.is_empty(), "its description, comment, tags and delete protection"),
        ];
        omitted.into_iter().filter_map(|(applies, what)| applies.then_some(what)).collect()
    }

    /// The text of `vm.ovf`. `sizes` has an entry for each disk.
    pub fn envelope(&self, sizes: &[DiskSizes]) -> serde_json::Result<String> {
        let devices: Vec<_> = self.disks.iter().map(|disk| (&*disk.device.id, &*disk.file)).collect();
        let definition = native::definition(self.vm, &devices, self.variables_file())?;
        Ok(envelope(self, sizes, &serde_json::to_string(&definition)?))
    }
}

fn envelope(contents: &OvaContents<'_>, sizes: &[DiskSizes], definition: &str) -> String {
    const VMDK: &str = "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized";
    let vm = contents.vm;
    let (spec, name) = (&vm.spec, escape(&vm.name));
    let (mut files, mut disk_elements, mut items) = (String::new(), String::new(), Vec::new());
    // Adds an item and returns its instance ID. The schema requires the fields in alphabetical order.
    let mut item = |kind: &str, element_name: &str, extra_fields: &[(&str, &str)]| {
        let number = (items.len() + 1).to_string();
        let mut fields =
            [&[("ElementName", element_name), ("InstanceID", &number), ("ResourceType", kind)], extra_fields].concat();
        fields.sort_unstable();
        let fields: String =
            fields.iter().map(|&(key, value)| format!("<rasd:{key}>{}</rasd:{key}>", escape(value))).collect();
        items.push(format!("<Item>{fields}</Item>"));
        number
    };
    item(RESOURCE_CPU, "processors", &[("VirtualQuantity", &spec.vcpus.to_string())]);
    item(
        RESOURCE_MEMORY,
        "memory",
        &[("AllocationUnits", "byte * 2^20"), ("VirtualQuantity", &spec.memory_mib.to_string())],
    );
    for (ExportedDisk { file, device, .. }, DiskSizes { capacity_bytes: bytes, file_bytes: size }) in
        contents.disks.iter().zip(sizes)
    {
        let size = size.map(|size| format!(r#" ovf:size="{size}""#)).unwrap_or_default();
        files += &format!(r#"<File ovf:id="{file}" ovf:href="{file}"{size}/>"#);
        disk_elements +=
            &format!(r#"<Disk ovf:diskId="{file}" ovf:fileRef="{file}" ovf:capacity="{bytes}" ovf:format="{VMDK}"/>"#);
        let model = match device.bus {
            DiskBus::Virtio => "virtio",
            DiskBus::Scsi => "VirtioSCSI",
            DiskBus::Sata => "AHCI",
        };
        let controller = item(RESOURCE_STORAGE_CONTROLLER, "controller", &[("ResourceSubType", model)]);
        item(
            RESOURCE_DISK,
            file,
            &[("AddressOnParent", "0"), ("HostResource", &format!("ovf:/disk/{file}")), ("Parent", &controller)],
        );
    }
    if let Some(file) = contents.variables_file() {
        files += &format!(r#"<File ovf:id="{file}" ovf:href="{file}" ovf:size="{}"/>"#, StoredDisk::VARIABLES_BYTES);
    }
    for nic in &spec.nics {
        // VMware's spelling.
        let model = if nic.model == NicModel::E1000e { "E1000e" } else { "virtio" };
        item(
            RESOURCE_ETHERNET,
            &nic.id,
            &[
                ("Address", &nic.effective_mac(vm.id).to_string()),
                ("Connection", nic.attachment()),
                ("ResourceSubType", model),
            ],
        );
    }
    let bridges: std::collections::BTreeSet<_> =
        spec.nics.iter().map(|nic| format!(r#"<Network ovf:name="{}"/>"#, escape(nic.attachment()))).collect();
    let (networks, items) = (bridges.into_iter().collect::<String>(), items.join("\n      "));
    let system = if spec.os == OsKind::Windows { "Windows" } else { "Other" };
    let (namespace, definition, secure_boot) = (native::NAMESPACE, escape(definition), spec.secure_boot);
    let firmware = if spec.machine.has_uefi_variables() { "efi" } else { "bios" };
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1" xmlns:vmw="http://www.vmware.com/schema/ovf"
    xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
  <References>{files}</References>
  <DiskSection><Info>Disks</Info>{disk_elements}</DiskSection>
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
