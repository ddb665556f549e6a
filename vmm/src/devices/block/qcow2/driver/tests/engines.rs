//! What each I/O engine needs from its host.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, TargetArch};
use vmm_control::{DiskConfig, DiskFormat};

use super::super::IoEngine;
use crate::devices::block::disk::{FileInfo, OpenDisk, ReopenError, reopen};
use crate::devices::block::pool::{MAX_THREADS, ThreadPool};
use crate::devices::block::qcow2::Image;
use crate::devices::block::qcow2::exercise::check_bytes;
use crate::devices::block::qcow2::hostile_tests::image;
use crate::devices::block::qcow2::interop_tests::Images;
use crate::devices::block::{BlockConfig, DiskFiles};
use crate::sandbox::{ThreadRole, filter_this_thread};

#[test]
fn worker_threads_keep_64_blocking_calls_in_flight() {
    let (pool, storage) = (ThreadPool::new(MAX_THREADS).unwrap(), Arc::new(Mutex::new(())));
    let (_hung, (started, starts)) = (storage.lock().unwrap(), mpsc::channel());
    for token in 0..64 {
        let (storage, started) = (Arc::clone(&storage), started.clone());
        let job = move || {
            started.send(()).unwrap();
            i64::from(storage.lock().is_ok())
        };
        pool.start(token, Box::new(job));
    }
    // The pool grows on the disk thread, where a forbidden call kills the process.
    let submit = move || {
        filter_this_thread(ThreadRole::Disk);
        pool.submit();
        pool
    };
    // See `the_seccomp_filters_allow_every_operation`.
    drop(vec![vec![1u8; 64 << 10]; 64]);
    let _pool = ThreadRole::Disk.spawn("", submit).unwrap().join().unwrap();
    (0..64).for_each(|_| starts.recv_timeout(Duration::from_secs(120)).expect("a call waits for another"));
}

/// A forbidden call kills the process. `Inline` makes the calls of a worker on the filtered thread.
#[test]
fn the_seccomp_filters_allow_every_operation() {
    // glibc reads a file in /proc when it first shrinks a secondary arena, which only a test process has.
    drop(vec![vec![1u8; 64 << 10]; 64]);
    for (role, engine) in [
        (ThreadRole::Disk, IoEngine::Uring),
        (ThreadRole::Disk, IoEngine::Threads),
        (ThreadRole::DiskWorker, IoEngine::Inline),
    ] {
        let image = Image::new(check_bytes(&image(), Some(4096)).unwrap(), engine).unwrap();
        let requests = move || {
            filter_this_thread(role);
            let mut found = [0; 512];
            image.write(512, &[7; 12 << 10]).unwrap();
            image.discard(1024, 12 << 10).unwrap();
            image.drain().unwrap();
            image.read(512, &mut found).unwrap();
            found
        };
        assert_eq!(role.spawn("", requests).unwrap().join().unwrap(), [7; 512]);
    }
}

/// Runs `body` on a new thread, on which these system calls fail with EPERM.
fn with_denied_calls(calls: &[i64], body: impl FnOnce(&BlockConfig) + Send) {
    let images = Images::new();
    let path = images.path("disk.qcow2");
    images.qemu_img(&["create", "-f", "qcow2", "disk.qcow2", "1M"]);
    let config = BlockConfig::from(&DiskConfig { path, format: DiskFormat::Qcow2, ..DiskConfig::default() });
    let rules = calls.iter().map(|call| (*call, Vec::new())).collect();
    let denied = SeccompAction::Errno(libc::EPERM as u32);
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, denied, TargetArch::x86_64);
    let program = filter.and_then(BpfProgram::try_from).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            seccompiler::apply_filter(&program).unwrap();
            body(&config);
        });
    });
}

#[test]
fn a_disk_falls_back_to_worker_threads_if_io_uring_is_disabled() {
    with_denied_calls(&[libc::SYS_io_uring_setup], |config| {
        let disk = OpenDisk::open(config, &DiskFiles::by_path()).unwrap();
        assert_eq!(disk.into_backend("data").unwrap().name(), "qcow2 on worker threads");
    });
}

#[test]
fn a_failure_to_start_worker_threads_is_not_reported_as_a_changed_disk() {
    with_denied_calls(&[libc::SYS_io_uring_setup, libc::SYS_clone, libc::SYS_clone3], |config| {
        let facts = FileInfo { bytes: 1 << 20, is_device: false, block_bytes: 512, can_discard: true };
        let error = reopen(config, &DiskFiles::by_path(), facts).err();
        assert!(matches!(error, Some(ReopenError::Open(_))), "{error:?}");
    });
}
