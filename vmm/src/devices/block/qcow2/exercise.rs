//! Opens arbitrary bytes as an image and runs requests on it, for fuzzing and the malicious-image tests. Must return
//! for any input.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use vmm_control::DiskFormat;

use super::chain::{CheckedChain, Layer};
use super::driver::IoEngine;
use super::{Image, ImageError};

/// The maximum transfer size of one step.
const MAX_STEP_BYTES: u64 = 1 << 20;

/// One request. Offsets are taken modulo the disk size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Read { offset: u64, len: u32 },
    Write { offset: u64, len: u32, byte: u8 },
    Zero { offset: u64, len: u32, unmap: bool },
    Discard { offset: u64, len: u32 },
    Flush,
}

/// Opens `bytes` as an image in memory.
pub fn open_bytes(bytes: &[u8]) -> Result<Image, ImageError> {
    Image::new(check_bytes(bytes, None)?, IoEngine::Inline)
}

pub(super) fn check_bytes(bytes: &[u8], alignment: Option<usize>) -> Result<CheckedChain, ImageError> {
    let read_error = |source: std::io::Error| ImageError::Read { path: PathBuf::from("memory"), source };
    let flags = rustix::fs::MemfdFlags::CLOEXEC;
    let memfd = rustix::fs::memfd_create("image", flags).map_err(|e| read_error(e.into()))?;
    let mut file = File::from(memfd);
    file.write_all(bytes).map_err(read_error)?;
    CheckedChain::new(vec![Layer::new("/memory".into(), DiskFormat::Qcow2, file, alignment)], false)
}

/// Executes `steps` on two copies of the image, of which one has 4 KiB sectors. Returns how many succeeded on the copy
/// that failed more often.
pub fn exercise(bytes: &[u8], steps: &[Step]) -> Result<usize, ImageError> {
    let count_successes = |alignment| {
        let image = Image::new(check_bytes(bytes, alignment)?, IoEngine::Inline)?;
        Ok::<_, ImageError>(steps.iter().filter(|step| execute(&image, **step).is_ok()).count())
    };
    Ok(count_successes(None)?.min(count_successes(Some(4096))?))
}

fn execute(image: &Image, step: Step) -> std::io::Result<()> {
    let (Step::Read { offset, len }
    | Step::Write { offset, len, .. }
    | Step::Zero { offset, len, .. }
    | Step::Discard { offset, len }) = step
    else {
        return image.flush();
    };
    let offset = offset / 512 % (image.bytes() / 512).max(1) * 512;
    let len = u64::from(len).clamp(1, MAX_STEP_BYTES).next_multiple_of(512).min(image.bytes() - offset);
    match step {
        Step::Read { .. } => image.read(offset, &mut vec![0; len as usize]),
        Step::Write { byte, .. } => image.write(offset, &vec![byte; len as usize]),
        Step::Zero { unmap: true, .. } => image.unmap_to_zeros(offset, len),
        Step::Zero { unmap: false, .. } => image.write_zeros(offset, len),
        _ => image.discard(offset, len),
    }
}
