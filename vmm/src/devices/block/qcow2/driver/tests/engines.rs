//! What each I/O engine needs from its host.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use super::super::IoEngine;
use super::super::kernel::THREADS;
use crate::devices::block::pool::ThreadPool;
use crate::devices::block::qcow2::Image;
use crate::devices::block::qcow2::exercise::check_bytes;
use crate::devices::block::qcow2::hostile_tests::image;
use crate::sandbox::{Role, filter_this_thread};

#[test]
fn worker_threads_keep_32_blocking_calls_in_flight() {
    let (pool, storage) = (ThreadPool::new(THREADS).unwrap(), Arc::new(Mutex::new(())));
    let (_hung, (started, starts)) = (storage.lock().unwrap(), mpsc::channel());
    for token in 0..32 {
        let (storage, started) = (Arc::clone(&storage), started.clone());
        let job = move || {
            started.send(()).unwrap();
            i64::from(storage.lock().is_ok())
        };
        pool.start(token, Box::new(job));
    }
    pool.submit();
    (0..32).for_each(|_| starts.recv_timeout(Duration::from_secs(120)).expect("a call waits for another"));
}

/// A forbidden call kills the process. `Inline` makes the calls of a worker on the filtered thread.
#[test]
fn the_seccomp_filters_allow_every_operation() {
    // glibc reads a file in /proc when it first shrinks a secondary arena, which only a test process has.
    drop(vec![vec![1u8; 64 << 10]; 64]);
    for (role, engine) in
        [(Role::Disk, IoEngine::Uring), (Role::Disk, IoEngine::Threads), (Role::DiskWorker, IoEngine::Inline)]
    {
        let image = Image::new(check_bytes(&image(), Some(4096)).unwrap(), engine).unwrap();
        let requests = move || {
            filter_this_thread(role);
            let mut found = [0; 512];
            image.write(512, &[7; 12 << 10]).unwrap();
            image.discard(1024, 12 << 10).unwrap();
            image.settle().unwrap();
            image.read(512, &mut found).unwrap();
            found
        };
        assert_eq!(role.spawn("", requests).unwrap().join().unwrap(), [7; 512]);
    }
}
