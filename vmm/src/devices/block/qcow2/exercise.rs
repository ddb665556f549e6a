//! Opens arbitrary bytes as an image and runs requests on it, for fuzzing and the malicious-image tests. Must return
//! for any input.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use nix::poll::{PollTimeout, poll};
use vmm_control::DiskFormat;

use super::super::backend::{Backend, Io};
use super::super::uring::Ring;
use super::super::worker::{Buffers, Medium, Work};
use super::chain::{Checked, Layer};
use super::{Image, ImageError, driver};
use crate::event_notifier::readable;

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
    check_bytes(bytes)?.into_image()
}

pub(super) fn check_bytes(bytes: &[u8]) -> Result<Checked, ImageError> {
    let failed = |source: std::io::Error| ImageError::Read { path: PathBuf::from("memory"), source };
    let flags = rustix::fs::MemfdFlags::CLOEXEC;
    let memory = rustix::fs::memfd_create("image", flags).map_err(|e| failed(e.into()))?;
    let mut file = File::from(memory);
    file.write_all(bytes).map_err(failed)?;
    Checked::new(vec![Layer::new("/memory".into(), DiskFormat::Qcow2, file, None)], false)
}

/// Executes `steps` with both drivers, each on its own copy of the image. Returns how many succeeded with the driver
/// that failed more often.
pub fn exercise(bytes: &[u8], steps: &[Step]) -> Result<usize, ImageError> {
    let image = open_bytes(bytes)?;
    let succeeded = count_successes(steps, image.bytes(), |work| image.carry_out(work));
    let Ok(ring) = Ring::new() else { return Ok(succeeded) };
    let mut backend = driver::open(check_bytes(bytes)?, ring)?;
    Ok(succeeded.min(count_successes(steps, image.bytes(), |work| run_to_completion(&mut *backend, work))))
}

fn count_successes(steps: &[Step], disk_bytes: u64, mut execute: impl FnMut(&Work) -> i64) -> usize {
    let range = |offset: u64, len: u32| {
        let offset = offset / 512 % (disk_bytes / 512).max(1) * 512;
        (offset, u64::from(len).clamp(1, MAX_STEP_BYTES).next_multiple_of(512).min(disk_bytes - offset))
    };
    let succeeds = |step: &&Step| {
        let mut data = Vec::new();
        let mut transfer = |offset, len, byte: u8| {
            let (offset, len) = range(offset, len);
            data = vec![byte; len as usize];
            (offset, Buffers(vec![libc::iovec { iov_base: data.as_mut_ptr().cast(), iov_len: data.len() }]))
        };
        let work = match **step {
            Step::Read { offset, len } => {
                let (offset, buffers) = transfer(offset, len, 0);
                Work::Read { offset, buffers }
            }
            Step::Write { offset, len, byte } => {
                let (offset, buffers) = transfer(offset, len, byte);
                Work::Write { offset, buffers, durable: false }
            }
            Step::Zero { offset, len, unmap } => {
                let (offset, len) = range(offset, len);
                Work::Zero { offset, len, unmap }
            }
            Step::Discard { offset, len } => {
                let (offset, len) = range(offset, len);
                Work::Discard { offset, len }
            }
            Step::Flush => Work::Flush,
        };
        execute(&work) >= 0
    };
    steps.iter().filter(succeeds).count()
}

/// Returns the bytes transferred or a negative errno. The buffers of `work` must be valid.
pub(super) fn run_to_completion(backend: &mut dyn Backend, work: &Work) -> i64 {
    let io = match *work {
        Work::Read { offset, ref buffers } => Io::Read { offset, buffers: &buffers.0 },
        Work::Write { offset, ref buffers, durable } => Io::Write { offset, buffers: &buffers.0, durable },
        Work::Flush => Io::Flush,
        Work::Settle => Io::Settle,
        Work::Discard { offset, len } => Io::Discard { offset, len },
        Work::Zero { offset, len, unmap } => Io::Zero { offset, len, unmap },
    };
    // SAFETY: this function returns only after the completion.
    if let Err(error) = unsafe { backend.start(0, io) } {
        return -i64::from(error.raw_os_error().unwrap_or(libc::EIO));
    }
    // `reap` retries a failed submission.
    let _ = backend.submit();
    let mut ended = Vec::new();
    while ended.is_empty() {
        let _ = poll(&mut [readable(backend.completions())], PollTimeout::NONE);
        backend.reap(&mut ended);
    }
    ended[0].result
}
