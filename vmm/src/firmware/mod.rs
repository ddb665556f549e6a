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
pub mod smi;
pub mod variables;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vm_memory::{Bytes, FileOffset, GuestAddress, GuestMemoryError, MmapRegion};
use vmm_control::FirmwareConfig;
use vmm_control::variables::IMAGE_BYTES;

use crate::machine::kvm::{KvmError, KvmVm};
use crate::machine::layout::{FOUR_GIB, HIGH_MEMORY_START, KVM_PAGES_END};
use crate::memory::GuestMemory;

/// The firmware size is a multiple of this.
const GRANULE: u64 = 4 << 10;
/// The space available for firmware below 4 GiB.
const LARGEST: u64 = FOUR_GIB - KVM_PAGES_END;
/// Signature and maximum size of an option ROM.
const ROM_SIGNATURE: [u8; 2] = [0x55, 0xaa];
const ROM_MAX: u64 = 512 << 10;
/// Size of the BIOS copy below 1 MiB.
const LOW_PART: u64 = 128 << 10;

#[derive(Debug, thiserror::Error)]
pub enum FirmwareError {
    #[error("cannot read the firmware {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is not a valid firmware image: {why}")]
    NoFirmware { path: PathBuf, why: &'static str },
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
    first_variables: Option<(PathBuf, File)>,
}

/// Option ROMs for the BIOS.
#[derive(Debug, Clone, Default)]
pub struct DeviceRoms {
    /// The VGA BIOS.
    pub screen: Option<Arc<[u8]>>,
    /// The network boot ROM.
    pub network: Option<Arc<[u8]>>,
}

impl Firmware {
    pub fn open(config: &FirmwareConfig) -> Result<Self, FirmwareError> {
        let path = config.code.clone();
        let read = |source| FirmwareError::Read { path: path.clone(), source };
        let file = File::open(&path).map_err(read)?;
        let bytes = file.metadata().map_err(read)?.len();
        if !(LOW_PART..=LARGEST).contains(&bytes) || !bytes.is_multiple_of(GRANULE) {
            return Err(FirmwareError::NoFirmware { path, why: "its size must be 128 KiB to 16 MiB, in whole pages" });
        }
        // The reset vector is 16 bytes before the end and must hold a jump.
        let mut first = [0; 16];
        file.read_exact_at(&mut first, bytes - 16).map_err(read)?;
        if first == [0; 16] || first == [0xff; 16] {
            return Err(FirmwareError::NoFirmware { path, why: "the reset vector is empty" });
        }
        let open = |path: &PathBuf| match File::open(path) {
            Ok(file) => Ok((path.clone(), file)),
            Err(source) => Err(FirmwareError::Read { path: path.clone(), source }),
        };
        let first_variables = config.first_variables.as_ref().map(open).transpose()?;
        let is_bios = config.variables.is_none();
        let rom = |path: &Option<PathBuf>| path.as_deref().map(device_rom).transpose();
        let roms = DeviceRoms { screen: rom(&config.vga_bios)?, network: rom(&config.network_boot)? };
        let e1000e_rom = rom(&network_rom::e1000e_path(config))?;
        Ok(Self { file: Arc::new(file), path, bytes: bytes as usize, is_bios, roms, e1000e_rom, first_variables })
    }

    pub fn roms(&self) -> DeviceRoms {
        self.roms.clone()
    }

    pub fn first_variables(&self) -> Result<Vec<u8>, FirmwareError> {
        let (path, file) = self.first_variables.as_ref().ok_or(FirmwareError::NoVariables)?;
        let mut image = vec![0; IMAGE_BYTES];
        file.read_exact_at(&mut image, 0)
            .map_err(|source| FirmwareError::Read { path: path.clone(), source })
            .map(|()| image)
    }

    /// Maps the image read-only at the reset vector.
    pub fn map(&self, vm: &KvmVm) -> Result<(), FirmwareError> {
        let place = FileOffset::from_arc(Arc::clone(&self.file), 0);
        let region = MmapRegion::build(Some(place), self.bytes, libc::PROT_READ, libc::MAP_SHARED);
        let region = region.map_err(|source| FirmwareError::Map { path: self.path.clone(), source })?;
        Ok(vm.map_rom(FOUR_GIB - self.bytes as u64, Arc::new(region))?)
    }

    /// Copies the end of a BIOS below 1 MiB, where the reset vector jumps.
    pub fn copy(&self, memory: &GuestMemory) -> Result<(), FirmwareError> {
        if !self.is_bios {
            return Ok(());
        }
        let mut low = vec![0; LOW_PART as usize];
        let read = |source| FirmwareError::Read { path: self.path.clone(), source };
        self.file.read_exact_at(&mut low, self.bytes as u64 - LOW_PART).map_err(read)?;
        Ok(memory.write_slice(&low, GuestAddress(HIGH_MEMORY_START - LOW_PART))?)
    }
}

/// Reads an option ROM into memory, because it is small and every boot reads all of it.
fn device_rom(path: &Path) -> Result<Arc<[u8]>, FirmwareError> {
    let mut image = Vec::new();
    let read = |source| FirmwareError::Read { path: path.to_owned(), source };
    File::open(path).and_then(|file| file.take(ROM_MAX + 1).read_to_end(&mut image)).map_err(read)?;
    match image.starts_with(&ROM_SIGNATURE) && image.len() as u64 <= ROM_MAX {
        true => Ok(image.into()),
        false => Err(FirmwareError::NoFirmware {
            path: path.to_owned(),
            why: "an option ROM must start with 55 AA and be at most 512 KiB",
        }),
    }
}
