//! What runs concurrently, what must wait, and how much I/O a request needs.

use super::super::{LIMITS, Limits};
use super::guest::{Guest, Request, TOP, qemu_img};
use super::simulated_disk::Kind;
use crate::devices::block::backend::Backend;
use crate::devices::block::qcow2::interop_tests::Images;

const CLUSTER: usize = 64 << 10;
const PAGE: usize = 4096;

fn guest() -> Guest {
    Guest::on_new_image("cluster_size=64k", 64 * CLUSTER)
}

fn page_of(cluster: usize) -> std::ops::Range<usize> {
    cluster * CLUSTER + PAGE..cluster * CLUSTER + 2 * PAGE
}

fn in_flight(guest: &Guest) -> Vec<(Kind, usize)> {
    guest.disk.storage().in_flight.iter().map(|operation| (operation.kind, operation.len)).collect()
}

fn count(guest: &Guest, kind: Kind) -> usize {
    guest.disk.storage().history.iter().filter(|operation| operation.kind == kind).count()
}

#[test]
fn all_requests_are_in_flight_together_with_only_their_own_bytes() {
    let mut guest = guest();
    guest.execute(Request::Write, page_of(63));
    // The first round allocates.
    for (request, kind) in [(Request::Write, Kind::Write), (Request::Write, Kind::Write), (Request::Read, Kind::Read)] {
        (0..32).for_each(|cluster| _ = guest.start(request, page_of(cluster)));
        guest.run_except(|operation| operation.kind == kind);
        assert_eq!(in_flight(&guest), [(kind, PAGE); 32]);
        guest.run();
    }
    guest.close();
}

#[test]
fn requests_complete_during_every_step_of_a_flush() {
    let mut guest = guest();
    guest.execute(Request::Write, page_of(0));
    let flush = guest.start(Request::Flush, 0..0);
    let mut steps = Vec::new();
    while !guest.results.contains_key(&flush) {
        let held = guest.disk.storage().in_flight.clone();
        steps.push(held[0].kind);
        let requests = [(Request::Read, 0), (Request::Write, 0), (Request::Write, steps.len())];
        requests.into_iter().for_each(|(request, cluster)| _ = guest.start(request, page_of(cluster)));
        guest.run_except(|operation| held.iter().any(|it| (it.kind, it.offset) == (operation.kind, operation.offset)));
        assert_eq!(guest.pending(), [flush]);
        held.iter().for_each(|_| guest.disk.storage().complete(0, usize::MAX, None));
        guest.reap();
    }
    assert_eq!(steps, [Kind::Write, Kind::Sync, Kind::Write, Kind::Sync]);
    guest.close();
}

#[test]
fn flushes_that_arrive_during_a_flush_share_one_sync() {
    let mut guest = guest();
    guest.execute(Request::DurableWrite, page_of(0));
    let before = count(&guest, Kind::Sync);
    for _ in 0..10 {
        guest.start(Request::DurableWrite, page_of(0));
        guest.run_except(|operation| operation.kind == Kind::Sync);
    }
    guest.run();
    assert_eq!(count(&guest, Kind::Sync) - before, 2);
}

#[test]
fn a_discarded_cluster_is_not_reused_while_a_request_to_it_is_in_flight() {
    for (request, kind) in [(Request::Write, Kind::Write), (Request::Read, Kind::Read)] {
        let mut guest = guest();
        guest.execute(Request::Write, 0..CLUSTER);
        let slow = guest.start(request, page_of(0));
        let held = guest.disk.storage().in_flight[0].buffers.clone();
        let discard = guest.start(Request::Discard, 0..CLUSTER);
        guest.run_except(|operation| operation.buffers == held);
        guest.start(Request::Write, CLUSTER..2 * CLUSTER);
        guest.run_except(|operation| operation.buffers == held);
        assert_eq!((guest.pending(), in_flight(&guest)), (vec![slow, discard], vec![(kind, PAGE)]));
        guest.close();
    }
}

#[test]
fn discarding_and_rewriting_without_a_flush_does_not_grow_the_file() {
    let mut guest = guest();
    let sizes = [(); 4].map(|()| {
        guest.execute(Request::Write, 0..8 * CLUSTER);
        guest.execute(Request::Discard, 0..8 * CLUSTER);
        guest.disk.storage().files[0].len()
    });
    assert_eq!(sizes, [sizes[0]; 4]);
    assert_eq!(count(&guest, Kind::Punch), 4);
    guest.close();
}

/// Each punch can be a round trip to a server, and a drain has a deadline.
#[test]
fn a_drain_punches_no_holes_for_a_canceled_discard() {
    let mut guest = guest();
    guest.execute(Request::DurableWrite, 0..8 * CLUSTER);
    let discard = guest.start(Request::Discard, 0..8 * CLUSTER);
    guest.backend.cancel(&[discard]).unwrap();
    guest.close();
    assert_eq!((guest.results[&discard], count(&guest, Kind::Punch)), (-i64::from(libc::ECANCELED), 0));
}

#[test]
fn a_failed_punch_fails_no_request_and_loses_no_cluster() {
    let mut guest = guest();
    guest.execute(Request::Write, 0..8 * CLUSTER);
    let size = guest.disk.storage().files[0].len();
    let discard = guest.start(Request::Discard, 0..8 * CLUSTER);
    guest.run_except(|operation| operation.kind == Kind::Punch);
    guest.disk.storage().complete(0, 0, Some(libc::ENOSPC));
    guest.reap();
    guest.execute(Request::Write, 0..8 * CLUSTER);
    assert_eq!((guest.results[&discard], guest.disk.storage().files[0].len()), (0, size));
    guest.close();
}

#[test]
fn zeroing_an_empty_disk_does_no_io() {
    let mut guest = guest();
    for request in [Request::Zero { unmap: true }, Request::Zero { unmap: false }, Request::Discard, Request::Settle] {
        assert_eq!(guest.execute(request, PAGE..5 * CLUSTER + PAGE), 0);
    }
    assert_eq!(guest.disk.storage().history.len(), 0);
}

/// A thin logical volume that hostd has not extended in time.
#[test]
fn on_full_storage_a_write_fails_but_a_drain_succeeds() {
    for spare_clusters in 0..12 {
        let mut guest = Guest::on_new_image("cluster_size=512,refcount_bits=64", 256 << 10);
        let size = guest.disk.storage().files[0].len().next_multiple_of(512);
        // Some capacities end at a refcount block, which counts 64 clusters here, and some at an L2 table.
        guest.disk.storage().capacity = Some(size + (56 + spare_clusters) * 512);
        let sector = |number: usize| number * 512..(number + 1) * 512;
        let full_at = (0..).find(|number| guest.execute(Request::Write, sector(*number)) < 0).unwrap();
        assert_eq!(guest.execute(Request::Write, sector(full_at)), -i64::from(libc::ENOSPC));
        guest.close();
        guest.disk.storage().capacity = None;
        assert_eq!(guest.execute(Request::Write, sector(full_at)), 512);
        guest.close();
    }
}

/// As on NFS 4.2, whose server checks `fallocate` against the VMM's user, but writes against the open file.
#[test]
fn a_write_succeeds_where_preallocation_is_denied() {
    let mut guest = Guest::on_new_image("cluster_size=512", 256 << 10);
    guest.disk.storage().fallocate_errno = Some(libc::EACCES);
    assert_eq!(guest.execute(Request::Write, 0..4096), 4096);
    guest.close();
}

#[test]
fn a_canceled_request_starts_no_further_operation() {
    let mut guest = guest();
    let tokens =
        [Request::Write, Request::Write, Request::DurableWrite].map(|request| guest.start(request, page_of(1)));
    guest.backend.cancel(&tokens).unwrap();
    let started = guest.disk.storage().history.len();
    guest.run();
    assert_eq!(tokens.map(|token| guest.results[&token]), [-i64::from(libc::ECANCELED); 3]);
    assert_eq!(guest.disk.storage().history.len(), started);
    guest.close();
}

#[test]
fn the_cache_holds_all_tables_unless_the_process_is_at_its_limit() {
    // 80 tables, of one slice each.
    const SPAN: usize = 32 << 10;
    for (total_cache_bytes, expected) in [(LIMITS.total_cache_bytes, 80), (0, 2 * 80)] {
        let images = Images::new();
        qemu_img(&images, &format!("create -f qcow2 -o cluster_size=512,preallocation=metadata {TOP} 2560k"));
        let limits = Limits { disk_cache_bytes: 50 * 512, total_cache_bytes, ..LIMITS };
        let mut guest = Guest::open(images, &[], None, limits);
        for table in (0..80).chain(0..80) {
            guest.execute(Request::Read, table * SPAN..table * SPAN + 512);
        }
        assert_eq!(count(&guest, Kind::Read) - 2 * 80, expected, "reads of tables");
    }
}

fn guest_on_large_sectors() -> Guest {
    let images = Images::new();
    qemu_img(&images, &format!("create -f qcow2 {TOP} 256k"));
    let mut guest = Guest::open(images, &[], Some(PAGE), LIMITS);
    guest.execute(Request::Write, 0..32 * PAGE);
    guest
}

#[test]
fn partial_writes_to_different_sectors_are_in_flight_together() {
    let mut guest = guest_on_large_sectors();
    (0..32).for_each(|sector| _ = guest.start(Request::Write, sector * PAGE..sector * PAGE + 512));
    guest.run_except(|operation| operation.kind == Kind::Write);
    assert_eq!(in_flight(&guest), [(Kind::Write, PAGE); 32]);
    guest.close();
}

fn write_concurrently(ranges: [std::ops::Range<usize>; 2]) {
    let mut guest = guest_on_large_sectors();
    ranges.into_iter().for_each(|range| _ = guest.start(Request::Write, range));
    // Any read sees the sector before both writes.
    guest.run_except(|operation| operation.kind == Kind::Write);
    guest.close();
}

#[test]
fn a_partial_write_keeps_a_concurrent_write_to_the_rest_of_its_sector() {
    write_concurrently([0..512, 512..1024]);
}

#[test]
fn a_partial_write_keeps_a_concurrent_write_of_its_whole_sector() {
    write_concurrently([0..512, 0..PAGE]);
    write_concurrently([0..PAGE, 0..512]);
}

#[test]
fn zeroing_part_of_a_new_cluster_keeps_a_concurrent_write_to_the_rest() {
    let mut guest = guest();
    for (cluster, unmap) in [(0, false), (1, true)] {
        guest.start(Request::Write, page_of(cluster));
        guest.start(Request::Zero { unmap }, cluster * CLUSTER..cluster * CLUSTER + PAGE);
        guest.run();
    }
    assert!(guest.results.values().all(|result| *result >= 0));
    guest.close();
}
