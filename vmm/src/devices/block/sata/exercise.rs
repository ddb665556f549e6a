//! Interprets arbitrary bytes as a hostile driver on failing storage, for the fuzz target and a unit test.

use serde_json::json;

use super::fixture::{BUFFER, GHC, Guest, MEMORY_BYTES, PX_CMD, command};
use crate::pci::PciFunction;
use crate::sync::locked;

const ACTION_BYTES: usize = 12;
const OPCODES: [u8; 16] =
    [0x06, 0x20, 0x25, 0x2f, 0x34, 0x3d, 0x40, 0x60, 0x60, 0x61, 0x61, 0xc6, 0xca, 0xea, 0xec, 0xef];
const COMMAND_LIST_RUNNING: u32 = 1 << 15;

/// Runs the actions in `input`.
///
/// # Panics
///
/// If a request leaves the disk, a stopped port has a request in flight, a migration changes the state, or the disk
/// does not work after a reset.
pub fn exercise_sata(input: &[u8]) {
    let Some((config_bits, actions)) = input.split_first() else { return };
    let mut guest = Guest::new(json!({
        "read_only": config_bits & 3 == 0,
        "block_size": if config_bits & 12 == 0 { "4096" } else { "512" },
        "on_error": if config_bits & 16 == 0 { "report" } else { "stop" },
        "discard": "unmap",
    }));
    for action in actions.as_chunks::<ACTION_BYTES>().0 {
        apply_action(&mut guest, *action);
        if guest.driver.read(PX_CMD) & COMMAND_LIST_RUNNING == 0 {
            assert_eq!(guest.engine.in_flight(), 0, "a stopped port has requests in flight");
        }
    }
    guest.driver.write(GHC, 1);
    guest.gate.open();
    guest.run_until_idle();
    locked(&guest.storage).failures = 0;
    guest.driver.start();
    assert_eq!(guest.run(command(0x25, 0, 0, 1), &[(BUFFER, 4096)]), 0x50, "a read fails after a reset");
    assert_eq!(guest.driver.get(BUFFER, 512), guest.image(0, 512));
}

fn apply_action(guest: &mut Guest, [kind, a, b, c, d, e, f, g, value @ ..]: [u8; ACTION_BYTES]) {
    let (driver, word) = (&guest.driver, u32::from_le_bytes(value));
    let offset = u64::from(u16::from_le_bytes([a, b]));
    match kind % 32 {
        // A command that is usually valid, with buffers that may overlap the command tables.
        0..=11 => {
            let (slot, opcode, sectors) = (a % 32, OPCODES[usize::from(b % 16)], u16::from(c % 4 + 1));
            let count = if matches!(opcode, 0x60 | 0x61) { u16::from(slot) << 3 } else { sectors };
            let address = u64::from(word) % (MEMORY_BYTES as u64 + 0x4000);
            let buffers = [(address, u32::from(e) * 2 + 2), (BUFFER, u32::from(f) << 8)];
            driver.issue(slot, command(opcode, sectors, u64::from(d) * 2 + u64::from(g / 64), count), &buffers);
        }
        12 => {
            let fis = command(b, u16::from_le_bytes([c, d]), u64::from(word) << (e % 32), u16::from_le_bytes([f, g]));
            driver.issue(a % 32, fis, &[(BUFFER, word)]);
        }
        13 | 14 => driver.write(offset % 0x60 * 4, word),
        15 => driver.put(offset, &[c, d, e, f, g]),
        16 => driver.sata.config_write(u16::from(a) & !3, &value),
        17..=19 => driver.start(),
        20 => locked(&guest.storage).is_hung = a % 2 == 0,
        21 => locked(&guest.storage).failures = a % 3,
        22 if a % 4 == 0 => guest.gate.close(),
        22 => guest.gate.open(),
        23 => guest.engine.retry_failed(),
        24 => guest.migrate(),
        25 => driver.write(PX_CMD, 0),
        _ => guest.step(),
    }
}
