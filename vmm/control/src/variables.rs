//! The UEFI variable store: a guest's boot entries and other variables, in a dedicated file or device.
//!
//! The firmware writes the store like flash memory, byte by byte, and repairs incomplete updates at its next start.
//! After a host power failure, any past state of the flash is therefore valid, but a mixture of two states is not. The
//! file holds two images, each followed by a trailer, and a write replaces the older one:
//!
//! ```text
//! 0x00_0000  image of even generations, 528 KiB      0x08_5000  image of odd generations
//! 0x08_4000  its trailer, 4 KiB                      0x10_9000  its trailer
//! trailer: "QUORVARS" | generation u64 | xxh64 of the image and the generation u64, little endian
//! ```
//!
//! The TPM state follows, if the guest has a TPM ([`tpm`]).
//!
//! A first image without a trailer is generation 0, so a file from QEMU, libvirt or Proxmox VE works unmodified and
//! grows on the first change. An empty file, or a device with only zeros in this area, means that the guest has no
//! variables yet.

mod secure_boot;
mod tpm;

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use xxhash_rust::xxh64::Xxh64;

pub use secure_boot::enables_secure_boot;
pub use tpm::MAX_TPM_BYTES;

const TRAILER_GENERATION_OFFSET: usize = 8;
const TRAILER_CHECKSUM_OFFSET: usize = 16;

/// Size of the variable store in 4 MiB builds of OVMF.
pub const IMAGE_BYTES: usize = 0x8_4000;
pub const BLOCK_BYTES: usize = 4096;
pub const BLOCKS: usize = IMAGE_BYTES / BLOCK_BYTES;
const SLOT_BYTES: u64 = IMAGE_BYTES as u64 + BLOCK_BYTES as u64;
/// Minimum size of a block device.
pub const FILE_BYTES: u64 = 2 * SLOT_BYTES;

const TRAILER_MAGIC: &[u8; 8] = b"QUORVARS";
const TRAILER_BYTES: usize = 24;
/// Offsets of the length and the signature in a firmware volume header (UEFI Platform Initialization, volume 3).
const VOLUME_LENGTH_OFFSET: usize = 0x20;
pub(crate) const VOLUME_SIGNATURE: (usize, &[u8]) = (0x28, b"_FVH");
/// Size of the variable store in 2 MiB builds.
const OVMF_2M_VOLUME_BYTES: u64 = 0x2_0000;
pub(crate) const QCOW2_MAGIC: &[u8] = b"QFI\xfb";

#[derive(Debug, thiserror::Error)]
pub enum VariablesError {
    #[error("cannot read or write the UEFI variables")]
    Io(#[from] io::Error),
    #[error("it does not contain UEFI variables; specify another path")]
    NotVariableStore,
    #[error(
        "it does not contain UEFI variables; if its data is no longer needed, clear the device with `blkdiscard -z` \
         or `dd if=/dev/zero bs=1M count=2`, and start the guest again"
    )]
    DeviceNotVariableStore,
    #[error("it is a qcow2 image, but UEFI variables must be raw; convert it with `qemu-img convert -O raw`")]
    Qcow2,
    #[error(
        "it contains variables for 2 MiB firmware, which 4 MiB firmware cannot read; empty the file (`truncate -s \
         0`) to start the guest with new variables"
    )]
    OldFirmware,
    #[error(
        "both copies of the UEFI variables are damaged; clear them (`dd if=/dev/zero bs=4k count=266 conv=notrunc \
         of=PATH`) to start the guest with new variables and its existing TPM state"
    )]
    Damaged,
    #[error("its size is {bytes} bytes, but {needed} are required")]
    TooSmall { bytes: u64, needed: u64 },
    #[error(
        "both copies of the TPM state are damaged; restore the file from a backup, or clear them (`dd if=/dev/zero \
         bs=4k seek=266 count=128 conv=notrunc of=PATH`) to start the guest with a new TPM, which cannot unlock \
         disks encrypted with the old one"
    )]
    DamagedTpm,
}

/// An open variable store and its current generation.
#[derive(Debug)]
pub struct VariableFile {
    file: File,
    generation: u64,
    /// Generation of the TPM state, once it has been read.
    tpm_generation: Option<u64>,
}

/// One of the two images, as read from the file.
enum SlotContent {
    Valid((u64, Vec<u8>)),
    /// The trailer does not match the image.
    Damaged,
    /// The image has no trailer.
    NoTrailer(Vec<u8>),
}

impl SlotContent {
    fn read(file: &File, slot_index: u64) -> io::Result<SlotContent> {
        let mut image = vec![0; IMAGE_BYTES + TRAILER_BYTES];
        let read = read_at(file, slot_index * SLOT_BYTES, &mut image)?;
        let trailer = image.split_off(IMAGE_BYTES);
        if !trailer.starts_with(TRAILER_MAGIC) {
            image.truncate(read);
            return Ok(SlotContent::NoTrailer(image));
        }
        let field_at = |offset: usize| u64::from_le_bytes(std::array::from_fn(|byte| trailer[offset + byte]));
        let generation = field_at(TRAILER_GENERATION_OFFSET);
        // The next generation must not overflow.
        let is_valid = field_at(TRAILER_CHECKSUM_OFFSET) == checksum(&image, generation)
            && generation % 2 == slot_index
            && generation < u64::MAX;
        Ok(if is_valid { SlotContent::Valid((generation, image)) } else { SlotContent::Damaged })
    }
}

/// The checksum stored in a trailer.
pub fn checksum(image: &[u8], generation: u64) -> u64 {
    let mut hasher = Xxh64::new(0);
    hasher.update(image);
    hasher.update(&generation.to_le_bytes());
    hasher.digest()
}

fn slot_offset(generation: u64) -> u64 {
    generation % 2 * SLOT_BYTES
}

/// Size of a block device or regular file.
fn file_length(mut file: &File) -> io::Result<u64> {
    file.seek(SeekFrom::End(0))
}

/// Reads until the buffer is full or the file ends.
fn read_at(file: &File, mut offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
    let mut total_read = 0;
    while total_read < bytes.len() {
        match file.read_at(&mut bytes[total_read..], offset) {
            Ok(0) => break,
            Ok(read) => (total_read, offset) = (total_read + read, offset + read as u64),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(total_read)
}

/// Checks that `start` is the beginning of a supported variable store.
pub(crate) fn check_volume_header(header: &[u8]) -> Result<(), VariablesError> {
    let (offset, signature) = VOLUME_SIGNATURE;
    let field = |offset: usize, len: usize| header.get(offset..offset + len).unwrap_or_default();
    if field(0, QCOW2_MAGIC.len()) == QCOW2_MAGIC {
        return Err(VariablesError::Qcow2);
    }
    if field(offset, signature.len()) != signature {
        return Err(VariablesError::NotVariableStore);
    }
    match <[u8; 8]>::try_from(field(VOLUME_LENGTH_OFFSET, 8)).map(u64::from_le_bytes) {
        Ok(length) if length == IMAGE_BYTES as u64 => Ok(()),
        Ok(OVMF_2M_VOLUME_BYTES) => Err(VariablesError::OldFirmware),
        _ => Err(VariablesError::NotVariableStore),
    }
}

impl VariableFile {
    /// Loads the newest intact image. Returns `None` for it if there are no variables yet.
    pub fn open(file: File) -> Result<(Self, Option<Vec<u8>>), VariablesError> {
        let bytes = file_length(&file)?;
        let is_device = !file.metadata()?.is_file();
        if is_device && bytes < FILE_BYTES {
            return Err(VariablesError::TooSmall { bytes, needed: FILE_BYTES });
        }
        let newest_copy = Self::read_newest(&file).map_err(|error| match error {
            VariablesError::NotVariableStore if is_device => VariablesError::DeviceNotVariableStore,
            error => error,
        })?;
        let (generation, image) = newest_copy.unzip();
        Ok((Self { file, generation: generation.unwrap_or(0), tpm_generation: None }, image))
    }

    fn read_newest(file: &File) -> Result<Option<(u64, Vec<u8>)>, VariablesError> {
        let first = SlotContent::read(file, 0)?;
        let (newest, is_damaged) = match (first, SlotContent::read(file, 1)?) {
            (SlotContent::Valid(first), SlotContent::Valid(second)) => {
                (Some(if first.0 > second.0 { first } else { second }), false)
            }
            (SlotContent::Valid(valid), _) | (_, SlotContent::Valid(valid)) => (Some(valid), false),
            // A write of the second image may have been interrupted.
            (SlotContent::NoTrailer(image), second_copy) => match image.iter().all(|byte| *byte == 0) {
                true => return Ok(None),
                false => {
                    check_volume_header(&image)?;
                    (
                        Some((0, image)).filter(|(_, image)| image.len() == IMAGE_BYTES),
                        matches!(second_copy, SlotContent::Damaged),
                    )
                }
            },
            (SlotContent::Damaged, _) => (None, true),
        };
        let rejection = if is_damaged { VariablesError::Damaged } else { VariablesError::NotVariableStore };
        newest.ok_or(rejection).map(Some)
    }

    /// Generation of the next [`write`](Self::write). Generations alternate between the two slots.
    pub fn next_generation(&self) -> u64 {
        self.generation + 1
    }

    /// Overwrites the older image, given the blocks that differ from two generations ago and the checksum of the whole
    /// image. The image is durable on return.
    pub fn write(&mut self, blocks: &[(usize, Vec<u8>)], checksum: u64) -> io::Result<()> {
        let generation = self.next_generation();
        let slot = slot_offset(generation);
        for (number, block) in blocks {
            self.file.write_all_at(block, slot + (number * BLOCK_BYTES) as u64)?;
        }
        let mut trailer = vec![0; BLOCK_BYTES];
        trailer[..8].copy_from_slice(TRAILER_MAGIC);
        trailer[TRAILER_GENERATION_OFFSET..TRAILER_CHECKSUM_OFFSET].copy_from_slice(&generation.to_le_bytes());
        trailer[TRAILER_CHECKSUM_OFFSET..TRAILER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        self.file.write_all_at(&trailer, slot + IMAGE_BYTES as u64)?;
        self.file.sync_data()?;
        self.generation = generation;
        Ok(())
    }

    /// Reads the TPM state. Returns `None` if none has been written.
    pub fn read_tpm(&mut self) -> Result<Option<Vec<u8>>, VariablesError> {
        let (generation, secrets) = tpm::read_newest(&self.file)?.unzip();
        self.tpm_generation = Some(generation.unwrap_or(0));
        Ok(secrets)
    }

    /// Overwrites the older copy of the TPM state. It is durable on return.
    pub fn write_tpm(&mut self, secrets: &[u8]) -> io::Result<()> {
        if self.tpm_generation.is_none() {
            self.read_tpm().map_err(io::Error::other)?;
        }
        let generation = self.tpm_generation.unwrap_or(0) + 1;
        tpm::write(&self.file, generation, secrets)?;
        self.tpm_generation = Some(generation);
        Ok(())
    }
}

/// Creates the file if it does not exist. Never modifies an existing file, so a delayed call is safe.
pub fn create_if_missing(path: &Path) -> io::Result<()> {
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    fn image(mark: u8) -> Vec<u8> {
        let mut image = vec![0xff; IMAGE_BYTES];
        image[..0x48].fill(0);
        image[VOLUME_LENGTH_OFFSET..][..8].copy_from_slice(&(IMAGE_BYTES as u64).to_le_bytes());
        image[0x28..0x2c].copy_from_slice(b"_FVH");
        image[0x5000] = mark;
        image
    }

    struct TestStore(tempfile::TempDir);

    impl TestStore {
        fn new(content: &[u8]) -> Self {
            let store = Self(tempfile::tempdir().unwrap());
            store.fill(content);
            store
        }

        fn path(&self) -> PathBuf {
            self.0.path().join("vars")
        }

        fn fill(&self, content: &[u8]) {
            fs::write(self.path(), content).unwrap();
        }

        fn open(&self) -> Result<(VariableFile, Option<Vec<u8>>), VariablesError> {
            VariableFile::open(OpenOptions::new().read(true).write(true).open(self.path())?)
        }

        fn write(&self, mark: u8) {
            let (mut file, _) = self.open().unwrap();
            let image = image(mark);
            let blocks: Vec<_> = image.chunks(BLOCK_BYTES).map(<[u8]>::to_vec).enumerate().collect();
            file.write(&blocks, checksum(&image, file.next_generation())).unwrap();
        }
    }

    #[test]
    fn the_newest_variables_are_found() {
        // A new file, a file from another hypervisor, and a zeroed device.
        for (content, found) in [(vec![], None), (image(0), Some(image(0))), (vec![0; FILE_BYTES as usize], None)] {
            let store = TestStore::new(&content);
            create_if_missing(&store.path()).unwrap();
            assert!(store.open().unwrap().1 == found, "existing contents are preserved");
            for mark in 1..5 {
                store.write(mark);
                assert!(store.open().unwrap().1 == Some(image(mark)));
            }
            assert_eq!(fs::metadata(store.path()).unwrap().len(), FILE_BYTES);
        }
        let store = TestStore::new(&[]);
        fs::remove_file(store.path()).unwrap();
        create_if_missing(&store.path()).unwrap();
        assert!(store.open().unwrap().1.is_none());
    }

    /// After any partial write, the file holds the previous image or the new one.
    #[test]
    fn torn_write_leaves_an_intact_image() {
        for (content, former) in [(image(0), 0), (image(0), 1), (image(0), 2), (vec![], 3), (vec![], 4)] {
            let store = TestStore::new(&content);
            (1..=former).for_each(|mark| store.write(mark));
            let before = fs::read(store.path()).unwrap();
            store.write(9);
            let after = fs::read(store.path()).unwrap();
            let old = |offset: usize| before.get(offset..offset + BLOCK_BYTES).unwrap_or(&[0; BLOCK_BYTES]);
            let changed = |offset: &usize| *old(*offset) != after[*offset..offset + BLOCK_BYTES];
            let pieces: Vec<usize> = (0..after.len()).step_by(BLOCK_BYTES).filter(changed).collect();
            for missing in &pieces {
                let mut torn = after.clone();
                torn[*missing..missing + BLOCK_BYTES].copy_from_slice(old(*missing));
                store.fill(&torn);
                assert!(store.open().unwrap().1 == Some(image(former)), "after {former}, without {missing:#x}");
            }
            assert!(!pieces.is_empty());
        }
    }

    #[test]
    fn invalid_store_is_rejected_with_a_reason() {
        let rejection =
            |content: &[u8]| TestStore::new(content).open().expect_err("not a valid variable store").to_string();
        assert!(rejection(&[7; 9000]).contains("does not contain UEFI variables"));
        assert!(rejection(b"QFI\xfb and more").contains("qemu-img convert"));
        assert!(rejection(&image(0)[..9000]).contains("does not contain UEFI variables"), "truncated image");
        let mut old = image(0);
        old.truncate(OVMF_2M_VOLUME_BYTES as usize);
        old[VOLUME_LENGTH_OFFSET..][..8].copy_from_slice(&OVMF_2M_VOLUME_BYTES.to_le_bytes());
        assert!(rejection(&old).contains("2 MiB"));
        let mut damaged = vec![0xff; FILE_BYTES as usize];
        for slot in [0, SLOT_BYTES as usize] {
            damaged[slot + IMAGE_BYTES..][..8].copy_from_slice(TRAILER_MAGIC);
        }
        assert!(rejection(&damaged).contains("damaged"));
        // The maximum generation has no successor.
        let image = image(0);
        let last =
            [&image[..], TRAILER_MAGIC, &u64::MAX.to_le_bytes(), &checksum(&image, u64::MAX).to_le_bytes()].concat();
        let second = [&vec![0; SLOT_BYTES as usize][..], &last].concat();
        assert!(TestStore::new(&second).open().unwrap().1.is_none());
    }
}
