//! Power losses and errors at each step of replacing a full refcount table.

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::super::{LIMITS, Limits};
use super::guest::{Guest, Request, TOP};
use super::simulated_disk::{InFlight, Kind};
use crate::devices::block::qcow2::interop_tests::{FIRST_TABLE_SPAN, Images, refcount_table_clusters};

fn is_header_write(operation: &InFlight) -> bool {
    operation.kind == Kind::Write && operation.offset < 512
}

/// Stops at the write of the new table. A flush has finished its syncs, and waits to lower refcounts.
fn growing(refcount_table_growth: u64) -> Guest {
    let images = Images::new();
    images.create_with_nearly_full_refcount_table(TOP, 640 << 10);
    let mut guest = Guest::open(images, &[], None, Limits { refcount_table_growth, ..LIMITS });
    let is_table_write = |it: &InFlight| (it.kind, it.offset) == (Kind::Write, FIRST_TABLE_SPAN);
    // Copies the L2 tables first, so that the flush below has no new cluster to count.
    for start in (0..256 << 10).step_by(32 << 10) {
        guest.execute(Request::DurableWrite, start..start + 512);
    }
    for start in (0..256 << 10).step_by(32 << 10) {
        guest.start(Request::DurableWrite, start..start + (32 << 10));
        guest.run_except(is_table_write);
        if !guest.pending().is_empty() {
            break;
        }
    }
    guest.start(Request::Flush, 0..0);
    guest.run_except(is_table_write);
    guest
}

fn assert_survives_power_loss(guest: &Guest) {
    for seed in 0..10 {
        let top = guest.disk.storage().after_power_loss(&mut StdRng::seed_from_u64(seed));
        guest.assert_recoverable(&top, true);
    }
}

#[test]
fn the_header_never_points_to_an_unwritten_table() {
    // A table of 70 clusters needs two new refcount blocks.
    let mut guest = growing(70);
    guest.run_except(is_header_write);
    guest.disk.storage().complete(0, usize::MAX, None);
    assert_survives_power_loss(&guest);
    guest.reap();
    guest.close();
    assert_eq!(refcount_table_clusters(&guest.disk.storage().files[0]), 70);
}

#[test]
fn the_old_table_is_freed_only_after_the_header_is_durable() {
    let mut guest = growing(2);
    guest.run_except(|operation| (operation.kind, operation.offset) == (Kind::Punch, 512));
    guest.disk.storage().complete(0, usize::MAX, None);
    assert_survives_power_loss(&guest);
    guest.reap();
    guest.close();
}

#[test]
fn growth_is_repeated_after_an_error_at_any_step() {
    // The table, a sync, the header and a sync. A failed write may have reached the file.
    for (step, written) in [(0, 512), (1, 0), (2, 0), (2, usize::MAX), (3, 0)] {
        let mut guest = growing(2);
        for _ in 0..step {
            guest.disk.storage().complete(0, usize::MAX, None);
            guest.reap();
        }
        guest.disk.storage().complete(0, written, Some(libc::EIO));
        guest.reap();
        guest.run();
        assert!(guest.results.values().any(|result| *result < 0));
        let top = guest.disk.storage().files[0].clone();
        guest.assert_recoverable(&top, true);
        assert_eq!(guest.execute(Request::Write, 0..256 << 10), 256 << 10);
        guest.close();
    }
}

#[test]
fn a_volume_without_space_for_the_new_table_drains_and_accepts_writes_once_extended() {
    let mut guest = growing(2);
    guest.disk.storage().capacity = Some(FIRST_TABLE_SPAN + 512);
    guest.close();
    assert!(guest.results.values().any(|result| *result == -i64::from(libc::ENOSPC)));
    assert_eq!(refcount_table_clusters(&guest.disk.storage().files[0]), 1);
    guest.disk.storage().capacity = None;
    assert_eq!(guest.execute(Request::Write, 0..256 << 10), 256 << 10);
    guest.close();
    assert_eq!(refcount_table_clusters(&guest.disk.storage().files[0]), 2);
}
