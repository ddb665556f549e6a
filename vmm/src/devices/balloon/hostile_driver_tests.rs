//! Tests drivers that submit invalid pages, too many pages, or random data. No KVM.

use std::time::Duration;

use proptest::prelude::*;
use vm_memory::{Bytes, GuestAddress};

use super::config::{DEFLATE_QUEUE, INFLATE_QUEUE, PAGE_BYTES, QUEUE_SIZES, REPORTING_QUEUES, STATS_QUEUE};
use super::engine::MAX_PAGES_PER_CHAIN;
use super::tests::{Guest, MIB, RELEASABLE, engine, page};
use crate::virtio::testing::{Buffer, Descriptor, NEXT, WRITE, hostile};
use crate::virtio::worker::{DeviceEngine, PassOutcome};

/// Test memory that the guest may not release and that holds no ring or buffer.
const TABLES: GuestAddress = GuestAddress(0xe_0000);

#[test]
fn invalid_pages_are_rejected_and_counted() {
    let mut guest = Guest::new();
    guest.driver.memory.write_slice(&[0x77; PAGE_BYTES as usize], TABLES).unwrap();
    let tables = (TABLES.0 / PAGE_BYTES) as u32;
    let after = (RELEASABLE.end() / PAGE_BYTES) as u32;
    guest.submit_pages(INFLATE_QUEUE, &[tables, after, u32::MAX, u32::MAX, page(0), page(0), page(0) - 1]);
    let counters = guest.handle.counters();
    assert_eq!((counters.inflated_pages, counters.refused_pages, counters.driver_errors), (1, 4, 0));
    assert_eq!(guest.driver.bytes(TABLES.0, PAGE_BYTES as usize), [0x77; PAGE_BYTES as usize]);
    // Free page reporting cannot release it either.
    for queue in REPORTING_QUEUES.map(usize::from) {
        guest.driver.submit(queue, &[Buffer::In(TABLES.0, PAGE_BYTES as u32), Buffer::In(0, 8 << 20)]);
        guest.driver.used(queue);
    }
    assert_eq!(guest.handle.counters().reported_bytes, 0);
    assert_eq!(guest.driver.bytes(TABLES.0, PAGE_BYTES as usize), [0x77; PAGE_BYTES as usize]);
}

#[test]
fn the_pages_per_chain_are_limited() {
    let mut guest = Guest::new();
    // The same page repeated, in a buffer as large as the memory allows.
    let words = (MIB / 4) as usize;
    let bytes: Vec<u8> = std::iter::repeat_n(page(3).to_le_bytes(), words).flatten().collect();
    let at = guest.driver.buffer(&bytes);
    guest.driver.submit(
        usize::from(INFLATE_QUEUE),
        &[Buffer::Out(at, bytes.len() as u32), Buffer::Out(at, bytes.len() as u32)],
    );
    guest.driver.used(usize::from(INFLATE_QUEUE));
    let counters = guest.handle.counters();
    let beyond = 2 * words as u64 - MAX_PAGES_PER_CHAIN as u64;
    assert_eq!((counters.inflated_pages, counters.refused_pages), (1, beyond));
}

#[test]
fn malformed_chains_complete_without_reclaiming_memory() {
    let mut guest = Guest::new();
    let at = guest.driver.buffer(&page(0).to_le_bytes());
    guest.driver.memory.write_slice(&[0x77; PAGE_BYTES as usize], GuestAddress(RELEASABLE.base)).unwrap();
    for queue in [INFLATE_QUEUE, DEFLATE_QUEUE, REPORTING_QUEUES[0], REPORTING_QUEUES[1]].map(usize::from) {
        // A buffer too short for a page number, and a buffer of the wrong direction.
        for buffer in
            [Buffer::Out(at, 3), if queue < 2 { Buffer::In(at, 4) } else { Buffer::Out(RELEASABLE.base, 4096) }]
        {
            let head = guest.driver.submit(queue, &[buffer]);
            assert_eq!(guest.driver.used(queue), (head, 0));
        }
    }
    assert_eq!(guest.driver.bytes(at, 4), page(0).to_le_bytes());
    assert_eq!(guest.driver.bytes(RELEASABLE.base, 4096), [0x77; 4096]);
    assert_eq!(guest.handle.counters().inflated_pages, 0);
}

#[test]
fn a_driver_that_breaks_a_ring_is_stopped_whole_and_starts_again() {
    let mut guest = Guest::new();
    for (errors, queue) in
        (1..).zip([INFLATE_QUEUE, DEFLATE_QUEUE, STATS_QUEUE, REPORTING_QUEUES[0], REPORTING_QUEUES[1]])
    {
        let queue = usize::from(queue);
        for (index, next) in [(0, 1), (1, 0)] {
            let descriptor = Descriptor { address: RELEASABLE.base, len: 8, flags: NEXT | WRITE, next };
            guest.driver.descriptor(queue, index, descriptor);
        }
        guest.driver.offer(queue, 0);
        guest.driver.wait("needs reset", |driver| driver.needs_reset());
        assert_eq!(guest.handle.counters().driver_errors, errors);
        guest.driver.reset();
        guest.driver.start();
        guest.submit_pages(INFLATE_QUEUE, &[page(1)]);
    }
}

#[test]
fn statistics_come_one_at_a_time_however_many_are_offered() {
    let (mut driver, mut engine, _, _) = engine();
    let queue = usize::from(STATS_QUEUE);
    let at = driver.buffer(&[0; 64]);
    for _ in 0..8 {
        driver.submit(queue, &[Buffer::Out(at, 64), Buffer::Out(0, 8 << 20)]);
    }
    let mut now = Duration::ZERO;
    for taken in 0..8 {
        let PassOutcome::RetryAt(at) = engine.serve(now).unwrap() else {
            panic!("expected a held buffer and a time to return it");
        };
        assert_eq!((0..).map_while(|_| driver.try_used(queue)).count(), usize::from(taken > 0));
        assert_eq!(engine.serve(now).unwrap(), PassOutcome::RetryAt(at), "the others wait for their turn");
        now = at;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// For any input on any queue and any memory content: no panic, and only releasable pages and the rings change.
    #[test]
    fn nothing_but_the_guests_own_memory_is_taken(
        offers in prop::collection::vec(hostile::offer(QUEUE_SIZES.len()), 1..40),
        seed in any::<u32>(),
    ) {
        let (mut driver, mut engine, _, _) = engine();
        // Fills the non-releasable memory, except the rings, with random page numbers.
        let mut number = seed;
        let words: Vec<u8> = (0..MIB / 4).flat_map(|_| {
            number = number.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (number >> 20).to_le_bytes()
        }).collect();
        for base in [0, 2 * MIB, 3 * MIB] {
            driver.memory.write_slice(&words, GuestAddress(base)).unwrap();
        }
        let mut now = Duration::ZERO;
        for offer in &offers {
            offer.submit(&mut driver);
            match engine.serve(now) {
                Ok(PassOutcome::RetryAt(at)) => now = at,
                Ok(_) => {}
                Err(_) => break,
            }
        }
        for base in [0, 2 * MIB, 3 * MIB] {
            prop_assert!(driver.bytes(base, words.len()) == words, "{base:#x}");
        }
    }
}
