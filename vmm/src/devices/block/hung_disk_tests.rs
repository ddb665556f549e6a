//! Tests quiescing a hung disk (docs/design/hazards.md, *late write*). The hang comes from a backend whose completions
//! the test controls, or from an empty pipe under the real io_uring.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use virtio_bindings::virtio_blk::{VIRTIO_BLK_F_FLUSH, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT, VIRTIO_BLK_T_WRITE_ZEROES};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::backend::{Backend, Completion, Io, RequestId};
use super::pending::ERESTARTSYS;
use super::tests::{DISK_BYTES, Guest, NO_STATUS, OK, guest_on, guest_with, pattern};
use super::uring::Uring;
use crate::lease::quiesce::{DrainResult, Quiesce, QuiesceError};
use crate::sync::locked;
use crate::virtio::testing::{Buffer, TEST_TIMEOUT};

/// A backend whose completions the test controls.
pub(crate) struct Hanging {
    shared: Arc<Mutex<Held>>,
    completions: EventFd,
}

#[derive(Default)]
struct Held {
    /// (token, bytes it would transfer, durable, is a flush)
    requests: Vec<(RequestId, i64, bool, bool)>,
    ended: VecDeque<Completion>,
    /// Whether cancellation succeeds.
    cancellable: bool,
    closed: bool,
    /// Behaves like a qcow2 image on a file with O_DIRECT.
    caches_only_in_process: bool,
}

pub(crate) struct Remote {
    shared: Arc<Mutex<Held>>,
    completions: EventFd,
}

pub(crate) fn hanging() -> (Box<Hanging>, Remote) {
    let shared = Arc::new(Mutex::new(Held::default()));
    let completions = EventFd::new(EFD_NONBLOCK).unwrap();
    let remote = Remote { shared: shared.clone(), completions: completions.try_clone().unwrap() };
    (Box::new(Hanging { shared, completions }), remote)
}

impl Backend for Hanging {
    fn name(&self) -> &'static str {
        "hanging"
    }
    fn caches_only_in_process(&self) -> bool {
        locked(&self.shared).caches_only_in_process
    }
    fn completions(&self) -> &EventFd {
        &self.completions
    }
    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        let (bytes, durable, flush) = match io {
            Io::Read { buffers, .. } => (buffers.iter().map(|b| b.iov_len as i64).sum(), false, false),
            Io::Write { buffers, durable, .. } => (buffers.iter().map(|b| b.iov_len as i64).sum(), durable, false),
            Io::Flush | Io::Drain => (0, false, true),
            _ => (0, false, false),
        };
        locked(&self.shared).requests.push((token, bytes, durable, flush));
        Ok(())
    }
    fn submit(&mut self) -> io::Result<()> {
        Ok(())
    }
    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        let mut held = locked(&self.shared);
        if held.cancellable {
            held.requests.retain(|(token, ..)| !tokens.contains(token));
            held.ended
                .extend(tokens.iter().map(|token| Completion { token: *token, result: -i64::from(libc::ECANCELED) }));
            self.completions.write(1).unwrap();
        }
        Ok(())
    }
    fn reap(&mut self, ended: &mut Vec<Completion>) {
        let _ = self.completions.read();
        ended.extend(locked(&self.shared).ended.drain(..));
    }
}

impl Drop for Hanging {
    fn drop(&mut self) {
        locked(&self.shared).closed = true;
    }
}

impl Remote {
    fn held(&self) -> usize {
        locked(&self.shared).requests.len()
    }

    /// Whether every held write is durable.
    pub(crate) fn all_durable(&self) -> bool {
        locked(&self.shared).requests.iter().all(|(_, _, durable, _)| *durable)
    }

    /// Completes all held requests successfully.
    pub(crate) fn finish(&self) {
        let mut held = locked(&self.shared);
        let all = std::mem::take(&mut held.requests);
        held.ended.extend(all.into_iter().map(|(token, result, ..)| Completion { token, result }));
        self.completions.write(1).unwrap();
    }

    /// Completes all held requests with this error.
    pub(super) fn fail(&self, errno: i32) {
        let mut held = locked(&self.shared);
        let all = std::mem::take(&mut held.requests);
        held.ended.extend(all.into_iter().map(|(token, ..)| Completion { token, result: -i64::from(errno) }));
        self.completions.write(1).unwrap();
    }

    pub(crate) fn wait_held(&self, count: usize) {
        let until = Instant::now() + TEST_TIMEOUT;
        while self.held() != count {
            assert!(Instant::now() < until, "{} held, expected {count}", self.held());
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Remote {
    /// Waits until the only request is a flush.
    pub(crate) fn wait_flush(&self) {
        let until = Instant::now() + TEST_TIMEOUT;
        while !matches!(locked(&self.shared).requests[..], [(_, _, _, true)]) {
            assert!(Instant::now() < until, "no flush");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// A drain that times out reports this gauge, which the disk thread updates after the backend has the requests.
fn wait_in_flight(guest: &Guest, count: u64) {
    guest.driver.wait("the requests to be in flight", |_| guest.handle.metrics().in_flight.get() == count);
}

fn hung_guest() -> (Guest, Remote) {
    let (backend, remote) = hanging();
    let mut guest = guest_on(backend);
    guest.driver.start();
    (guest, remote)
}

#[test]
fn draining_a_hung_disk_times_out() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[1; 512]);
    for sector in 0..3 {
        guest.submit_request(VIRTIO_BLK_T_OUT, sector, &[Buffer::Out(at, 512)]);
    }
    wait_in_flight(&guest, 3);
    guest.gate.close();
    let error = guest.handle.cancel_and_drain(Instant::now() + Duration::from_millis(100)).unwrap_err();
    assert!(matches!(error, QuiesceError::StillInFlight { in_flight: 3, .. }), "{error}");

    // The thread is still responsive: a second drain succeeds after the storage recovers. The writes may be in the page
    // cache, so the drain syncs them first.
    let handle = guest.handle.clone();
    let until = guest.deadline();
    let again = std::thread::spawn(move || handle.cancel_and_drain(until));
    remote.finish();
    remote.wait_flush();
    remote.finish();
    again.join().unwrap().unwrap();
    guest.handle.close();
    assert!(locked(&remote.shared).closed);
}

/// The lease of a guest with an unflushed write expires, and storage fails the flush.
fn expire_with_failed_flush(caches_only_in_process: bool) -> (Guest, Remote, Result<DrainResult, QuiesceError>) {
    let (mut guest, remote) = hung_guest();
    locked(&remote.shared).caches_only_in_process = caches_only_in_process;
    let at = guest.driver.buffer(&[1; 512]);
    guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    remote.wait_held(1);
    remote.finish();
    guest.gate.close();
    let handle = guest.handle.clone();
    let until = if caches_only_in_process { guest.deadline() } else { Instant::now() + Duration::from_millis(300) };
    let drain = std::thread::spawn(move || handle.drain_at_expiry(until));
    remote.wait_flush();
    remote.fail(libc::EIO);
    let drained = drain.join().unwrap();
    (guest, remote, drained)
}

#[test]
fn an_image_whose_metadata_cannot_be_written_at_expiry_is_frozen_and_resumes() {
    let (guest, remote, drained) = expire_with_failed_flush(true);
    drained.unwrap();
    guest.handle.close();
    assert!(!locked(&remote.shared).closed, "closing would drop the cached metadata");

    // The drain at VM shutdown must neither write to the frozen disk nor report it as flushed.
    guest.handle.cancel_and_drain(Instant::now() + Duration::from_millis(100)).unwrap_err();
    assert_eq!(remote.held(), 0);

    guest.handle.reopen().unwrap();
    assert!(!locked(&remote.shared).closed);
    let (handle, until) = (guest.handle.clone(), guest.deadline());
    let drain = std::thread::spawn(move || handle.cancel_and_drain(until));
    remote.wait_flush();
    remote.finish();
    drain.join().unwrap().unwrap();
}

#[test]
fn a_disk_with_dirty_pages_is_not_quiesced_by_a_failed_flush() {
    let (_guest, _remote, drained) = expire_with_failed_flush(false);
    assert!(drained.is_err(), "the kernel would write the pages later");
}

#[test]
fn a_lease_that_is_renewed_during_the_drain_keeps_the_requests_in_flight() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[1; 512]);
    guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    remote.wait_held(1);
    guest.gate.close();
    guest.handle.drain_at_expiry(Instant::now() + Duration::from_millis(50)).unwrap_err();

    guest.handle.reopen().unwrap();
    assert!(!locked(&remote.shared).closed, "the backend with the request was replaced");
    guest.gate.open();
    remote.finish();
    let metrics = guest.handle.metrics();
    guest.driver.wait("the write", |_| metrics.writes.get() == 1);
}

#[test]
fn a_write_after_the_start_of_a_slow_flush_is_flushed_by_the_next_drain() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[1; 512]);
    guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    remote.wait_held(1);
    remote.finish();
    guest.gate.close();
    guest.handle.drain_at_expiry(Instant::now() + Duration::from_millis(50)).unwrap_err();
    remote.wait_flush();

    guest.handle.reopen().unwrap();
    guest.gate.open();
    guest.submit_request(VIRTIO_BLK_T_OUT, 1, &[Buffer::Out(at, 512)]);
    remote.wait_held(2);
    remote.finish();
    guest.gate.close();
    let (handle, until) = (guest.handle.clone(), guest.deadline());
    let drain = std::thread::spawn(move || handle.cancel_and_drain(until));
    remote.wait_flush();
    remote.finish();
    drain.join().unwrap().unwrap();
}

#[test]
fn an_aborted_nfs_request_is_submitted_again() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[1; 512]);
    guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    remote.wait_held(1);
    remote.fail(ERESTARTSYS);
    remote.wait_held(1);
    remote.finish();
    let metrics = guest.handle.metrics();
    guest.driver.wait("the write", |_| metrics.writes.get() == 1);
    assert_eq!((metrics.errors.get(), metrics.stops.get()), (0, 0));
}

#[test]
fn a_drain_notifies_all_waiters() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[0; 512]);
    guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 512)]);
    wait_in_flight(&guest, 1);
    guest.gate.close();
    let until = guest.deadline();
    let waiters: Vec<_> = (0..3)
        .map(|_| {
            let handle = guest.handle.clone();
            std::thread::spawn(move || handle.cancel_and_drain(until))
        })
        .collect();
    let error = guest.handle.cancel_and_drain(Instant::now() + Duration::from_millis(50)).unwrap_err();
    assert!(matches!(error, QuiesceError::StillInFlight { .. }), "{error}");
    remote.finish();
    for waiter in waiters {
        waiter.join().unwrap().unwrap();
    }
}

#[test]
fn an_unplugged_disk_stays_quiesced() {
    let guest = Guest::started(|_| {});
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    guest.handle.close();
    assert!(guest.handle.shut_down());
    assert!(guest.handle.shut_down(), "a second call succeeds too");
    // The lease may list the disk a little longer. Draining and reopening must neither fail nor open the file.
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    std::fs::remove_file(&guest.path).unwrap();
    guest.handle.reopen().unwrap();
    guest.driver.wait("the reset", |driver| {
        driver.write(20, 1, 0);
        driver.status() == 0
    });
}

#[test]
fn canceled_writes_are_resubmitted_transparently_after_reopen() {
    let (mut guest, remote) = hung_guest();
    locked(&remote.shared).cancellable = true;
    let bytes = pattern(1024, 6);
    let at = guest.driver.buffer(&bytes);
    let request = guest.submit_request(VIRTIO_BLK_T_OUT, 8, &[Buffer::Out(at, 1024)]);
    remote.wait_held(1);

    guest.gate.close();
    let handle = guest.handle.clone();
    let until = guest.deadline();
    let draining = std::thread::spawn(move || handle.cancel_and_drain(until));
    // The engine must assume that the canceled write reached the page cache, so it syncs.
    remote.wait_flush();
    remote.finish();
    let drained = draining.join().unwrap().unwrap();
    assert_eq!((drained.completed, drained.cancelled), (0, 1));
    guest.handle.close();
    assert!(locked(&remote.shared).closed);

    // Requests that the guest submits meanwhile also wait.
    let later = guest.submit_request(VIRTIO_BLK_T_OUT, 16, &[Buffer::Out(at, 1024)]);
    assert_eq!(guest.status(request), NO_STATUS);
    guest.handle.reopen().unwrap();
    assert!(guest.driver.try_used(0).is_none(), "the gate is still closed");
    guest.gate.open();
    guest.handle.kick();
    guest.driver.used(0);
    guest.driver.used(0);
    assert_eq!((guest.status(request), guest.status(later)), (OK, OK));
    let mut in_file = vec![0; 1024];
    let file = File::open(&guest.path).unwrap();
    for offset in [8 * 512, 16 * 512] {
        file.read_exact_at(&mut in_file, offset).unwrap();
        assert_eq!(in_file, bytes);
    }
}

#[test]
fn a_closed_gate_lets_nothing_through() {
    let (mut guest, remote) = hung_guest();
    guest.gate.close();
    guest.driver.wait("the end of the batch", |_| guest.gate.submitters() == 0);
    let at = guest.driver.buffer(&[1; 512]);
    guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    let drained = guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    assert_eq!((drained.completed, drained.cancelled), (0, 0));
    assert_eq!(remote.held(), 0);
    guest.gate.open();
    remote.wait_held(1);
    remote.finish();
    guest.driver.used(0);
}

#[test]
fn reopen_rejects_a_different_disk() {
    let guest = Guest::started(|_| {});
    guest.gate.close();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    guest.handle.close();
    File::options().write(true).open(&guest.path).unwrap().set_len(DISK_BYTES * 2).unwrap();
    assert!(matches!(guest.handle.reopen(), Err(QuiesceError::Changed { .. })));
    std::fs::remove_file(&guest.path).unwrap();
    assert!(matches!(guest.handle.reopen(), Err(QuiesceError::Reopen { .. })));
}

#[test]
fn a_reset_waits_for_requests_in_flight() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[0; 512]);
    let request = guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 512)]);
    remote.wait_held(1);
    guest.driver.write(20, 1, 0);
    assert_eq!(guest.reset_pauses(), [true], "a legacy driver does not wait for the reset");
    assert_ne!(guest.driver.status(), 0, "the kernel still has the buffer");
    remote.finish();
    guest.driver.wait("the reset", |d| d.status() == 0);
    assert_eq!(guest.status(request), NO_STATUS, "no request completes after a reset");
    assert_eq!(guest.reset_pauses(), [true, false]);
    guest.driver.start();
    guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 512)]);
    remote.wait_held(1);
    remote.finish();
    guest.driver.used(0);
}

#[test]
fn a_driver_without_flush_gets_durable_writes() {
    let (backend, remote) = hanging();
    let mut guest = guest_on(backend);
    guest.driver.start_with(!(1 << VIRTIO_BLK_F_FLUSH));
    let at = guest.driver.buffer(&[1; 512]);
    guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    remote.wait_held(1);
    assert!(locked(&remote.shared).requests[0].2);
    remote.finish();
    guest.driver.used(0);
}

#[test]
fn a_driver_without_flush_gets_durable_zeros() {
    let (backend, remote) = hanging();
    let mut guest = guest_on(backend);
    guest.driver.start_with(!(1 << VIRTIO_BLK_F_FLUSH));
    let mut range = [0; 16];
    range[8..12].copy_from_slice(&8u32.to_le_bytes());
    let at = guest.driver.buffer(&range);
    guest.submit_request(VIRTIO_BLK_T_WRITE_ZEROES, 0, &[Buffer::Out(at, 16)]);
    remote.wait_held(1);
    let (_, bytes, is_durable, _) = locked(&remote.shared).requests[0];
    remote.finish();
    guest.driver.used(0);
    assert_eq!((bytes, is_durable), (4096, true));
}

#[test]
fn a_short_transfer_continues_where_it_stopped() {
    let (mut guest, remote) = hung_guest();
    let at = guest.driver.buffer(&[0; 1024]);
    let request = guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 1024)]);
    remote.wait_held(1);
    {
        let mut held = locked(&remote.shared);
        let (token, ..) = held.requests.remove(0);
        held.ended.push_back(Completion { token, result: 300 });
        remote.completions.write(1).unwrap();
    }
    remote.wait_held(1);
    assert_eq!(locked(&remote.shared).requests[0].1, 724);
    remote.finish();
    assert_eq!(guest.driver.used(0).1, 1025);
    assert_eq!(guest.status(request), OK);
}

#[test]
fn a_read_that_never_ends_is_cancelled_with_io_uring() {
    // An empty pipe simulates unresponsive storage.
    let (silent, writer) = nix::unistd::pipe().unwrap();
    let backend = Uring::new(File::from(silent)).map_err(|(_, error)| error).expect("io_uring");
    let mut guest = guest_on(Box::new(backend));
    guest.driver.start();
    let at = guest.driver.buffer(&[0; 512]);
    guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 512)]);
    let metrics = guest.handle.metrics();
    guest.driver.wait("the read to be in the kernel", |_| metrics.in_flight.get() == 1);
    guest.gate.close();
    let drained = guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    assert_eq!((drained.completed, drained.cancelled), (0, 1));
    drop(writer);
}

#[test]
fn a_disk_is_saved_only_when_idle_and_restored_only_on_the_same_disk() {
    let mut guest = Guest::started(|_| {});
    assert_eq!(guest.write_disk(0, &[1; 512]), OK);
    let saved = guest.driver.function.save().unwrap();
    assert_eq!(saved["positions"][0]["next_avail"], 1);

    let (mut busy, remote) = hung_guest();
    let at = busy.driver.buffer(&[0; 512]);
    busy.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 512)]);
    remote.wait_held(1);
    assert!(busy.driver.function.save().is_err());
    remote.finish();

    let other = guest_with(|config| config.serial = "another".into());
    let error = other.driver.function.restore(saved).unwrap_err();
    assert!(error.to_string().contains("is incompatible"), "{error}");
}
