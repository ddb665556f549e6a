//! Divides work on guest RAM among threads. Zeroing it on one thread would delay the start, the reset and the
//! migration of a large guest.

use std::io;
use std::ops::Range;

use rustix::thread::{Pid, gettid, sched_getaffinity};

use crate::sandbox::ThreadRole;

/// More threads would only compete for memory bandwidth.
const MAX_THREADS: u32 = 16;

/// Calls `job` on ranges that cover `0..bytes` and are aligned to `granule`, and waits for all calls. Returns the ids
/// of the threads, and the first error.
pub(super) fn for_each_range(
    bytes: u64,
    granule: u64,
    job: impl Fn(Range<u64>) -> io::Result<()> + Clone + Send + 'static,
) -> (Vec<Pid>, io::Result<()>) {
    let threads = sched_getaffinity(None).map_or(1, |cpus| cpus.count()).clamp(1, MAX_THREADS);
    let bytes_per_thread = bytes.div_ceil(threads.into()).next_multiple_of(granule).max(granule);
    let spawn = |start: u64| {
        let job = job.clone();
        ThreadRole::Prefault.spawn("", move || (gettid(), job(start..bytes.min(start + bytes_per_thread))))
    };
    let spawned: Vec<_> = (0..bytes).step_by(bytes_per_thread as usize).map(spawn).collect();
    let (mut thread_ids, mut result) = (Vec::new(), Ok(()));
    for thread in spawned {
        match thread.and_then(|thread| thread.join().map_err(|_| io::Error::other("a thread panicked"))) {
            Ok((id, outcome)) => {
                thread_ids.push(id);
                result = result.and(outcome);
            }
            Err(error) => result = result.and(Err(error)),
        }
    }
    (thread_ids, result)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[cfg(target_env = "gnu")]
    fn malloc_arenas() -> usize {
        let (mut text, mut len) = (std::ptr::null_mut(), 0);
        // SAFETY: closing the stream sets `text` to a string of its own, which is freed after its last use.
        unsafe {
            let stream = libc::open_memstream(&raw mut text, &raw mut len);
            assert_eq!((libc::malloc_info(0, stream), libc::fclose(stream)), (0, 0));
            let arenas = std::ffi::CStr::from_ptr(text).to_string_lossy().matches("<heap nr").count();
            libc::free(text.cast());
            arenas
        }
    }

    /// These threads run before the sandbox. A later thread would reuse their arena, and be killed when it trims it.
    #[cfg(target_env = "gnu")]
    #[test]
    fn the_threads_create_no_malloc_arena() {
        let before = malloc_arenas();
        let allocate = |_| {
            std::hint::black_box(vec![1u8; 64]);
            Ok(())
        };
        for_each_range(16, 1, allocate).1.unwrap();
        assert_eq!(malloc_arenas(), before);
    }

    #[test]
    fn aligned_ranges_cover_everything_once_despite_an_error() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = Arc::clone(&seen);
        let (_, result) = for_each_range(7 * 8, 8, move |range| {
            assert_eq!((range.start % 8, range.end % 8), (0, 0));
            record.lock().unwrap().extend(range.clone());
            if range.start == 0 { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
        });
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::OutOfMemory);
        seen.lock().unwrap().sort_unstable();
        assert_eq!(*seen.lock().unwrap(), (0..56).collect::<Vec<u64>>());
    }
}
