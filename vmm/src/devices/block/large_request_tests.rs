//! Tests that large requests keep the size of a submission, the bursts and the memory use bounded.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use virtio_bindings::virtio_blk::{VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT, VIRTIO_BLK_T_WRITE_ZEROES};
use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion};
use vmm_control::RateLimit;

use super::config::MAX_REQUEST_BYTES;
use super::engine::ServeOutcome;
use super::engine_fixture::EngineFixture;
use super::tests::{NO_STATUS, OK};
use crate::virtio::testing::{Buffer, MEMORY_BYTES, test_data};

const MIB: u32 = 1 << 20;
/// The parts of a request of 17 MiB.
const PARTS: [u64; 2] = [MAX_REQUEST_BYTES, (17 << 20) - MAX_REQUEST_BYTES];

#[test]
fn a_request_above_the_submission_limit_is_transferred_in_parts() {
    // Buffers at an odd address need a bounce buffer.
    for misalignment in [0, 1] {
        let mut disk = EngineFixture::new(None);
        let mut allocate = |len: u32| disk.driver.buffer(&test_data(len as usize + 1)) + misalignment;
        let (source, ignored, first, straddling) =
            (allocate(MIB + 17 * 512), allocate(MIB), allocate(MIB), allocate(MIB));
        // The driver has not written these pages, so they are clean.
        let last = MEMORY_BYTES as u64 - u64::from(MIB) - 4096 + misalignment;

        let segments: Vec<(u64, u32)> = (0..17).map(|index| (source + (index + 1) * 512, MIB)).collect();
        let expected = disk.driver.gather(&segments);
        let buffers: Vec<Buffer> = segments.iter().map(|(address, len)| Buffer::Out(*address, *len)).collect();
        let write = disk.submit(VIRTIO_BLK_T_OUT, &buffers);
        assert_eq!(disk.complete(write), OK);
        let mut in_file = vec![0; expected.len()];
        disk.file.read_exact_at(&mut in_file, 0).unwrap();
        assert!(in_file == expected, "the file differs from the written data");

        let checked = [(0, first), (15, straddling), (16, last)];
        let mut buffers = [Buffer::In(ignored, MIB); 17];
        for (index, address) in checked {
            buffers[index] = Buffer::In(address, MIB);
        }
        let read = disk.submit(VIRTIO_BLK_T_IN, &buffers);
        assert_eq!(disk.complete(read), OK);
        for (index, address) in checked {
            let len = MIB as usize;
            assert!(disk.driver.bytes(address, len) == expected[index * len..][..len], "buffer {index} differs");
        }
        let region = disk.driver.memory.find_region(GuestAddress(last)).unwrap();
        assert!(region.bitmap().dirty_at(last as usize + MIB as usize - 1), "migration would miss the last part");

        assert_eq!(disk.transfer_sizes(), PARTS.repeat(2));
    }
}

#[test]
fn zeros_are_written_if_the_storage_cannot_zero_a_range() {
    let mut disk = EngineFixture::new(None);
    let mut expected = vec![0xa5; 18 << 20];
    disk.file.write_all_at(&expected, 0).unwrap();
    let (sector, len) = (3u64, (17u64 << 20) + 512);
    let range = disk.driver.buffer(&[sector.to_le_bytes(), (len / 512).to_le_bytes()].concat());
    let request = disk.submit(VIRTIO_BLK_T_WRITE_ZEROES, &[Buffer::Out(range, 16)]);
    assert_eq!(disk.complete(request), OK);

    expected[sector as usize * 512..][..len as usize].fill(0);
    let mut in_file = vec![0; expected.len()];
    disk.file.read_exact_at(&mut in_file, 0).unwrap();
    assert!(in_file == expected, "other bytes than the requested ones are zero");
    assert_eq!(disk.transfer_sizes(), [PARTS[0], PARTS[1] + 512]);
}

#[test]
fn a_canceled_request_does_not_wait_behind_one_that_needs_its_bounce_buffer() {
    let mut disk = EngineFixture::new(None);
    disk.cancel_first_transfer();
    let unaligned = disk.driver.buffer(&test_data(MIB as usize + 1)) + 1;
    // The bounce limit admits one of these requests at a time.
    let writes = [9, 8].map(|count| disk.submit(VIRTIO_BLK_T_OUT, &vec![Buffer::Out(unaligned, MIB); count]));
    assert_eq!(writes.map(|write| disk.complete(write)), [OK, OK]);
    assert_eq!(disk.transfer_sizes(), [9 << 20, 9 << 20, 8 << 20]);
}

#[test]
fn no_part_is_written_after_the_gate_closes() {
    let mut disk = EngineFixture::new(None);
    let source = disk.driver.buffer(&test_data(MIB as usize + 1)) + 1;
    let write = disk.submit(VIRTIO_BLK_T_OUT, &[Buffer::Out(source, MIB); 17]);
    disk.step();
    disk.gate.close();
    assert_eq!(disk.step(), ServeOutcome::Stalled);
    disk.expire_lease();
    assert_eq!((disk.status(write), disk.transfer_sizes()), (NO_STATUS, vec![PARTS[0]]));

    disk.renew_lease();
    assert_eq!((disk.complete(write), disk.transfer_sizes()), (OK, PARTS.to_vec()));
    let mut in_file = vec![0; 17 << 20];
    disk.file.read_exact_at(&mut in_file, 0).unwrap();
    assert!(in_file == disk.driver.gather(&[(source, MIB); 17]), "the file differs from the written data");
}

#[test]
fn the_rate_limit_applies_to_each_part() {
    let limit = RateLimit { bytes_per_second: Some(1 << 20), burst_bytes: Some(1 << 20), ..RateLimit::default() };
    let mut disk = EngineFixture::new(Some(limit));
    let (large, small) = (disk.driver.buffer(&test_data(MIB as usize)), disk.driver.buffer(&[0; 512]));
    let read = disk.submit(VIRTIO_BLK_T_IN, &[Buffer::In(large, MIB); 17]);
    // The second part waits until the bucket has refilled from the 15.875 MiB of the first.
    assert_eq!((disk.complete(read), disk.now), (OK, Duration::from_millis(15_875)));
    // The parts are charged 17 MiB in total, of which the burst covers one.
    let read = disk.submit(VIRTIO_BLK_T_IN, &[Buffer::In(small, 512)]);
    assert_eq!((disk.complete(read), disk.now.as_millis()), (OK, 16_000));
}

/// The saved state lists every buffer of the pending requests, and a guest whose state is too large cannot migrate.
#[test]
fn long_chains_stay_in_the_ring_while_65536_buffers_are_pending() {
    let mut disk = EngineFixture::new(None);
    let source = disk.driver.buffer(&[1; 4]);
    let mut buffers = [Buffer::Out(source, 1); 1022];
    buffers[0] = Buffer::Out(source, 3);
    let writes: Vec<u64> = (0..66).map(|_| disk.submit(VIRTIO_BLK_T_OUT, &buffers)).collect();
    disk.step();
    assert_eq!(disk.transfer_sizes().len(), 65536usize.div_ceil(1022), "requests in the first batch");
    disk.step();
    assert_eq!(writes.iter().map(|write| disk.status(*write)).collect::<Vec<_>>(), [OK; 66]);
}
