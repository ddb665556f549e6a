//! The kinds of firmware, and the paths at which distributions install them. Each list starts with Debian 12.

use std::path::{Path, PathBuf};

use distro::Package;
use serde::Deserialize;

pub(super) const SEABIOS_PATH: &str = "/usr/share/seabios/bios-256k.bin";
pub(super) const VGA_BIOS_PATHS: [&str; 2] =
    ["/usr/share/seabios/vgabios-stdvga.bin", "/usr/share/seavgabios/vgabios-stdvga.bin"];
const IPXE_PATHS: [&str; 4] = [
    "/usr/lib/ipxe/qemu/pxe-virtio.rom",
    // Debian 13.
    "/usr/share/qemu/pxe-virtio.rom",
    // EL9.
    "/usr/share/ipxe/qemu/pxe-virtio.rom",
    // EL8 names its ROMs by PCI ID.
    "/usr/share/ipxe/1af41000.rom",
];
pub(super) const OVMF: [[&str; 2]; 4] = [
    ["/usr/share/OVMF/OVMF_CODE_4M.fd", "/usr/share/OVMF/OVMF_VARS_4M.fd"],
    ["/usr/share/edk2/ovmf/OVMF_CODE.fd", "/usr/share/edk2/ovmf/OVMF_VARS.fd"],
    // EL8's only build without SMM. It supports SEV, but does not require it.
    ["/usr/share/edk2/ovmf/OVMF_CODE.cc.fd", "/usr/share/edk2/ovmf/OVMF_VARS.fd"],
    // Oracle's own edk2-ovmf, which has no /usr/share/edk2.
    ["/usr/share/OVMF/OVMF_CODE.pure-efi.fd", "/usr/share/OVMF/OVMF_VARS.pure-efi.fd"],
];
pub(super) const OVMF_SECURE_BOOT: [[&str; 2]; 2] = [
    ["/usr/share/OVMF/OVMF_CODE_4M.secboot.fd", "/usr/share/OVMF/OVMF_VARS_4M.ms.fd"],
    ["/usr/share/edk2/ovmf/OVMF_CODE.secboot.fd", "/usr/share/edk2/ovmf/OVMF_VARS.secboot.fd"],
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FirmwareKind {
    Bios,
    VgaBios,
    /// The option ROM of virtio NICs. See also [`e1000e_rom`].
    NetworkBoot,
    /// A build that needs no SMM, and a template without keys.
    Uefi,
    /// A build that protects its variables with SMM, and a template with enrolled keys.
    SecureBoot,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `code` and `variables`")]
pub struct FirmwareFiles {
    pub code: PathBuf,
    /// UEFI only: the template of the variable store.
    pub variables: Option<PathBuf>,
}

impl FirmwareKind {
    pub(super) const ALL: [Self; 5] = [Self::Bios, Self::VgaBios, Self::NetworkBoot, Self::Uefi, Self::SecureBoot];

    pub fn description(self) -> &'static str {
        match self {
            Self::Bios => "BIOS firmware",
            Self::VgaBios => "VGA BIOS",
            Self::NetworkBoot => "network boot ROM",
            Self::Uefi => "UEFI firmware",
            Self::SecureBoot => "Secure Boot firmware",
        }
    }

    pub(super) fn package(self) -> Package {
        match self {
            Self::Bios => Package::Seabios,
            Self::VgaBios => Package::VgaBios,
            Self::NetworkBoot => Package::Ipxe,
            Self::Uefi | Self::SecureBoot => Package::Ovmf,
        }
    }

    /// The package of this host's distribution.
    pub fn package_name(self) -> &'static str {
        self.package().name(distro::Family::current())
    }

    /// The key of its override in hostd.toml.
    pub(super) fn config_key(self) -> &'static str {
        match self {
            Self::Bios => "firmware.bios",
            Self::VgaBios => "firmware.vga_bios",
            Self::NetworkBoot => "firmware.network_boot",
            Self::Uefi => "firmware.uefi",
            Self::SecureBoot => "firmware.secure_boot",
        }
    }

    pub(super) fn is_uefi(self) -> bool {
        matches!(self, Self::Uefi | Self::SecureBoot)
    }

    pub(super) fn known_files(self) -> Vec<FirmwareFiles> {
        let single = |code: &str| FirmwareFiles { code: code.into(), variables: None };
        let pair = |[code, template]: [&str; 2]| FirmwareFiles { code: code.into(), variables: Some(template.into()) };
        match self {
            Self::Bios => vec![single(SEABIOS_PATH)],
            Self::VgaBios => VGA_BIOS_PATHS.map(single).into(),
            Self::NetworkBoot => IPXE_PATHS.map(single).into(),
            Self::Uefi => OVMF.map(pair).into(),
            Self::SecureBoot => OVMF_SECURE_BOOT.map(pair).into(),
        }
    }
}

/// The option ROM of e1000e NICs, if it is installed next to that of virtio NICs.
pub fn e1000e_rom(virtio_rom: &Path) -> Option<PathBuf> {
    ["pxe-e1000e.rom", "808610d3.rom"].into_iter().map(|name| virtio_rom.with_file_name(name)).find(|it| it.exists())
}
