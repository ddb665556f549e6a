//! Tests malicious drivers: the disk rejects the request or waits for a reset, and then works again.

use proptest::prelude::*;
use vm_memory::{Bytes, GuestAddress};
use vmm_control::DiskBus;

use super::super::config::{BlockConfig, Geometry};
use super::super::request::{Operation, ParsedRequest};
use super::super::tests::{Guest, config};
use super::request::parse;
use super::response::RESPONSE_BYTES;
use crate::virtio::chain::{ChainError, Segment};
use crate::virtio::testing::{Buffer, FakeDriver, guest_memory, hostile};
use crate::virtio::{Chain, Segments};

const HEADER_BYTES: u32 = 51;
const BLOCKS: u64 = 2048;

fn disk(read_only: bool) -> Geometry {
    let config = BlockConfig { bus: DiskBus::Scsi, read_only, ..config("/x".as_ref()) };
    Geometry::new(&config, BLOCKS * 512)
}

fn segments(parts: &[(u64, u32)]) -> Segments {
    parts.iter().map(|(address, len)| Segment { address: GuestAddress(*address), len: *len }).collect()
}

#[test]
fn a_chain_too_short_for_header_or_response_breaks_the_protocol() {
    for (readable, writable) in [(HEADER_BYTES - 1, 108), (HEADER_BYTES, 107), (0, 4096)] {
        let chain = Chain { head: 3, readable: segments(&[(0, readable)]), writable: segments(&[(0x1000, writable)]) };
        let error = parse(chain, &guest_memory(), &disk(false)).unwrap_err();
        assert!(matches!(error, ChainError::TooShort { head: 3, .. }), "{error}");
    }
}

#[test]
fn an_invalid_control_request_stops_the_disk_until_the_reset() {
    let mut guest = Guest::started(|config| config.bus = DiskBus::Scsi);
    for (request, buffer_len) in [(vec![0; 23], 1), (vec![9; 24], 1), (vec![0; 24], 0), (vec![1, 0, 0, 0], 5)] {
        let (out, back) = (guest.driver.buffer(&request), guest.driver.buffer(&[0; 8]));
        guest.driver.submit(0, &[Buffer::Out(out, request.len() as u32), Buffer::In(back, buffer_len)]);
        guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
        guest.driver.reset();
        guest.driver.start();
    }
}

/// A command that is usually valid, for blocks that usually exist.
fn command() -> impl Strategy<Value = Vec<u8>> {
    let known = vec![0x00u8, 0x08, 0x0a, 0x12, 0x1a, 0x25, 0x28, 0x2a, 0x35, 0x41, 0x42, 0x88, 0x8a, 0x93, 0x9e, 0xa0];
    let opcode = prop_oneof![8 => prop::sample::select(known), 1 => any::<u8>()];
    (opcode, prop::collection::vec(any::<u8>(), 31), any::<bool>()).prop_map(|(opcode, mut rest, is_near)| {
        if is_near {
            rest[..7].fill(0);
            rest[12] &= 0x1f;
        }
        rest.insert(0, opcode);
        rest
    })
}

proptest! {
    /// For any input, a request that reaches the storage is within the disk and the driver's buffers, and could be
    /// restored by another process.
    #[test]
    fn no_request_exceeds_the_disk_bounds(
        unit in prop_oneof![8 => Just([1u8, 0, 0x40, 0, 0, 0, 0, 0]), 1 => any::<[u8; 8]>()],
        command in command(),
        sent in prop::collection::vec(prop_oneof![3 => Just(0u8), 1 => any::<u8>()], 24),
        out in prop_oneof![Just(0u32), Just(24), Just(512), 0u32..9000],
        back in prop_oneof![2 => Just(0u32), 1 => 0u32..9000],
        read_only: bool,
    ) {
        let (disk, memory) = (disk(read_only), guest_memory());
        let header = [&unit[..], &[0; 11], &command, &sent].concat();
        memory.write_slice(&header, GuestAddress(0)).unwrap();
        let chain = Chain {
            head: 0,
            // The buffer boundaries do not match the fields.
            readable: segments(&[(0, 5), (5, HEADER_BYTES - 5 + out)]),
            writable: segments(&[(0x10_0000, 60), (0x10_003c, RESPONSE_BYTES as u32 - 60 + back)]),
        };
        match parse(chain, &memory, &disk).unwrap() {
            ParsedRequest::Immediate(response) => {
                prop_assert_eq!((response.segments.len(), response.bytes.len()), (RESPONSE_BYTES as u64, RESPONSE_BYTES));
                prop_assert!(response.written_bytes <= back);
            }
            ParsedRequest::Disk(request) => {
                prop_assert!(request.is_valid_for(&disk, &memory), "{request:?}");
                let buffer_len = if matches!(request.operation, Operation::Read { .. }) { back } else { out };
                prop_assert!(request.data.len() <= u64::from(buffer_len));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// For any input on any queue, the disk serves it or waits for a reset, and works after the reset.
    #[test]
    fn a_disk_works_again_after_any_driver(
        (queues, offers) in (3..6usize)
            .prop_flat_map(|queues| (Just(queues), prop::collection::vec(hostile::offer(queues), 1..20))),
    ) {
        let mut guest = Guest::started(|config| config.bus = DiskBus::Scsi);
        if queues > 3 {
            guest = guest.on_version_2(queues as u16 - 2);
        }
        for offer in &offers {
            offer.submit(&mut guest.driver);
        }
        guest.driver.reset();
        guest.driver.start();
        let header = [&[1u8, 0, 0x40][..], &[0; 48]].concat();
        let (out, back) = (guest.driver.buffer(&header), guest.driver.buffer(&[0xee; RESPONSE_BYTES]));
        guest.driver.submit(queues - 1, &[Buffer::Out(out, HEADER_BYTES), Buffer::In(back, RESPONSE_BYTES as u32)]);
        guest.driver.used(queues - 1);
        prop_assert_eq!(guest.driver.bytes(back, RESPONSE_BYTES), [0; RESPONSE_BYTES]);
    }
}
