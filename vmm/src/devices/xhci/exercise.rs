//! Drives the host ports with an arbitrary driver and device, for the fuzz target `usb_host` and a seeded test.

use vm_memory::GuestAddress;

use super::host_testing::*;
use super::testing::*;
use super::trb::{Trb, kind};
use crate::devices::usb::host::Speed;
use crate::devices::usb::host::TransferStatus::{Babble, Canceled, Completed, Failed, Stalled};
use crate::memory::GuestMemory;

const REGISTER: u8 = 0;
const WRITE_MEMORY: u8 = 1;
const QUEUE: u8 = 2;
const COMMAND: u8 = 3;
const RESPOND: u8 = 4;
const RUN_THREADS: u8 = 5;
const READ_EVENTS: u8 = 6;
const REPLACE: u8 = 7;
const MIGRATE: u8 = 8;
const TAG_COUNT: u8 = 9;

/// Each step is a tag and five 32-bit words. Panics if the fake device sees an invalid call, or if the port does not
/// work after a controller reset.
pub fn exercise<'a>(steps: impl Iterator<Item = (u8, &'a [u8])>) {
    let mut host =
        PassthroughFixture::new(GuestMemory::from_ranges(&[(GuestAddress(0), 1 << 20)]).unwrap(), Speed::High);
    host.enumerate();
    for (tag, body) in steps {
        let word = |index: usize| body.as_chunks().0.get(index).copied().map_or(0, u32::from_le_bytes);
        let [target, low, high, status, control] = std::array::from_fn(word);
        let (pipe, parameter) = (target as u8, u64::from(low) | u64::from(high) << 32);
        match tag % TAG_COUNT {
            REGISTER => host.guest.write(u64::from(target % 0x2100) & !3, low),
            WRITE_MEMORY => host.guest.put_words(INPUT + u64::from(target % 0x6000), &[low]),
            QUEUE => _ = host.queue(pipe, &[Trb { parameter, status, control }]),
            COMMAND => _ = host.command(control % 64, pipe, parameter),
            RESPOND => {
                let status = [Completed, Canceled, Stalled, Babble, Failed][status as usize % 5];
                host.respond(pipe, status, &vec![high as u8; low as usize % 0x2_0001]);
            }
            RUN_THREADS => host.run(),
            READ_EVENTS => _ = host.events(),
            REPLACE => host.replace_device([Speed::Low, Speed::Full, Speed::High, Speed::Super][target as usize % 4]),
            _ => host.detach_and_migrate(),
        }
    }
    if host.ports.status().is_empty() {
        host.replace_device(Speed::Super);
    }
    host.enumerate();
    host.assert_reads();
}

/// The steps of a correct driver.
pub fn sample() -> Vec<(u8, Vec<u8>)> {
    let ([control, output, input], buffer) = ([EP0, OUT, IN].map(u32::from), BUFFER as u32);
    let steps = [
        (QUEUE, [control, 0x0200_0680, 64 << 16, 8, kind::SETUP_STAGE << 10 | IDT]),
        (QUEUE, [control, buffer, 0, 64, kind::DATA_STAGE << 10 | ISP]),
        (QUEUE, [control, 0, 0, 0, kind::STATUS_STAGE << 10 | IOC]),
        (RESPOND, [control, 32, 1, 0, 0]),
        (QUEUE, [output, 1, 2, 8, kind::NORMAL << 10 | IDT | IOC]),
        (RESPOND, [output, 0, 0, 2, 0]),
        (COMMAND, [output, 0, 0, 0, kind::RESET_ENDPOINT]),
        (QUEUE, [output, buffer, 0, 31, kind::NORMAL << 10 | IOC]),
        (QUEUE, [input, buffer, 0, 0x1_8000, kind::NORMAL << 10 | CHAIN]),
        (QUEUE, [input, buffer, 0, 0x1_0000, kind::NORMAL << 10 | CHAIN]),
        (QUEUE, [input, 7, 7, 0, kind::EVENT_DATA << 10 | IOC]),
        (RESPOND, [input, 0x2_0000, 1, 0, 0]),
        (COMMAND, [input, 0, 0, 0, kind::STOP_ENDPOINT]),
        (RUN_THREADS, [0; 5]),
        (COMMAND, [input, REPORT_RING as u32 | 0x11, 0, 0, kind::SET_DEQUEUE]),
        (REGISTER, [DOORBELLS as u32 + 4, input, 0, 0, 0]),
        (RESPOND, [input, 13, 1, 0, 0]),
        (READ_EVENTS, [0; 5]),
        (WRITE_MEMORY, [0x84, 7 << 3 | 10 << 16, 0, 0, 0]),
        (COMMAND, [0, INPUT as u32, 0, 0, kind::CONFIGURE_ENDPOINT]),
        (REGISTER, [PORTSC as u32 + 16, PORT_RESET, 0, 0, 0]),
        (COMMAND, [0, 0, 0, 0, kind::RESET_DEVICE]),
        (COMMAND, [0, INPUT as u32, 0, 0, kind::ADDRESS_DEVICE]),
        (MIGRATE, [0; 5]),
        (REPLACE, [3, 0, 0, 0, 0]),
        (COMMAND, [0, 0, 0, 0, kind::DISABLE_SLOT]),
    ];
    steps.into_iter().map(|(tag, words)| (tag, words.map(u32::to_le_bytes).concat())).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn no_driver_or_device_breaks_a_host_port() {
        for seed in 0..300 {
            let (mut random, mut steps) = (StdRng::seed_from_u64(seed), sample());
            steps.truncate(random.random_range(12..40));
            for _ in 0..seed % 30 {
                let (a, b) = (random.random_range(0..steps.len()), random.random_range(0..steps.len()));
                match random.random_range(0..4) {
                    0 => steps.insert(b, steps[a].clone()),
                    1 => steps.swap(a, b),
                    2 => steps[a].1[random.random_range(0..20)] ^= 1 << random.random_range(0..8),
                    _ => steps[a].1[random.random_range(0..20)] = random.random(),
                }
            }
            println!("seed {seed}");
            exercise(steps.iter().map(|(tag, body)| (*tag, &body[..])));
        }
    }
}
