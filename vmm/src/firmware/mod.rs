//! Firmware boot: the BIOS and UEFI machine types run unmodified stock firmware from the reset vector.
//!
//! [`Firmware`] is the image. It is opened once, so that a reset runs the same image. The firmware reads the machine
//! description through [`fw_cfg`]; [`files`] provides the contents, including ACPI tables with the PCI windows as the
//! firmware has programmed them. UEFI stores its [`variables`] in [`flash`] memory. With Secure Boot, the flash is
//! writable only in system management mode, which is entered through [`smi`].

pub(crate) mod boot_order;
pub(crate) mod feature_control;
pub mod files;
pub mod flash;
pub mod fw_cfg;
pub(crate) mod network_rom;
pub(crate) mod saved;
pub mod smi;
pub mod variables;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vm_memory::{Bytes, FileOffset, GuestAddress, GuestMemoryError, MmapRegion};
use vmm_control::FirmwareConfig;
use vmm_control::firmware::{MAX_CODE_BYTES, MAX_ROM_BYTES, check_code, check_option_rom, e1000e_rom};
use vmm_control::variables::IMAGE_BYTES;

use crate::machine::kvm::{KvmError, KvmVm};
use crate::machine::layout::{FOUR_GIB, HIGH_MEMORY_START, KVM_PAGES_END};
use crate::memory::GuestMemory;

const _: () = assert!(MAX_CODE_BYTES as u64 == FOUR_GIB - KVM_PAGES_END);
/// Size of the BIOS copy below 1 MiB.
const LOW_BIOS_BYTES: u64 = 128 << 10;

#[derive(Debug, thiserror::Error)]
pub enum FirmwareError {
    #[error("cannot read the firmware {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is not a valid firmware image: {reason}")]
    InvalidImage { path: PathBuf, reason: &'static str },
    #[error("the guest has no UEFI variables, and its configuration specifies no initial ones")]
    NoVariables,
    #[error("cannot map the firmware {path}")]
    Map {
        path: PathBuf,
        #[source]
        source: vm_memory::mmap::MmapRegionError,
    },
    #[error(transparent)]
    Kvm(#[from] KvmError),
    #[error("cannot write the firmware into guest memory")]
    Write(#[from] GuestMemoryError),
}

/// The firmware image, mapped to end at 4 GiB. Guests that use the same file share its pages.
#[derive(Debug)]
pub struct Firmware {
    file: Arc<File>,
    path: PathBuf,
    bytes: usize,
    /// The end of a BIOS is also copied below 1 MiB.
    is_bios: bool,
    roms: DeviceRoms,
    /// The network boot ROM for e1000e NICs.
    e1000e_rom: Option<Arc<[u8]>>,
    /// Template for a guest that has no UEFI variables yet.
    initial_variables: Option<(PathBuf, File)>,
}

/// Option ROMs for the BIOS.
#[derive(Debug, Clone, Default)]
pub struct DeviceRoms {
    /// The VGA BIOS.
    pub vga: Option<Arc<[u8]>>,
    /// The network boot ROM.
    pub network: Option<Arc<[u8]>>,
}

impl Firmware {
    pub fn open(config: &FirmwareConfig) -> Result<Self, FirmwareError> {
        let path = config.code.clone();
        let read_error = |source| FirmwareError::Read { path: path.clone(), source };
        let file = File::open(&path).map_err(read_error)?;
        let bytes = file.metadata().map_err(read_error)?.len();
        let mut header = Vec::new();
        (&file).take(64).read_to_end(&mut header).map_err(read_error)?;
        if let Err(reason) = check_code(&header, bytes as usize, config.variables.is_some()) {
            return Err(FirmwareError::InvalidImage { path, reason });
        }
        // The reset vector is 16 bytes before the end and must hold a jump.
        let mut reset_vector = [0; 16];
        file.read_exact_at(&mut reset_vector, bytes - 16).map_err(read_error)?;
        if reset_vector == [0; 16] || reset_vector == [0xff; 16] {
            return Err(FirmwareError::InvalidImage { path, reason: "the reset vector is empty" });
        }
        let open = |path: &PathBuf| match File::open(path) {
            Ok(file) => Ok((path.clone(), file)),
            Err(source) => Err(FirmwareError::Read { path: path.clone(), source }),
        };
        let initial_variables = config.variables_template.as_ref().map(open).transpose()?;
        let is_bios = config.variables.is_none();
        let load_rom = |path: &Option<PathBuf>| path.as_deref().map(read_device_rom).transpose();
        let roms = DeviceRoms { vga: load_rom(&config.vga_bios)?, network: load_rom(&config.network_boot)? };
        let e1000e_rom = load_rom(&config.network_boot.as_deref().and_then(e1000e_rom))?;
        Ok(Self { file: Arc::new(file), path, bytes: bytes as usize, is_bios, roms, e1000e_rom, initial_variables })
    }

    pub fn roms(&self) -> DeviceRoms {
        self.roms.clone()
    }

    pub fn initial_variables(&self) -> Result<Vec<u8>, FirmwareError> {
        let (path, file) = self.initial_variables.as_ref().ok_or(FirmwareError::NoVariables)?;
        let mut image = vec![0; IMAGE_BYTES];
        file.read_exact_at(&mut image, 0)
            .map_err(|source| FirmwareError::Read { path: path.clone(), source })
            .map(|()| image)
    }

    /// Maps the image read-only at the reset vector.
    pub fn map(&self, vm: &KvmVm) -> Result<(), FirmwareError> {
        Ok(vm.map_rom(FOUR_GIB - self.bytes as u64, self.region()?)?)
    }

    fn region(&self) -> Result<Arc<MmapRegion>, FirmwareError> {
        let file_offset = FileOffset::from_arc(Arc::clone(&self.file), 0);
        let region = MmapRegion::build(Some(file_offset), self.bytes, libc::PROT_READ, libc::MAP_SHARED);
        region.map(Arc::new).map_err(|source| FirmwareError::Map { path: self.path.clone(), source })
    }

    /// Copies the end of a BIOS below 1 MiB, where the reset vector jumps.
    pub fn copy_low_bios(&self, memory: &GuestMemory) -> Result<(), FirmwareError> {
        if !self.is_bios {
            return Ok(());
        }
        let mut low_copy = vec![0; LOW_BIOS_BYTES as usize];
        let read_error = |source| FirmwareError::Read { path: self.path.clone(), source };
        self.file.read_exact_at(&mut low_copy, self.bytes as u64 - LOW_BIOS_BYTES).map_err(read_error)?;
        Ok(memory.write_slice(&low_copy, GuestAddress(HIGH_MEMORY_START - LOW_BIOS_BYTES))?)
    }
}

/// Reads an option ROM into memory, because it is small and every boot reads all of it.
fn read_device_rom(path: &Path) -> Result<Arc<[u8]>, FirmwareError> {
    let mut image = Vec::new();
    let read_error = |source| FirmwareError::Read { path: path.to_owned(), source };
    File::open(path)
        .and_then(|file| file.take(MAX_ROM_BYTES as u64 + 1).read_to_end(&mut image))
        .map_err(read_error)?;
    check_option_rom(&image).map_err(|reason| FirmwareError::InvalidImage { path: path.to_owned(), reason })?;
    Ok(image.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_4_mib_build_is_paired_with_the_variable_store() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = json!({"code": file.path(), "variables": {"id": "EFIVARS", "path": "/variables"}});
        let config: FirmwareConfig = serde_json::from_value(config).unwrap();
        // The sizes of Debian's OVMF_CODE_4M.fd, OVMF_CODE.fd and OVMF.fd.
        for (bytes, is_accepted) in [(3_653_632, true), (1_966_080, false), (4 << 20, false)] {
            let mut image = vec![1_u8; bytes];
            image[0x28..0x2c].copy_from_slice(b"_FVH");
            std::fs::write(file.path(), image).unwrap();
            assert_eq!(Firmware::open(&config).is_ok(), is_accepted, "{bytes}");
        }
    }
}
