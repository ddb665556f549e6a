//! Extracts the ELF kernel from a bzImage, so that hosts can boot it through its PVH entry. An emulated CPU takes four
//! seconds to decompress Debian's xz kernel, and this machine a tenth of a second. The header fields are from the
//! kernel's Documentation/arch/x86/boot.rst.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{run_filter, tree};
use crate::paths::LabDir;

const SETUP_SECTS_OFFSET: usize = 0x1f1;
const HEADER_MAGIC_RANGE: std::ops::Range<usize> = 0x202..0x206;
const PAYLOAD_OFFSET_FIELD: usize = 0x248;
const PAYLOAD_LENGTH_FIELD: usize = 0x24c;
const DEFAULT_SETUP_SECTORS: usize = 4;

/// Magic bytes of each compression format, with its decompressor.
const DECOMPRESSORS: &[(&[u8], &[&str])] = &[
    (b"\xfd7zXZ", &["xz", "-dc", "--single-stream"]),
    (b"\x1f\x8b", &["gzip", "-dc"]),
    (b"\x02\x21\x4c\x18", &["lz4", "-dc"]),
    (b"\x28\xb5\x2f\xfd", &["zstd", "-dcq"]),
];

/// Returns the cached, decompressed kernel, or the bzImage itself if its compression is unknown.
pub(crate) fn extract_elf(dir: &LabDir, bz_image: &Path) -> Result<PathBuf> {
    let name = bz_image.file_name().context("the kernel path has no file name")?.to_string_lossy();
    let path = dir.images().join(format!("{name}.elf"));
    if path.exists() {
        return Ok(path);
    }
    let image = tree::read(bz_image)?;
    let payload = compressed_payload(&image).with_context(|| format!("{} is not a bzImage", bz_image.display()))?;
    let Some((_, decompressor)) = DECOMPRESSORS.iter().find(|(magic, _)| payload.starts_with(magic)) else {
        return Ok(bz_image.to_owned());
    };
    let kernel = run_filter(decompressor, payload).with_context(|| format!("unpack {}", bz_image.display()))?;
    crate::paths::write_atomically(&path, &kernel)?;
    Ok(path)
}

/// The compressed kernel. It follows the setup sectors and ends with a four-byte size, which is stripped.
fn compressed_payload(image: &[u8]) -> Option<&[u8]> {
    let u32_at = |at: usize| {
        let bytes = image.get(at..at + 4)?;
        usize::try_from(u32::from_le_bytes(bytes.try_into().ok()?)).ok()
    };
    if image.get(HEADER_MAGIC_RANGE)? != b"HdrS" {
        return None;
    }
    let setup_sectors = match usize::from(*image.get(SETUP_SECTS_OFFSET)?) {
        0 => DEFAULT_SETUP_SECTORS,
        count => count,
    };
    let payload_start = u32_at(PAYLOAD_OFFSET_FIELD)?.checked_add((setup_sectors + 1) * 512)?;
    let packed = image.get(payload_start..payload_start.checked_add(u32_at(PAYLOAD_LENGTH_FIELD)?)?)?;
    let (packed, _size) = packed.split_last_chunk::<4>()?;
    Some(packed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(payload: &[u8], length: u32) -> Vec<u8> {
        let mut image = vec![0; 1024];
        image[0x1f1] = 1;
        image[0x202..0x206].copy_from_slice(b"HdrS");
        image[0x248..0x24c].copy_from_slice(&16u32.to_le_bytes());
        image[0x24c..0x250].copy_from_slice(&length.to_le_bytes());
        image.extend_from_slice(&[0; 16]);
        image.extend_from_slice(payload);
        image
    }

    #[test]
    fn the_payload_lies_behind_the_setup_sectors() {
        assert_eq!(compressed_payload(&image(b"kernel\0\0\0\0", 10)), Some(&b"kernel"[..]));
    }

    #[test]
    fn out_of_bounds_header_is_rejected() {
        for length in [u32::MAX, 3, 11] {
            assert_eq!(compressed_payload(&image(b"kernel\0\0\0\0", length)), None, "{length}");
        }
        assert_eq!(compressed_payload(b"short"), None);
        assert_eq!(compressed_payload(&[0; 4096]), None);
    }
}
