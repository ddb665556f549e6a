//! The system information (SMBIOS type 1) that a guest sees.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::VmId;

/// The SMBIOS system information (type 1), by which licenses, inventories and cloud-init identify a machine. An empty
/// string selects the default.
// Stored by position as the value of one tag, so its fields never change.
#[derive(Debug, Clone, Default, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Smbios {
    /// Unique in the site. Default: the ID of the VM.
    pub uuid: Option<Uuid>,
    /// Default: `Quorate`.
    pub manufacturer: String,
    /// Default: the machine type.
    pub product: String,
    /// Default: `1`.
    pub version: String,
    /// Default: the ID of the VM.
    pub serial: String,
    /// Default: none.
    pub sku: String,
    /// Default: none.
    pub family: String,
}

crate::compare_texts!(Smbios { manufacturer, product, version, serial, sku, family; uuid });

impl Smbios {
    /// The limit of each string. SMBIOS 3 has none, and cloud-init reads URLs from the serial number.
    pub const MAX_STRING_BYTES: usize = 255;

    /// The UUID that the guest of `vm` sees.
    pub fn effective_uuid(&self, vm: VmId) -> Uuid {
        self.uuid.unwrap_or(vm.0)
    }

    /// The serial number that the guest of `vm` sees.
    pub fn effective_serial(&self, vm: VmId) -> String {
        if self.serial.is_empty() { vm.to_string() } else { self.serial.clone() }
    }

    /// The string fields with their names, in the order of the SMBIOS structure.
    pub fn strings(&self) -> [(&'static str, &str); 6] {
        let Smbios { uuid: _, manufacturer, product, version, serial, sku, family } = self;
        [
            ("manufacturer", manufacturer),
            ("product", product),
            ("version", version),
            ("serial", serial),
            ("sku", sku),
            ("family", family),
        ]
    }
}
