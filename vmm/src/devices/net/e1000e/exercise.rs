//! Runs an arbitrary driver against the NIC, for the fuzz target and the hostile driver test. Must return without a
//! panic, pass only valid headers to the tap, and leave a NIC that works after a reset.

use super::testing::{
    NicFixture, RCTL, RX_RING, TX_BUFFER, TX_RING, context_descriptor, data_descriptor_fields, frame,
};
use crate::devices::net::config::{MAX_FRAME_BYTES, Offloads};

/// The steps, and the fields of their bodies. A register write: offset, value.
const WRITE: u8 = 0;
/// A register read: offset, length.
const READ: u8 = 1;
/// A configuration space write: offset, bytes.
const CONFIG: u8 = 2;
/// A write to the MSI-X BAR: offset, bytes.
const MSIX: u8 = 3;
/// A write to the rings or the transmit buffer: address, bytes.
const MEMORY: u8 = 4;
/// One raw transmit descriptor.
const DESCRIPTOR: u8 = 5;
/// A frame from the guest: length, descriptor fields, first bytes.
const SEND: u8 = 6;
/// A frame from the network: length, first bytes.
const ARRIVE: u8 = 7;
const TOGGLE_LINK: u8 = 8;
const TOGGLE_FULL_TAP: u8 = 9;
const MIGRATE: u8 = 10;
const STEP_KIND_COUNT: u8 = 11;

const ALL_OFFLOADS: Offloads = Offloads { checksum: true, tso4: true, tso6: true, ecn: true };

/// Runs steps, each a tag and a body.
pub fn exercise<'a>(steps: impl IntoIterator<Item = (u8, &'a [u8])>) {
    let mut bench = NicFixture::opened();
    bench.driver.enable_msix();
    for (tag, body) in steps {
        step(&mut bench, tag % STEP_KIND_COUNT, body);
        for (header, frame) in bench.sent() {
            assert!((14..=MAX_FRAME_BYTES + 4).contains(&frame.len()));
            assert_eq!(header.validate_from_guest(ALL_OFFLOADS, frame.len()), Ok(header));
        }
    }
    // Migration discards the frames that are queued on the host.
    let mut bench = bench.migrate();
    bench.link_up = true;
    bench.driver.nic.reset();
    bench.driver.open();
    bench.driver.send(&frame(99), 0);
    assert_eq!(bench.sent(), [(Default::default(), frame(99))]);
    bench.inject_frame(&frame(98));
    assert_eq!(bench.driver.receive(), Some((3, 0, frame(98))));
}

/// The first `N` bytes, padded with zeros, and the rest.
fn split_padded<const N: usize>(bytes: &[u8]) -> ([u8; N], &[u8]) {
    (std::array::from_fn(|n| bytes.get(n).copied().unwrap_or(0)), bytes.get(N..).unwrap_or_default())
}

fn step(bench: &mut NicFixture, tag: u8, body: &[u8]) {
    let (operand, rest) = split_padded(body);
    let operand = u16::from_le_bytes(operand);
    let frame_with = |prefix: &[u8]| {
        let mut bytes = frame(operand.into());
        bytes.iter_mut().zip(prefix).for_each(|(to, from)| *to = *from);
        bytes
    };
    let (driver, access) = (&bench.driver, &rest[..rest.len().min(8)]);
    match tag {
        WRITE => driver.nic.bar_write(0, operand.into(), access),
        READ => driver.nic.bar_read(0, operand.into(), &mut access.to_vec()),
        CONFIG => driver.nic.config_write(operand % 4096, access),
        MSIX => driver.nic.bar_write(3, operand.into(), access),
        MEMORY => driver.put(operand.into(), rest),
        DESCRIPTOR => drop(driver.enqueue(split_padded(body).0)),
        SEND => {
            let (fields, prefix) = split_padded(rest);
            driver.send(&frame_with(prefix), u64::from_le_bytes(fields));
        }
        ARRIVE => drop(bench.inject_frame(&frame_with(rest))),
        TOGGLE_LINK => bench.link_up = !bench.link_up,
        TOGGLE_FULL_TAP => bench.tap.is_full.set(!bench.tap.is_full.get()),
        _ => *bench = bench.migrate(),
    }
}

/// Steps that reach every descriptor format, offload and bound, as a starting point for mutation.
pub fn sample() -> Vec<(u8, Vec<u8>)> {
    let make_step = |tag: u8, operand: u64, rest: &[u8]| (tag, [&(operand as u16).to_le_bytes(), rest].concat());
    let write = |register: u64, value: u32| make_step(WRITE, register, &value.to_le_bytes());
    let send =
        |bytes: u64, fields: u64, prefix: &[u8]| make_step(SEND, bytes, &[&fields.to_le_bytes(), prefix].concat());
    let (mut ipv4, mut ipv6) = (frame(54), frame(74));
    ipv4[12..15].copy_from_slice(&[0x08, 0, 0x45]);
    ipv6[12..15].copy_from_slice(&[0x86, 0xdd, 0x60]);
    (ipv4[46], ipv6[66]) = (0x50, 0x50);
    vec![
        write(0x0000, 1 << 30),
        (DESCRIPTOR, context_descriptor(34, 16, 7, 1000).to_vec()),
        send(9000, data_descriptor_fields(0x44, 3, 5), &ipv4),
        send(200, data_descriptor_fields(0, 3, 0), &ipv4),
        (DESCRIPTOR, context_descriptor(54, 16, 5, 1000).to_vec()),
        send(5000, data_descriptor_fields(4, 2, 0), &ipv6),
        send(20, 0x0e00_0410_0000, &[]),
        send(14, data_descriptor_fields(0x40, 0, 5), &[]),
        send(11, data_descriptor_fields(0x40, 0, 5), &[]),
        make_step(ARRIVE, 40, &[]),
        write(0x0100, RCTL | 0x0004_0420),
        write(0x2170, 0x0004_0401),
        make_step(MEMORY, RX_RING + 16, &[TX_BUFFER; 4].map(u64::to_le_bytes).concat()),
        make_step(ARRIVE, 3000, &[]),
        (MIGRATE, Vec::new()),
        write(0x0100, 0x0003_803a),
        write(0x5008, 0),
        make_step(ARRIVE, 9000, &[0xff; 6]),
        write(0x2808, 128),
        write(0x2810, 7),
        write(0x2818, 3),
        make_step(ARRIVE, 600, &[]),
        write(0x3900, TX_RING as u32),
        write(0x3908, 128),
        write(0x3918, 5),
        write(0x3910, 0x7fff),
        write(0x3804, 0),
        write(0x0020, 0x0420_8000),
        write(0x0014, 0x00fd),
        make_step(READ, 0x00c0, &[0; 4]),
        make_step(READ, 0x4088, &[0; 8]),
        make_step(MSIX, 12, &[1, 0, 0, 0]),
        make_step(CONFIG, 4, &[6, 4]),
        (TOGGLE_FULL_TAP, Vec::new()),
        send(60, 0, &[]),
        (TOGGLE_LINK, Vec::new()),
    ]
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn a_hostile_driver_cannot_break_the_nic() {
        for seed in 0..400 {
            let (mut random, mut steps) = (StdRng::seed_from_u64(seed), sample());
            for _ in 0..seed % 40 {
                let (a, b) = (random.random_range(0..steps.len()), random.random_range(0..steps.len()));
                let at = random.random_range(0..=steps[a].1.len());
                match (random.random_range(0..8), steps[a].1.get_mut(at)) {
                    (0, _) => steps.insert(b, steps[a].clone()),
                    (1, _) => steps[a].0 = random.random(),
                    (2, Some(byte)) => *byte = 0,
                    (3, Some(byte)) => *byte = 0xff,
                    (_, Some(byte)) => *byte = random.random(),
                    (_, None) => steps.swap(a, b),
                }
            }
            println!("seed {seed}");
            exercise(steps.iter().map(|(tag, body)| (*tag, &body[..])));
        }
    }
}
