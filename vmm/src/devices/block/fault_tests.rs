//! Tests error policies and rate limits, as seen by the driver and by the fault handler.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use virtio_bindings::virtio_blk::{VIRTIO_BLK_T_DISCARD, VIRTIO_BLK_T_FLUSH, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT};
use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion};
use vmm_control::{OnError, RateLimit};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::backend::{Backend, Completion, Io, RequestId};
use super::config::BlockConfig;
use super::engine::ServeOutcome;
use super::engine_fixture::EngineFixture;
use super::tests::{Guest, NO_STATUS, OK, guest_on_with, pattern};
use crate::lease::quiesce::Quiesce;
use crate::sync::locked;
use crate::virtio::testing::{Buffer, MEMORY_BYTES};

const IO_ERROR: u8 = 1;

/// The storage behavior that a test injects.
#[derive(Default)]
struct FaultState {
    /// Every request fails with this errno.
    errno: Option<i32>,
    /// No request completes until the test clears this.
    hangs: bool,
    hanging: Vec<Completion>,
    requests: usize,
}

/// A backend with injected failures and hangs. A failing read still writes the first half of each buffer.
struct FaultyBackend {
    state: Arc<Mutex<FaultState>>,
    ended: Vec<Completion>,
    completions: EventFd,
}

impl Backend for FaultyBackend {
    fn name(&self) -> &'static str {
        "moody"
    }
    fn completions(&self) -> &EventFd {
        &self.completions
    }
    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        let mut state = locked(&self.state);
        state.requests += 1;
        let bytes = match io {
            Io::Read { buffers, .. } => {
                for buffer in buffers {
                    let len = if state.errno.is_some() { buffer.iov_len / 2 } else { buffer.iov_len };
                    // SAFETY: valid until the request ends, by the contract of `start`.
                    unsafe { buffer.iov_base.cast::<u8>().write_bytes(0x5a, len) };
                }
                buffers.iter().map(|b| b.iov_len as i64).sum()
            }
            Io::Write { buffers, .. } => buffers.iter().map(|b| b.iov_len as i64).sum(),
            _ => 0,
        };
        let ended = Completion { token, result: state.errno.map_or(bytes, |errno| -i64::from(errno)) };
        if state.hangs {
            state.hanging.push(ended);
        } else {
            self.ended.push(ended);
            self.completions.write(1)?;
        }
        Ok(())
    }
    fn submit(&mut self) -> io::Result<()> {
        Ok(())
    }
    fn cancel(&mut self, _tokens: &[RequestId]) -> io::Result<()> {
        Ok(())
    }
    fn reap(&mut self, ended: &mut Vec<Completion>) {
        let _ = self.completions.read();
        ended.append(&mut self.ended);
        let mut state = locked(&self.state);
        if !state.hangs {
            ended.append(&mut state.hanging);
        }
    }
}

pub(super) struct FaultInjector {
    state: Arc<Mutex<FaultState>>,
    wakeup: EventFd,
}

impl FaultInjector {
    pub(super) fn fail_with(&self, errno: i32) {
        locked(&self.state).errno = Some(errno);
    }

    pub(super) fn recover(&self) {
        let mut state = locked(&self.state);
        (state.errno, state.hangs) = (None, false);
        self.wakeup.write(1).unwrap();
    }

    pub(super) fn hang(&self) {
        locked(&self.state).hangs = true;
    }

    pub(super) fn requests(&self) -> usize {
        locked(&self.state).requests
    }
}

pub(super) fn guest_with_policy(policy: OnError) -> (Guest, FaultInjector) {
    guest_with_injector(|config| config.on_error = policy)
}

pub(super) fn faulty_backend() -> (Box<dyn Backend>, FaultInjector) {
    let state = Arc::new(Mutex::new(FaultState::default()));
    let completions = EventFd::new(EFD_NONBLOCK).unwrap();
    let injector = FaultInjector { state: state.clone(), wakeup: completions.try_clone().unwrap() };
    (Box::new(FaultyBackend { state, ended: Vec::new(), completions }), injector)
}

pub(super) fn guest_with_injector(change: impl FnOnce(&mut BlockConfig)) -> (Guest, FaultInjector) {
    let (backend, injector) = faulty_backend();
    let mut guest = guest_on_with(backend, change);
    guest.driver.start();
    (guest, injector)
}

/// A page at the end of memory, which the driver has not touched.
const CLEAN_PAGE: u64 = MEMORY_BYTES as u64 - 4096;

fn is_dirty(guest: &Guest, page: u64) -> bool {
    guest.driver.memory.find_region(GuestAddress(page)).unwrap().bitmap().dirty_at(page as usize)
}

impl Guest {
    fn stops(&self) -> usize {
        locked(&self.faults.0).len()
    }

    /// Counts the requests that would migrate with the guest. The disk thread responds after it has checked the ring.
    fn saved_requests(&self) -> usize {
        self.driver.function.save().unwrap()["device"]["pending"].as_array().unwrap().len()
    }

    pub(super) fn wait_stops(&mut self, count: usize) {
        let faults = self.faults.clone();
        self.driver.wait("the guest to be stopped", |_| locked(&faults.0).len() >= count);
    }
}

#[test]
fn a_read_that_fails_leaves_its_pages_dirty() {
    let (mut guest, injector) = guest_with_policy(OnError::Report);
    injector.fail_with(libc::EIO);
    assert!(!is_dirty(&guest, CLEAN_PAGE));
    let (status, _) = guest.execute(VIRTIO_BLK_T_IN, 0, &[Buffer::In(CLEAN_PAGE, 4096)]);
    assert_eq!(status, IO_ERROR);
    assert_eq!(guest.driver.bytes(CLEAN_PAGE, 1), [0x5a], "the storage wrote a part");
    assert!(is_dirty(&guest, CLEAN_PAGE));
}

#[test]
fn a_held_read_leaves_its_pages_dirty() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(CLEAN_PAGE, 4096)]);
    guest.wait_stops(1);
    assert!(is_dirty(&guest, CLEAN_PAGE));
}

#[test]
fn a_read_that_a_reset_cut_off_leaves_its_pages_dirty() {
    let (mut guest, injector) = guest_with_policy(OnError::Report);
    locked(&injector.state).hangs = true;
    guest.submit_request(VIRTIO_BLK_T_IN, 0, &[Buffer::In(CLEAN_PAGE, 4096)]);
    guest.driver.wait("the read to be in flight", |_| injector.requests() == 1);
    guest.driver.write(20, 1, 0);
    assert!(!is_dirty(&guest, CLEAN_PAGE));
    injector.recover();
    guest.driver.wait("the reset", |d| d.status() == 0);
    assert!(is_dirty(&guest, CLEAN_PAGE), "the page has changed although the request was not completed");
}

#[test]
fn a_stopping_error_is_reported_once_and_retried_on_request() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let at = guest.driver.buffer(&pattern(512, 1));
    let request = guest.submit_request(VIRTIO_BLK_T_OUT, 8, &[Buffer::Out(at, 512)]);
    guest.wait_stops(1);
    assert_eq!(guest.status(request), NO_STATUS);
    let fault = locked(&guest.faults.0)[0].clone();
    assert_eq!((fault.disk.as_str(), fault.no_space), ("vda", false));
    assert!(fault.message.starts_with("write of 512 bytes at 4096"), "{}", fault.message);

    // The storage still fails, so the guest pauses again and the request stays pending.
    guest.handle.retry();
    guest.wait_stops(2);
    assert_eq!(guest.status(request), NO_STATUS);

    injector.recover();
    guest.handle.retry();
    guest.driver.used(0);
    assert_eq!(guest.status(request), OK);
    let metrics = guest.handle.metrics();
    assert_eq!((metrics.stops.get(), metrics.errors.get(), metrics.held.get(), metrics.writes.get()), (2, 0, 0, 1));
}

#[test]
fn a_stopped_disk_leaves_the_storage_alone_and_serves_in_order_afterwards() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let at = guest.driver.buffer(&pattern(512, 1));
    let first = guest.submit_request(VIRTIO_BLK_T_OUT, 8, &[Buffer::Out(at, 512)]);
    guest.wait_stops(1);
    let later: Vec<_> = (0..5).map(|i| guest.submit_request(VIRTIO_BLK_T_OUT, i, &[Buffer::Out(at, 512)])).collect();
    assert_eq!(guest.saved_requests(), 1, "only the failed request; the others are in the ring");
    assert_eq!(injector.requests(), 1);
    injector.recover();
    guest.handle.retry();
    for request in std::iter::once(first).chain(later) {
        guest.driver.used(0);
        assert_eq!(guest.status(request), OK);
    }
    assert_eq!(guest.stops(), 1);
}

#[test]
fn a_held_request_survives_lease_expiry() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let bytes = pattern(512, 3);
    let at = guest.driver.buffer(&bytes);
    let request = guest.submit_request(VIRTIO_BLK_T_OUT, 8, &[Buffer::Out(at, 512)]);
    guest.wait_stops(1);

    guest.gate.close();
    // The drain syncs what the failed write left in the page cache, so the storage must work.
    injector.recover();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    guest.handle.close();
    guest.handle.reopen().unwrap();
    guest.gate.open();
    guest.handle.kick();
    assert_eq!(guest.saved_requests(), 1);
    assert_eq!(guest.status(request), NO_STATUS, "renewing the lease does not clear the I/O error");

    guest.handle.retry();
    guest.driver.used(0);
    assert_eq!(guest.status(request), OK);
    assert_eq!(guest.read_disk(8, 512), (OK, bytes), "the write reached the reopened file");
}

#[test]
fn a_reset_drops_held_requests() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let at = guest.driver.buffer(&[0; 512]);
    let request = guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    guest.wait_stops(1);
    injector.recover();
    guest.driver.reset();
    guest.driver.start();
    assert_eq!(guest.write_disk(0, &[1; 512]), OK);
    guest.handle.retry();
    assert_eq!(guest.write_disk(0, &[1; 512]), OK);
    assert_eq!(guest.status(request), NO_STATUS);
    assert_eq!(injector.requests(), 3);
}

#[test]
fn other_policies_complete_immediately() {
    for (policy, errno, status) in [
        (OnError::Report, libc::EIO, IO_ERROR),
        (OnError::Report, libc::ENOSPC, IO_ERROR),
        (OnError::Ignore, libc::EIO, OK),
        (OnError::Ignore, libc::ENOSPC, OK),
        (OnError::Enospc, libc::EIO, IO_ERROR),
    ] {
        let (mut guest, injector) = guest_with_policy(policy);
        injector.fail_with(errno);
        assert_eq!(guest.write_disk(0, &[1; 512]), status, "{policy:?} {errno}");
        assert_eq!(guest.execute(VIRTIO_BLK_T_FLUSH, 0, &[]).0, status, "{policy:?} {errno}");
        let metrics = guest.handle.metrics();
        let counted = if policy == OnError::Ignore { metrics.ignored.get() } else { metrics.errors.get() };
        assert_eq!((guest.stops(), counted), (0, 2));
    }
}

#[test]
fn a_full_disk_pauses_the_guest_until_there_is_space() {
    let (mut guest, injector) = guest_with_policy(OnError::Enospc);
    injector.fail_with(libc::ENOSPC);
    let at = guest.driver.buffer(&[0; 512]);
    let request = guest.submit_request(VIRTIO_BLK_T_OUT, 0, &[Buffer::Out(at, 512)]);
    guest.wait_stops(1);
    assert!(locked(&guest.faults.0)[0].no_space);
    injector.recover();
    guest.handle.retry();
    guest.driver.used(0);
    assert_eq!(guest.status(request), OK);
}

#[test]
fn a_failed_flush_is_held_too() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let request = guest.submit_request(VIRTIO_BLK_T_FLUSH, 0, &[]);
    guest.wait_stops(1);
    injector.recover();
    guest.handle.retry();
    guest.driver.used(0);
    assert_eq!(guest.status(request), OK);
}

#[test]
fn an_invalid_request_is_not_a_storage_error() {
    let (mut guest, _injector) = guest_with_policy(OnError::Stop);
    assert_eq!(guest.write_disk(u64::MAX, &[5; 512]), IO_ERROR);
    assert_eq!(guest.stops(), 0);
}

#[test]
fn a_throttled_disk_completes_all_requests_in_order() {
    let limit = RateLimit { iops: Some(400), burst_iops: Some(4), ..RateLimit::default() };
    // This backend completes requests in submission order.
    let (mut guest, _injector) = guest_with_injector(|config| config.rate_limit = Some(limit));
    let at = guest.driver.buffer(&pattern(512, 4));
    // The disk must find all requests at once, so that they exceed the burst however slow this thread is.
    guest.gate.hold_for_save();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    let mut heads: Vec<_> = (0..40).map(|i| guest.driver_head(VIRTIO_BLK_T_OUT, i, &[Buffer::Out(at, 512)])).collect();
    heads.push(guest.driver_head(VIRTIO_BLK_T_FLUSH, 0, &[]));
    guest.gate.release_save_hold();
    let completed: Vec<u16> = heads.iter().map(|_| guest.driver.used(0).0).collect();
    assert_eq!(completed, heads);
    let metrics = guest.handle.metrics();
    assert!(metrics.throttled.get() > 0 && metrics.throttled_us.get() > 0, "{metrics:?}");
    assert_eq!((metrics.writes.get(), metrics.flushes.get(), metrics.parked.get()), (40, 1, 0));
}

#[test]
fn a_flush_is_not_throttled() {
    let mut disk = EngineFixture::new(Some(RateLimit { iops: Some(1), ..RateLimit::default() }));
    let data = [Buffer::Out(disk.driver.buffer(&[1; 512]), 512)];
    for (kind, data) in [(VIRTIO_BLK_T_OUT, &data[..]), (VIRTIO_BLK_T_FLUSH, &[]), (VIRTIO_BLK_T_FLUSH, &[])] {
        let request = disk.submit(kind, data);
        assert_eq!(disk.complete(request), OK);
    }
    assert_eq!((disk.now, disk.metrics.throttled.get()), (Duration::ZERO, 0));
}

#[test]
fn the_byte_limit_applies_without_an_iops_limit() {
    let limit = RateLimit { bytes_per_second: Some(1 << 20), burst_bytes: Some(16 << 10), ..RateLimit::default() };
    let mut disk = EngineFixture::new(Some(limit));
    let at = disk.driver.buffer(&pattern(16 << 10, 1));
    for _ in 0..4 {
        let write = disk.submit(VIRTIO_BLK_T_OUT, &[Buffer::Out(at, 16 << 10)]);
        assert_eq!(disk.complete(write), OK);
    }
    // Three requests wait for a burst each, which is 1/64 of a second.
    assert_eq!(disk.now, Duration::from_secs(3) / 64);
    assert_eq!((disk.metrics.throttled.get(), disk.metrics.throttled_us.get()), (3, 3_000_000 / 64));
}

#[test]
fn throttled_requests_are_quiesced_like_others() {
    let mut disk = EngineFixture::new(Some(RateLimit { iops: Some(1), ..RateLimit::default() }));
    let at = disk.driver.buffer(&[1; 512]);
    let writes = [(); 2].map(|()| disk.submit(VIRTIO_BLK_T_OUT, &[Buffer::Out(at, 512)]));
    assert_eq!(disk.step(), ServeOutcome::Throttled(Duration::from_secs(1)));
    disk.expire_lease();
    disk.now += Duration::from_secs(2);
    assert_eq!(disk.step(), ServeOutcome::Stalled);
    assert_eq!(writes.map(|write| disk.status(write)), [OK, NO_STATUS]);
    disk.renew_lease();
    assert_eq!((disk.complete(writes[1]), disk.transfer_sizes()), (OK, vec![512, 512]));
}

#[test]
fn an_unsupported_discard_completes_without_pausing_the_guest() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    let range = [&0u64.to_le_bytes()[..], &64u64.to_le_bytes()].concat();
    let at = guest.driver.buffer(&range);
    for errno in [libc::EINVAL, libc::EOPNOTSUPP, libc::EREMOTEIO, libc::EACCES] {
        injector.fail_with(errno);
        const UNSUPPORTED: u8 = 2;
        assert_eq!(guest.execute(VIRTIO_BLK_T_DISCARD, 0, &[Buffer::Out(at, 16)]).0, UNSUPPORTED);
    }
    assert!(guest.faults.0.lock().unwrap().is_empty());
    injector.recover();
    assert_eq!(guest.write_disk(0, &pattern(512, 1)), OK);
}
