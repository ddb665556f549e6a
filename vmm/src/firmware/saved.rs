//! The firmware in a saved guest, which keeps it until its next reset (ADR 73).
//!
//! Another build cannot replace it earlier. OVMF starts from the ROM. SeaBIOS copies the ROM over its running code for
//! a warm reboot, and reads option ROMs by the fw_cfg keys and sizes that it saw at its start.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use vm_memory::{MmapRegion, VolatileMemory};
use vmm_control::firmware::{MAX_CODE_BYTES, MAX_ROM_BYTES, check_code};
use xxhash_rust::xxh64::xxh64;

use super::fw_cfg::FwCfg;
use crate::machine::saved_framebuffer::{COMPRESSION_CHUNK_BYTES, CompressedChunks, SavedChunks};
use crate::saved::payload::{PayloadError, PayloadKind};
use crate::sync::locked;

/// The firmware is a field of the host bridge's state. Released VMMs ignore an unknown field there, but would reject
/// the guest for a new payload or header field.
const HOST_BRIDGE: &str = "00:00.0";
const STATE_FIELD: &str = "firmware";
/// A machine has fewer than 20 fw_cfg files.
const MAX_FILES: usize = 64;

/// The saved functions of the root bus, by address.
type PciState = BTreeMap<String, Value>;

#[derive(Debug, Serialize, Deserialize)]
struct SavedImage {
    bytes: usize,
    xxh64: u64,
    pieces: SavedChunks,
}

impl SavedImage {
    fn compress(mut image: Vec<u8>) -> Self {
        let (bytes, checksum) = (image.len(), xxh64(&image, 0));
        image.resize(bytes.next_multiple_of(COMPRESSION_CHUNK_BYTES), 0);
        let mut pieces = CompressedChunks::default();
        image.chunks(COMPRESSION_CHUNK_BYTES).enumerate().for_each(|(number, piece)| pieces.update(number, piece));
        Self { bytes, xxh64: checksum, pieces: pieces.into_saved() }
    }

    fn matches(&self, image: &[u8]) -> bool {
        self.bytes == image.len() && self.xxh64 == xxh64(image, 0)
    }

    fn decompress(&self, max_bytes: usize) -> Result<Vec<u8>, PayloadError> {
        if self.bytes > max_bytes {
            return Err(cannot_restore(format!("an image is larger than {max_bytes} bytes")));
        }
        let mut image = vec![0; self.bytes.next_multiple_of(COMPRESSION_CHUNK_BYTES)];
        for piece in self.pieces.decompressed_chunks(image.len() / COMPRESSION_CHUNK_BYTES) {
            let (index, piece) = piece.ok_or_else(|| cannot_restore("an image is corrupt"))?;
            image[index * COMPRESSION_CHUNK_BYTES..][..COMPRESSION_CHUNK_BYTES].copy_from_slice(&piece);
        }
        image.truncate(self.bytes);
        if self.matches(&image) { Ok(image) } else { Err(cannot_restore("an image has a wrong checksum")) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedFirmware {
    code: SavedImage,
    /// The fw_cfg files in the order of their keys. Only option ROMs have contents; the machine generates the others.
    files: Vec<(String, Option<SavedImage>)>,
}

/// The firmware image that a machine has mapped below 4 GiB.
#[derive(Debug)]
pub(crate) struct SystemRom {
    pub(crate) region: Arc<MmapRegion>,
    prepared: Mutex<Option<SavedFirmware>>,
}

impl SystemRom {
    pub(crate) fn new(region: Arc<MmapRegion>) -> Self {
        Self { region, prepared: Mutex::default() }
    }

    fn with_image(image: &[u8]) -> Result<Self, PayloadError> {
        check_code(image, image.len(), false).map_err(cannot_restore)?;
        let region: MmapRegion = MmapRegion::new(image.len()).map_err(cannot_restore)?;
        region.as_volatile_slice().copy_from(image);
        Ok(Self::new(Arc::new(region)))
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        let mut image = vec![0_u8; self.region.size()];
        if let Some(mapped) = self.region.file_offset() {
            // Reading the mapping of a truncated file would raise SIGBUS.
            mapped.file().read_exact_at(&mut image, 0)?;
        } else {
            self.region.as_volatile_slice().copy_to(&mut image);
        }
        Ok(image)
    }

    fn take_compressed(&self, fw_cfg: &Mutex<FwCfg>) -> io::Result<SavedFirmware> {
        if let Some(prepared) = locked(&self.prepared).take() {
            return Ok(prepared);
        }
        let files = locked(fw_cfg).save_files();
        let files = files.into_iter().map(|(name, rom)| (name, rom.map(SavedImage::compress))).collect();
        Ok(SavedFirmware { code: SavedImage::compress(self.read()?), files })
    }

    /// Compresses the firmware while the guest still runs. After an error, [`save`](Self::save) retries and reports.
    pub(crate) fn prepare_save(&self, fw_cfg: &Mutex<FwCfg>) {
        let prepared = self.take_compressed(fw_cfg).ok();
        *locked(&self.prepared) = prepared;
    }

    pub(crate) fn save(&self, fw_cfg: &Mutex<FwCfg>, pci: &mut PciState) -> Result<(), PayloadError> {
        let saved = serde_json::to_value(self.take_compressed(fw_cfg).map_err(cannot_save)?).map_err(cannot_save)?;
        let bridge = pci.get_mut(HOST_BRIDGE).and_then(Value::as_object_mut);
        bridge.ok_or_else(|| cannot_save("the machine has no host bridge"))?.insert(STATE_FIELD.to_owned(), saved);
        Ok(())
    }

    /// Restores the fw_cfg files, and returns the guest's ROM if it differs from this one. An equal ROM stays mapped
    /// from its file, so that guests share its pages.
    pub(crate) fn restore(&self, fw_cfg: &Mutex<FwCfg>, pci: &mut PciState) -> Result<Option<Self>, PayloadError> {
        let Some(saved) = pci.get_mut(HOST_BRIDGE).and_then(|bridge| bridge.as_object_mut()?.remove(STATE_FIELD))
        else {
            tracing::info!("an older release saved the guest without its firmware, so it continues with this host's");
            return Ok(None);
        };
        let saved: SavedFirmware = serde_json::from_value(saved).map_err(cannot_restore)?;
        if saved.files.len() > MAX_FILES {
            return Err(cannot_restore(format!("it has more than {MAX_FILES} fw_cfg files")));
        }
        let mut files = Vec::new();
        for (name, rom) in saved.files {
            files.push((name, rom.map(|rom| rom.decompress(MAX_ROM_BYTES)).transpose()?));
        }
        locked(fw_cfg).restore_files(files);
        if saved.code.matches(&self.read().map_err(cannot_restore)?) {
            return Ok(None);
        }
        tracing::info!("this host's firmware differs from the guest's, and replaces it at the next reset");
        Self::with_image(&saved.code.decompress(MAX_CODE_BYTES)?).map(Some)
    }
}

fn cannot_save(cause: impl Display) -> PayloadError {
    let source = serde::ser::Error::custom(format!("cannot save the firmware: {cause}"));
    PayloadError::Encode { kind: PayloadKind::Pci, source }
}

fn cannot_restore(cause: impl Display) -> PayloadError {
    let source = serde::de::Error::custom(format!("cannot restore the firmware: {cause}"));
    PayloadError::Decode { kind: PayloadKind::Pci, instance: 0, source }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use serde_json::json;

    use super::*;
    use crate::bus::PioDevice;
    use crate::firmware::Firmware;
    use crate::machine::layout::Layout;

    /// Not a whole number of pieces.
    fn image(build: u8) -> Vec<u8> {
        (0..(132_usize << 10)).map(|at| (at >> 9) as u8 ^ build).collect()
    }

    fn rom(build: u8) -> SystemRom {
        SystemRom::with_image(&image(build)).unwrap()
    }

    fn fw_cfg(files: &[(&'static str, &'static str)]) -> Mutex<FwCfg> {
        let memory = crate::memory::allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
        let mut device = FwCfg::new(memory, Vec::new(), Vec::new());
        for &(name, text) in files {
            device.add_file(name, Box::new(move || text.as_bytes().to_vec()));
        }
        Mutex::new(device)
    }

    fn bus() -> PciState {
        PciState::from([(crate::pci::topology::HOST_BRIDGE.to_string(), json!({"registers": 1}))])
    }

    fn saved(rom: &SystemRom, fw_cfg: &Mutex<FwCfg>) -> PciState {
        let mut pci = bus();
        rom.prepare_save(fw_cfg);
        rom.save(fw_cfg, &mut pci).unwrap();
        serde_json::from_str(&serde_json::to_string(&pci).unwrap()).unwrap()
    }

    /// The directory and the first files, read through the ports.
    fn guest_view(fw_cfg: &Mutex<FwCfg>) -> [[u8; 300]; 5] {
        [0x19, 0x20, 0x21, 0x22, 0x23].map(|key: u8| {
            let (mut device, mut data) = (locked(fw_cfg), [0; 300]);
            device.write(0, &[key, 0]);
            device.read(1, &mut data);
            data
        })
    }

    #[test]
    fn a_guest_keeps_its_firmware_across_two_hosts_with_other_packages() {
        let first = fw_cfg(&[("vga.rom", "old"), ("nic.rom", "ipxe"), ("bootorder", "disk")]);
        let second = fw_cfg(&[("vga.rom", "a longer one"), ("bootorder", "disk")]);
        let third = fw_cfg(&[("a.rom", "a"), ("b.rom", "b"), ("c.rom", "c"), ("bootorder", "disk")]);
        let mut pci = saved(&rom(1), &first);
        for (build, device) in [(2, second), (3, third)] {
            let received = rom(build).restore(&device, &mut pci).unwrap().unwrap();
            assert!(received.read().unwrap() == image(1));
            assert_eq!((guest_view(&device), &pci), (guest_view(&first), &bus()));
            pci = saved(&received, &device);
        }
        assert!(rom(1).restore(&first, &mut pci).unwrap().is_none(), "an equal ROM is not copied");
    }

    #[test]
    fn a_guest_of_an_older_release_gets_the_local_firmware() {
        let device = fw_cfg(&[("vga.rom", "local")]);
        assert!(rom(1).restore(&device, &mut bus()).unwrap().is_none());
        assert!(guest_view(&device)[1].starts_with(b"local\0"));
    }

    #[test]
    fn invalid_saved_firmware_is_rejected() {
        let device = fw_cfg(&[("vga.rom", "vga")]);
        let (valid, local) = (saved(&rom(1), &device), rom(2));
        for (pointer, value, cause) in [
            ("/firmware/code/bytes", json!(u64::MAX), "larger than"),
            ("/firmware/code/bytes", json!(4096), "corrupt"),
            ("/firmware/code/xxh64", json!(0), "checksum"),
            ("/firmware/code", json!(SavedImage::compress(vec![1])), "whole pages"),
            ("/firmware/files/0/1/bytes", json!(1 << 20), "larger than"),
            ("/firmware/files", Value::Array(vec![json!(["a", null]); 65]), "more than 64"),
        ] {
            let mut pci = valid.clone();
            *pci.get_mut(HOST_BRIDGE).unwrap().pointer_mut(pointer).unwrap() = value;
            let error = crate::error::chain(&local.restore(&device, &mut pci).unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
    }

    fn open(path: &Path) -> SystemRom {
        let firmware = Firmware::open(&serde_json::from_value(json!({"code": path})).unwrap()).unwrap();
        SystemRom::new(firmware.region().unwrap())
    }

    #[test]
    fn a_package_upgrade_does_not_change_the_firmware_of_a_running_guest() {
        let (directory, device) = (tempfile::tempdir().unwrap(), fw_cfg(&[]));
        let [path, unpacked] = ["bios", "bios.dpkg-new"].map(|name| directory.path().join(name));
        fs::write(&path, image(1)).unwrap();
        let running = open(&path);
        fs::write(&unpacked, image(2)).unwrap();
        fs::rename(&unpacked, &path).unwrap();
        let upgraded = open(&path);
        let resumed = upgraded.restore(&device, &mut saved(&running, &device)).unwrap().unwrap();
        assert!(resumed.read().unwrap() == image(1));
        fs::write(&path, "truncated in place").unwrap();
        assert!(upgraded.save(&device, &mut bus()).is_err());
    }
}
