//! A driver that programs the NIC as FreeBSD's em(4) does with one queue. Comments name its functions.

use super::*;

const TCP: u8 = 6;
const UDP: u8 = 17;

struct EmDriver {
    bench: NicFixture,
    /// The protocol of the last checksum context. em_tso_setup does not invalidate it.
    cached_protocol: Option<u8>,
}

impl EmDriver {
    fn attach(is_version_3: bool) -> Self {
        let bench = NicFixture::with(guest_memory(), MAC, is_version_3);
        let mut em = Self { bench, cached_protocol: None };
        em.reinitialize();
        em
    }

    /// em_if_stop and em_if_init, which also follow a watchdog timeout.
    fn reinitialize(&mut self) {
        let driver = &mut self.bench.driver;
        // e1000_reset_hw_82571 polls for the end of DMA, and after the reset for the NVM.
        driver.set_bits(0x0000, 4);
        assert_eq!(driver.read(0x0008) & 1 << 19, 0);
        for (register, value) in [(0x00d8, u32::MAX), (0x0100, 0), (0x0400, 8)] {
            driver.write(register, value);
        }
        driver.open();
        assert_eq!(driver.read(0x0010) & 0x200, 0x200);
        driver.enable_msix();
        self.cached_protocol = None;
    }

    /// em_transmit_checksum_setup. Returns the address of the status.
    fn send(&mut self, protocol: u8) -> u64 {
        if self.cached_protocol.replace(protocol) != Some(protocol) {
            self.bench.driver.enqueue(if protocol == TCP {
                context_descriptor(34, 16, 3, 0)
            } else {
                context_descriptor(34, 6, 2, 0)
            });
        }
        self.bench.driver.send(&packet(protocol), data_descriptor_fields(0, 2, 0))
    }

    /// em_tso_setup, and em_isc_txd_encap with its sentinel descriptor of four bytes.
    fn send_segmented(&mut self) {
        let (driver, packet) = (&self.bench.driver, packet(TCP));
        let (head, sentinel) = packet.split_at(packet.len() - 4);
        driver.enqueue(context_descriptor(34, 16, 7, 20));
        driver.put(0x9000, head);
        driver.enqueue((0x9000 | u128::from(data_descriptor_fields(4, 3, 0) | head.len() as u64) << 64).to_le_bytes());
        driver.send(sentinel, data_descriptor_fields(4, 3, 0));
        let (header, frame) = self.bench.sent().remove(0);
        assert_eq!((header.gso_size, &frame[54..]), (20, &packet[54..]));
    }

    /// The next frame differs from the driver's only in its checksum, which covers the driver's pseudo-header sum.
    fn assert_sent(&mut self, protocol: u8) {
        let mut expected = packet(protocol);
        let sum: u32 = expected[34..].chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1])).sum();
        let field = if protocol == TCP { 50 } else { 40 };
        expected[field..field + 2].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
        assert_eq!(self.bench.sent().pop().unwrap().1[34..], expected[34..]);
    }
}

fn packet(protocol: u8) -> Vec<u8> {
    let mut packet = frame(100);
    (packet[12], packet[13], packet[14], packet[23], packet[46]) = (8, 0, 0x45, protocol, 0x50);
    packet
}

#[test]
fn a_checksum_context_survives_segmentation() {
    for is_version_3 in [false, true] {
        let mut em = EmDriver::attach(is_version_3);
        for protocol in [UDP, UDP, TCP, TCP, UDP] {
            em.send(protocol);
            em.assert_sent(protocol);
            em.send_segmented();
            if is_version_3 {
                em.bench = em.bench.migrate();
            }
        }
    }
}

/// Unlike em(4), a driver may rely on the real 82574 keeping only the last context.
#[test]
fn a_small_tcp_segment_can_use_the_segmentation_context() {
    let mut em = EmDriver::attach(true);
    em.send(UDP);
    em.assert_sent(UDP);
    em.send_segmented();
    em.bench.driver.send(&packet(TCP), data_descriptor_fields(0, 2, 0));
    em.assert_sent(TCP);
}

#[test]
fn older_machine_types_keep_the_released_saved_format() {
    let mut em = EmDriver::attach(false);
    em.send(UDP);
    em.assert_sent(UDP);
    em.send_segmented();
    let saved = em.bench.driver.nic.save().unwrap();
    let controller = saved["e1000e"]["controller"].as_object().unwrap();
    let mut fields: Vec<_> = controller.keys().collect();
    fields.sort();
    assert_eq!(fields, ["contexts", "interrupts", "link_up", "mac", "phy", "registers", "renegotiated"]);
    assert_eq!(controller["contexts"][0]["mss"], 20);
}

#[test]
fn the_nic_works_after_a_watchdog_reset() {
    let mut em = EmDriver::attach(true);
    em.bench.tap.is_full.set(true);
    let stuck = [em.send(TCP), em.send(TCP), em.send(TCP)][2];
    em.bench.run_pass();
    assert_eq!(em.bench.driver.get(stuck, 1), [0], "the watchdog finds no progress");
    em.reinitialize();
    em.bench.tap.is_full.set(false);
    em.bench.sent();
    assert_eq!(em.bench.driver.get(stuck, 1), [0], "a freed descriptor is not written back");

    let [received, sent, _] = msix_messages(&em.bench);
    let status = em.send(UDP);
    em.assert_sent(UDP);
    em.bench.inject_frame(&frame(60));
    assert_eq!((em.bench.driver.get(status, 1), em.bench.driver.receive()), (vec![1], Some((3, 0, frame(60)))));
    assert_eq!(msix_messages(&em.bench)[..2], [received + 1, sent + 1]);
}

/// Otherwise em_enable_vectors_82574 rewrites the NVM at each boot.
#[test]
fn the_nvm_reports_five_msix_vectors_on_version_3() {
    for (is_version_3, expected) in [(false, 0), (true, 0x460b)] {
        let driver = EmDriver::attach(is_version_3).bench.migrate().driver;
        let word = |address: u32| {
            driver.write(0x14, address << 2 | 1);
            driver.read(0x14) >> 16
        };
        assert_eq!((word(0x1b), (0..64).map(word).sum::<u32>() & 0xffff), (expected, 0xbaba));
    }
}
