//! Persistent TPM state: seeds, keys and counters. It is stored in the UEFI variable file, so that both are moved,
//! exported and backed up together: a disk that was encrypted with one TPM cannot be unlocked with another.
//!
//! ```text
//! 0x10_A000  copy of even generations, at most 256 KiB      0x14_A000  copy of odd generations
//! copy: "QUORTPM2" | generation u64 | bytes u64 | xxh64 of the content and the generation u64, little endian | content
//! ```

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::{FILE_BYTES, VariablesError, checksum, file_length, read_at};

const GENERATION_OFFSET: usize = 8;
const LENGTH_OFFSET: usize = 16;
const CHECKSUM_OFFSET: usize = 24;

const MAGIC: &[u8; 8] = b"QUORTPM2";
const HEADER_BYTES: usize = 32;
const SLOT_BYTES: u64 = 256 << 10;
/// Larger than the 173 KiB that libtpms reserves for its state.
pub const MAX_TPM_BYTES: usize = SLOT_BYTES as usize - HEADER_BYTES;
/// Minimum size of a block device.
const END_OFFSET: u64 = FILE_BYTES + 2 * SLOT_BYTES;

fn slot_offset(generation: u64) -> u64 {
    FILE_BYTES + generation % 2 * SLOT_BYTES
}

enum SlotContent {
    Valid(u64, Vec<u8>),
    Damaged,
    /// Never written.
    Blank,
}

fn read_slot(file: &File, slot_index: u64) -> io::Result<SlotContent> {
    let mut header = [0; HEADER_BYTES];
    read_at(file, slot_offset(slot_index), &mut header)?;
    if !header.starts_with(MAGIC) {
        return Ok(SlotContent::Blank);
    }
    let field = |offset: usize| u64::from_le_bytes(std::array::from_fn(|byte| header[offset + byte]));
    let (generation, bytes) = (field(GENERATION_OFFSET), field(LENGTH_OFFSET));
    if bytes > MAX_TPM_BYTES as u64 || generation % 2 != slot_index || generation == u64::MAX {
        return Ok(SlotContent::Damaged);
    }
    let mut content = vec![0; bytes as usize];
    read_at(file, slot_offset(slot_index) + HEADER_BYTES as u64, &mut content)?;
    Ok(match checksum(&content, generation) == field(CHECKSUM_OFFSET) {
        true => SlotContent::Valid(generation, content),
        false => SlotContent::Damaged,
    })
}

/// Returns the newest intact state and its generation.
pub(super) fn read_newest(file: &File) -> Result<Option<(u64, Vec<u8>)>, VariablesError> {
    if !file.metadata()?.is_file() && file_length(file)? < END_OFFSET {
        return Err(VariablesError::TooSmall { bytes: file_length(file)?, needed: END_OFFSET });
    }
    match (read_slot(file, 0)?, read_slot(file, 1)?) {
        (SlotContent::Valid(first, _), SlotContent::Valid(second, content)) if second > first => {
            Ok(Some((second, content)))
        }
        (SlotContent::Valid(generation, content), _) | (_, SlotContent::Valid(generation, content)) => {
            Ok(Some((generation, content)))
        }
        // The first write (generation 1, in the odd slot) never completed, so it was never acknowledged.
        (SlotContent::Blank, _) => Ok(None),
        (SlotContent::Damaged, _) => Err(VariablesError::DamagedTpm),
    }
}

pub(super) fn write(file: &File, generation: u64, content: &[u8]) -> io::Result<()> {
    if content.len() > MAX_TPM_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the TPM state exceeds 256 KiB"));
    }
    let mut copy = MAGIC.to_vec();
    for field in [generation, content.len() as u64, checksum(content, generation)] {
        copy.extend(field.to_le_bytes());
    }
    copy.extend(content);
    file.write_all_at(&copy, slot_offset(generation))?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, OpenOptions};
    use std::path::Path;

    use super::super::VariableFile;
    use super::*;

    fn open(path: &Path) -> VariableFile {
        VariableFile::open(OpenOptions::new().read(true).write(true).open(path).unwrap()).unwrap().0
    }

    #[test]
    fn torn_write_preserves_previous_state() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("vars");
        fs::write(&path, []).unwrap();
        assert_eq!(open(&path).read_tpm().unwrap(), None);
        let mut former: Option<Vec<u8>> = None;
        for round in 1..6 {
            let before = fs::read(&path).unwrap();
            let secrets = vec![round; 1000 * usize::from(round)];
            // A write without a prior read must not overwrite the newest copy either.
            open(&path).write_tpm(&secrets).unwrap();
            let after = fs::read(&path).unwrap();
            assert_eq!(open(&path).read_tpm().unwrap().as_ref(), Some(&secrets));
            let start = slot_offset(u64::from(round)) as usize;
            for cut in [1, 8, 31, 32, 33, secrets.len()] {
                let mut torn = before.clone();
                torn.resize(after.len(), 0);
                torn[start..start + cut].copy_from_slice(&after[start..start + cut]);
                fs::write(&path, &torn).unwrap();
                assert_eq!(open(&path).read_tpm().unwrap(), former, "round {round}, {cut} bytes");
            }
            fs::write(&path, &after).unwrap();
            former = Some(secrets);
        }
    }

    #[test]
    fn damaged_state_is_not_treated_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("vars");
        fs::write(&path, []).unwrap();
        let mut file = open(&path);
        file.write_tpm(b"one").unwrap();
        file.write_tpm(b"two").unwrap();
        assert!(file.write_tpm(&vec![0; MAX_TPM_BYTES + 1]).is_err());
        let mut bytes = fs::read(&path).unwrap();
        for generation in [1, 2] {
            bytes[slot_offset(generation) as usize + HEADER_BYTES] ^= 1;
        }
        fs::write(&path, &bytes).unwrap();
        let message = open(&path).read_tpm().unwrap_err().to_string();
        assert!(message.contains("damaged") && message.contains("seek=266 count=128"), "{message}");
        // Verify the offsets in the error message.
        assert_eq!((FILE_BYTES, END_OFFSET), (266 * 4096, (266 + 128) * 4096));
        bytes[FILE_BYTES as usize..].fill(0);
        fs::write(&path, &bytes).unwrap();
        assert_eq!(open(&path).read_tpm().unwrap(), None);
    }
}
