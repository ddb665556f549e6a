//! Descriptor formats, filters and back pressure.

use super::*;

fn tagged(frame: &[u8], tag: u16) -> Vec<u8> {
    [&frame[..12], &[0x81, 0], &tag.to_be_bytes(), &frame[12..]].concat()
}

fn is_received(bench: &mut NicFixture, frame: &[u8]) -> bool {
    bench.inject_frame(frame);
    bench.driver.receive().is_some()
}

#[test]
fn both_rings_wrap() {
    let mut bench = NicFixture::opened();
    for bytes in 60..260 {
        bench.inject_frame(&frame(bytes));
        assert_eq!(bench.driver.receive(), Some((3, 0, frame(bytes))));
        bench.driver.send(&frame(bytes * 30), 0);
        assert_eq!(bench.sent(), [(Default::default(), frame(bytes * 30))]);
    }
}

#[test]
fn a_legacy_descriptor_gets_a_padded_frame_with_its_crc() {
    let mut bench = NicFixture::opened();
    bench.driver.write(0x5008, 0);
    bench.driver.write(0x0100, 0x8002);
    bench.inject_frame(&frame(42));
    assert_eq!(bench.driver.get(RX_RING, 16), [RX_BUFFERS.to_le_bytes(), [64, 0, 0, 0, 3, 0, 0, 0]].concat());
    let stored = bench.driver.get(RX_BUFFERS, 64);
    assert_eq!(stored[..60], [frame(42), vec![0; 18]].concat());
    // The CRC register of a receiver ends at this residue (IEEE 802.3).
    let shift = |crc: u32, _| crc >> 1 ^ if crc & 1 != 0 { 0xedb8_8320 } else { 0 };
    assert_eq!(stored.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift)), 0xdebb_20e3);
}

#[test]
fn a_jumbo_frame_needs_lpe_and_spans_descriptors() {
    let mut bench = NicFixture::opened();
    assert_eq!([1518, 1519].map(|bytes| is_received(&mut bench, &frame(bytes))), [true, false]);
    // Buffers of 4096 bytes.
    bench.driver.write(0x0100, RCTL | 0x0203_0020);
    bench.inject_frame(&frame(9014));
    let parts: Vec<_> = std::iter::from_fn(|| bench.driver.receive()).collect();
    let shapes: Vec<_> = parts.iter().map(|(status, _, bytes)| (*status, bytes.len())).collect();
    assert_eq!(shapes, [(1, 4096), (1, 4096), (3, 822)]);
    assert_eq!(parts.into_iter().flat_map(|part| part.2).collect::<Vec<_>>(), frame(9014));
    assert!(!is_received(&mut bench, &frame(20_000)));
    assert_eq!(bench.metrics.rx_dropped.get(), 2);
}

#[test]
fn packet_split_fills_the_header_buffer_and_then_the_pages() {
    let mut bench = NicFixture::opened();
    let buffers = [0x3_0000u64, 0x4_0000, 0x5_0000, 0x6_0000];
    bench.driver.put(RX_RING, buffers.map(u64::to_le_bytes).as_flattened());
    bench.driver.write(0x2170, 0x0404_0401);
    bench.driver.write(0x0100, RCTL | 0x0420);
    bench.inject_frame(&frame(9014));
    let words = [0u16, 0, 0, 0, 3, 0, 128, 0, 0, 4096, 4096, 694, 0, 0, 0, 0];
    assert_eq!(bench.driver.get(RX_RING, 32), words.map(u16::to_le_bytes).as_flattened());
    let stored = buffers.into_iter().zip([128, 4096, 4096, 694]).flat_map(|(at, bytes)| bench.driver.get(at, bytes));
    assert_eq!((stored.collect::<Vec<_>>(), bench.driver.read(0x2810)), (frame(9014), 2));
}

#[test]
fn address_filters_select_frames() {
    let mut bench = NicFixture::opened();
    // Other unicast, the mDNS group, another group, broadcast.
    let destinations = [[2, 0, 0, 0, 0, 7], [1, 0, 0x5e, 0, 0, 0xfb], [0x33, 0x33, 0, 0, 0, 1], [0xff; 6]];
    let received = |bench: &mut NicFixture| destinations.map(|to| is_received(bench, &[&to, &frame(60)[6..]].concat()));
    assert_eq!(received(&mut bench), [false, false, false, true]);
    // The hash of the mDNS group is 0xfb0.
    bench.driver.write(0x5200 + 0x7d * 4, 1 << 16);
    bench.driver.write(0x5478, 2);
    bench.driver.write(0x547c, 0x8000_0700);
    assert_eq!(received(&mut bench), [true, true, false, true]);
    bench.driver.write(0x547c, 0x0700);
    bench.driver.write(0x0100, 0x12);
    assert_eq!(received(&mut bench), [false, true, true, true]);
    bench.driver.write(0x0100, 0x0a);
    assert_eq!(received(&mut bench), [true, true, false, false]);
}

#[test]
fn vlan_tags_are_filtered_stripped_and_inserted() {
    let mut bench = NicFixture::opened();
    let wire = tagged(&frame(80), 0x6064);
    bench.inject_frame(&wire);
    assert_eq!(bench.driver.receive(), Some((3, 0, wire.clone())));
    bench.driver.set_bits(0x0000, 1 << 30);
    bench.driver.set_bits(0x0100, 1 << 18);
    assert!(!is_received(&mut bench, &wire));
    bench.driver.write(0x5600 + 3 * 4, 1 << 4);
    bench.inject_frame(&wire);
    assert_eq!(bench.driver.receive(), Some((0x0b, 0x6064, frame(80))));
    bench.driver.send(&frame(80), data_descriptor_fields(0x40, 0, 0x6064));
    assert_eq!(bench.sent(), [(Default::default(), wire)]);
}

#[test]
fn frames_wait_in_the_tap_while_the_ring_is_full() {
    let mut bench = NicFixture::opened();
    let waits: Vec<_> = (100..170).map(|bytes| bench.inject_frame(&frame(bytes))).collect();
    assert!(waits[61].tap_readable && !waits[62].tap_readable && !waits[69].has_more_work);
    assert_eq!(bench.tap.to_guest.get_mut().len(), 7);
    for bytes in 100..170 {
        assert_eq!(bench.driver.receive(), Some((3, 0, frame(bytes))));
        bench.run_pass();
    }
}

#[test]
fn a_frame_waits_for_its_last_descriptor_and_for_space_in_the_tap() {
    let mut bench = NicFixture::opened();
    bench.driver.put(0x9000, &frame(14));
    bench.driver.enqueue((0x9000u128 | 14 << 64).to_le_bytes());
    assert_eq!((bench.sent(), bench.driver.read(0x3810)), (vec![], 0));
    bench.tap.is_full.set(true);
    bench.driver.send(&frame(20)[14..], 0);
    assert!(bench.run_pass().tap_writable);
    bench.tap.is_full.set(false);
    assert_eq!(bench.sent(), [(Default::default(), [frame(20), vec![0; 40]].concat())]);
}

#[test]
fn the_second_transmit_queue_has_its_own_ring_and_cause() {
    let mut bench = NicFixture::opened();
    bench.driver.enable_msix();
    bench.driver.put(TX_BUFFER, &frame(70));
    bench.driver.put(0x3000, &(u128::from(TX_BUFFER) | 0x0b00_0046 << 64).to_le_bytes());
    for (register, value) in [(0x3900, 0x3000), (0x3908, 128), (0x3918, 1)] {
        bench.driver.write(register, value);
    }
    assert_eq!(bench.sent(), [(Default::default(), frame(70))]);
    assert_eq!((bench.driver.read(0x3910), bench.driver.read(0xc0) >> 20 & 0xf), (1, 8));
}

#[test]
fn a_buffer_outside_guest_memory_drops_only_its_frame() {
    let mut bench = NicFixture::opened();
    let descriptor = bench.driver.enqueue((u128::from(u64::MAX - 9) | 0x0b00_0046 << 64).to_le_bytes());
    bench.driver.send(&frame(70), 0);
    assert_eq!(bench.sent(), [(Default::default(), frame(70))]);
    assert_eq!((bench.driver.get(descriptor + 12, 1), bench.metrics.tx_dropped.get()), (vec![1], 1));
}

#[test]
fn a_null_receive_descriptor_gets_no_data() {
    let mut bench = NicFixture::opened();
    bench.driver.put(RX_RING, &[0; 16]);
    bench.inject_frame(&frame(60));
    assert_eq!((bench.driver.get(0, 60), bench.driver.receive()), (vec![0; 60], Some((3, 0, vec![]))));
    bench.inject_frame(&frame(61));
    assert_eq!(bench.driver.receive(), Some((3, 0, frame(61))));
}
