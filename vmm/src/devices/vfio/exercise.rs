//! Drives a host device with arbitrary steps, for the fuzz target and a seeded test.

use super::testing::{BAR0, Hardware, MSIX_TABLE, PORTS, SETUP, VfioFixture};

const CONFIG_ACCESS: u8 = 0;
const MEMORY_ACCESS: u8 = 1;
const PORT_ACCESS: u8 = 2;
const RAISE: u8 = 3;
const EXPIRE: u8 = 4;
const REBOOT: u8 = 5;
/// Replaces the device by one with other bytes in its configuration space.
const REPLACE: u8 = 6;

/// A step's body is a 16-bit offset, followed by data. Panics if an invariant is violated.
pub fn exercise<'a>(steps: impl IntoIterator<Item = (u8, &'a [u8])>) {
    let (mut bench, mut has_known_layout, mut is_expired) = (VfioFixture::new(), true, false);
    for (tag, body) in steps {
        let Some((offset, rest)) = body.split_first_chunk() else { continue };
        let (offset, data) = (u16::from_le_bytes(*offset), &rest[..rest.len().min(8)]);
        match tag % (REPLACE + 1) {
            CONFIG_ACCESS => {
                bench.bus.config_write(VfioFixture::address(), offset % 0x1000, data);
                bench.bus.config_read(VfioFixture::address(), offset % 0x1000, &mut data.to_vec());
            }
            MEMORY_ACCESS => {
                bench.bus.mmio_write(BAR0 + u64::from(offset), data);
                bench.bus.mmio_read(BAR0 + u64::from(offset), &mut data.to_vec());
            }
            PORT_ACCESS => {
                bench.bus.port_write(offset, data);
                bench.bus.port_read(offset, &mut data.to_vec());
            }
            RAISE => bench.raise(offset.into()),
            EXPIRE => {
                // An expiry does not affect a device that the guest has not written to.
                bench.write(0x3c, 0);
                bench.passthrough.stop_dma().unwrap();
                is_expired = true;
            }
            REBOOT => (bench, is_expired) = (bench.reboot(), false),
            _ => {
                let mut hardware = Hardware { is_mediated: offset >= 0x8000, ..Hardware::nvme() };
                hardware
                    .config
                    .iter_mut()
                    .skip(usize::from(offset % 0x1000))
                    .zip(rest)
                    .for_each(|(to, from)| *to = *from);
                if let Ok(replaced) = VfioFixture::with(hardware) {
                    (bench, has_known_layout, is_expired) = (replaced, rest.is_empty(), false);
                }
            }
        }
        let hardware = bench.hardware();
        if is_expired {
            assert!(!hardware.can_dma() && !hardware.is_bus_master());
        }
        if has_known_layout {
            assert!(!hardware.touched_msix_table && !hardware.revoked_a_slot);
        }
    }
    bench.reboot();
}

/// A driver that uses each BAR and each kind of interrupt, on two devices.
pub fn sample() -> Vec<(u8, Vec<u8>)> {
    let step = |(tag, offset, value): (u8, u16, u32)| (tag, [&offset.to_le_bytes()[..], &value.to_le_bytes()].concat());
    let setup_steps = SETUP.map(|(register, value)| (CONFIG_ACCESS, register, value));
    let driver_steps = [
        (PORT_ACCESS, PORTS, 1),
        (CONFIG_ACCESS, 0x30, BAR0 as u32 + 0x8001),
        (MEMORY_ACCESS, 0x8000, 0),
        (CONFIG_ACCESS, 0x50, 0x0021_0000),
        (CONFIG_ACCESS, 0x60, 2),
        (RAISE, 1, 0),
        (CONFIG_ACCESS, 0x64, 0),
        (CONFIG_ACCESS, 0x70, 0x8000_0000),
        (MEMORY_ACCESS, MSIX_TABLE.start as u16 + 12, 0),
        (RAISE, 0, 0),
        (MEMORY_ACCESS, MSIX_TABLE.end as u16, 0),
        (CONFIG_ACCESS, 0x44, 3),
        (EXPIRE, 0, 0),
        (CONFIG_ACCESS, 0x88, 0x8000),
        (CONFIG_ACCESS, 0x04, 7),
        (REBOOT, 0, 0),
    ];
    [&setup_steps[..], &driver_steps, &[(REPLACE, 0x8050, 0x000a_7005)], &setup_steps, &driver_steps]
        .concat()
        .into_iter()
        .map(step)
        .collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn mutated_drivers_and_devices_violate_no_invariant() {
        for seed in 0..200 {
            let (mut random, mut steps) = (StdRng::seed_from_u64(seed), sample());
            for _ in 0..seed % 40 {
                let (a, b) = (random.random_range(0..steps.len()), random.random_range(0..steps.len()));
                let at = random.random_range(0..steps[a].1.len());
                match random.random_range(0..6) {
                    0 => steps.swap(a, b),
                    1 => steps[a].0 = random.random(),
                    2 => steps[a].1.resize(random.random_range(3..=10), 0xff),
                    _ => steps[a].1[at] = random.random(),
                }
            }
            exercise(steps.iter().map(|(tag, body)| (*tag, &body[..])));
        }
    }
}
