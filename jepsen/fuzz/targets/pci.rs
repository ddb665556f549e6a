//! Fuzzes the PCI hierarchy with accesses of any address and width, hot plug, interrupts and migrations.
#![no_main]

use fuzz::machine::{ECAM, FIXED_SLOT, Machine, SLOTS};
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::pci::PciFunction;

const DEVICE_FEATURE_SELECT: u64 = 0;
const DEVICE_FEATURE: u64 = 4;
const DRIVER_FEATURE_SELECT: u64 = 8;
const DRIVER_FEATURE: u64 = 12;
const DEVICE_STATUS: u64 = 20;
const QUEUE_SELECT: u64 = 22;
const QUEUE_SIZE: u64 = 24;
const QUEUE_MSIX_VECTOR: u64 = 26;
const QUEUE_ENABLE: u64 = 28;
const QUEUE_DESC: u64 = 32;
const QUEUE_DRIVER: u64 = 40;
const QUEUE_DEVICE: u64 = 48;
const STATUS_AFTER_DRIVER: u8 = 3;
const STATUS_AFTER_FEATURES_OK: u8 = 11;
const STATUS_AFTER_DRIVER_OK: u8 = 15;
const MSIX_TABLE: u64 = 0x4000;
const CONFIG_ADDRESS_PORT: u16 = 0xcf8;
const MSI_ADDRESS: u64 = 0xfee0_0000;

/// A register of a function: bus and device, register, width, value; read or written.
const CONFIG: u8 = 0;
/// The ports: the address register, which of them, width, value.
const PORTS: u8 = 1;
/// A BAR at its current address: device, offset, width, value.
const BAR: u8 = 2;
/// Any address: width, address, value.
const RAW_MMIO: u8 = 3;
/// Full driver initialization: device, masked features, queue addresses.
const START: u8 = 4;
/// An interrupt, configuration change, failure or slow reset: device, action.
const DEVICE: u8 = 5;
/// A hot plug operation: slot, action.
const SLOT: u8 = 6;
/// The machine is reset.
const RESET: u8 = 7;
/// Migrates to a new machine.
const MIGRATE: u8 = 8;
const TAG_COUNT: u8 = 9;

const WRITE: u8 = 1;
const WIDTHS: [usize; 8] = [1, 2, 4, 8, 1, 2, 4, 3];
const BAR_BYTES: u64 = 0x8000;
/// Limit per input, because one migration takes as long as all other actions.
const MAX_MIGRATIONS: usize = 2;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut machine = Machine::new(&[0, 1]);
    let mut moves = 0;
    for (tag, body) in Pieces(data) {
        let tag = tag % TAG_COUNT;
        moves += usize::from(tag == MIGRATE);
        if tag != MIGRATE || moves <= MAX_MIGRATIONS {
            apply_action(&mut machine, tag, Fields(body));
            machine.check();
        }
    }
});

fn access_mmio(machine: &Machine, address: u64, access_mode: u8, value: u64) {
    let mut bytes = value.to_le_bytes();
    let width = WIDTHS[usize::from(access_mode >> 1) % WIDTHS.len()];
    if access_mode & WRITE != 0 {
        machine.mmio.write(address, &bytes[..width]);
    } else {
        machine.mmio.read(address, &mut bytes[..width]);
    }
}

fn pick_slot(machine: &Machine, number: u8) -> u8 {
    let slots: Vec<u8> = machine.functions.keys().copied().collect();
    slots[usize::from(number) % slots.len()]
}

fn apply_action(machine: &mut Machine, tag: u8, mut fields: Fields) {
    match tag {
        CONFIG => {
            let (bus, device, register) = (u64::from(fields.u8()), u64::from(fields.u8()), u64::from(fields.u16()));
            let address = ECAM + (bus << 20 | device << 12 | register & 0xfff);
            access_mmio(machine, address, fields.u8(), fields.u64());
        }
        PORTS => {
            machine.pio.write(CONFIG_ADDRESS_PORT, &fields.u32().to_le_bytes());
            let (port, access_mode) = (CONFIG_ADDRESS_PORT + u16::from(fields.u8() & 7), fields.u8());
            let mut bytes = fields.u64().to_le_bytes();
            let width = WIDTHS[usize::from(access_mode >> 1) % WIDTHS.len()].min(4);
            if access_mode & WRITE != 0 {
                machine.pio.write(port, &bytes[..width]);
            } else {
                machine.pio.read(port, &mut bytes[..width]);
            }
        }
        BAR => {
            let function = &machine.functions[&pick_slot(machine, fields.u8())];
            let Some(range) = function.decoded_bars().first().copied() else { return };
            let address = range.base.wrapping_add(u64::from(fields.u16()) % BAR_BYTES);
            access_mmio(machine, address, fields.u8(), fields.u64());
        }
        RAW_MMIO => {
            let access_mode = fields.u8();
            access_mmio(machine, fields.u64(), access_mode, fields.u64());
        }
        START => start(machine, fields),
        DEVICE => {
            let device = &machine.devices[&pick_slot(machine, fields.u8())];
            let action = fields.u8();
            match (action, device.interrupt()) {
                (0..64, Some(interrupt)) => interrupt.queue_used(u16::from(action % 4)),
                (64..96, Some(interrupt)) => interrupt.config_changed(),
                (96..128, Some(interrupt)) => interrupt.needs_reset(),
                (128..192, _) => device.hold_at_reset(action & 1 != 0),
                _ => device.release(),
            }
        }
        SLOT => {
            let slot = SLOTS[usize::from(fields.u8()) % SLOTS.len()];
            match fields.u8() % 3 {
                0 => machine.insert(slot),
                1 => machine.bus.request_removal(slot).expect("there is a port"),
                _ => machine.remove_device(slot),
            }
        }
        RESET => machine.bus.reset().expect("the windows are as large as before"),
        _ => {
            // Devices that wait for their reset are drained first.
            machine.devices.values().for_each(|device| device.release());
            let migrated = machine.restore_copy(machine.save()).expect("a saved state can be restored");
            // A restore raises interrupts again, which changes the state once.
            let saved = migrated.save();
            let migrated_twice = migrated.restore_copy(saved.clone()).expect("a saved state can be restored");
            assert_eq!(migrated_twice.save(), saved, "a restored state is saved unchanged");
            for (slot, device) in &machine.devices {
                let is_active = device.is_active();
                assert!(is_active || !migrated.devices[slot].is_active(), "migration does not activate a device");
            }
            *machine = migrated;
        }
    }
}

/// Initializes a device like a driver, but through the function itself, so that the BAR address is irrelevant.
fn start(machine: &Machine, mut fields: Fields) {
    let function = &machine.functions[&pick_slot(machine, fields.u8())];
    let (features, rings, size) = (fields.u64(), u64::from(fields.u16()) << 4, 1u16 << (fields.u8() % 8));
    let write = |offset: u64, bytes: &[u8]| function.bar_write(0, offset, bytes);
    write(DEVICE_STATUS, &[0]);
    write(DEVICE_STATUS, &[STATUS_AFTER_DRIVER]);
    for select in [0u32, 1] {
        write(DRIVER_FEATURE_SELECT, &select.to_le_bytes());
        let mut offered = [0; 4];
        write(DEVICE_FEATURE_SELECT, &select.to_le_bytes());
        function.bar_read(0, DEVICE_FEATURE, &mut offered);
        let accepted = u32::from_le_bytes(offered) & !((features >> (32 * select)) as u32);
        write(DRIVER_FEATURE, &accepted.to_le_bytes());
    }
    write(DEVICE_STATUS, &[STATUS_AFTER_FEATURES_OK]);
    for queue in 0..2u16 {
        write(QUEUE_SELECT, &queue.to_le_bytes());
        write(QUEUE_SIZE, &size.to_le_bytes());
        write(QUEUE_MSIX_VECTOR, &(queue + 1).to_le_bytes());
        let ring_base = rings + u64::from(queue) * 0x2000;
        for (field, part) in [(QUEUE_DESC, 0), (QUEUE_DRIVER, 0x1000), (QUEUE_DEVICE, 0x1800)] {
            write(field, &(ring_base + part).to_le_bytes());
        }
        write(QUEUE_ENABLE, &1u16.to_le_bytes());
        let entry = MSIX_TABLE + u64::from(queue + 1) * 16;
        write(entry, &MSI_ADDRESS.to_le_bytes());
        write(entry + 12, &0u32.to_le_bytes());
    }
    write(DEVICE_STATUS, &[STATUS_AFTER_DRIVER_OK]);
}

fn samples() -> Vec<Vec<u8>> {
    let config = |bus: u8, device: u8, register: u16, access_mode: u8, value: u64| {
        (CONFIG, [&[bus, device << 3][..], &register.to_le_bytes(), &[access_mode], &value.to_le_bytes()].concat())
    };
    let bar = |device: u8, offset: u16, access_mode: u8, value: u64| {
        (BAR, [&[device][..], &offset.to_le_bytes(), &[access_mode], &value.to_le_bytes()].concat())
    };
    let (write_2, write_4, write_1) = (3, 5, 1);
    let start = |device: u8| (START, [&[device][..], &[0; 8], &[0, 1, 4]].concat());
    let device = |device: u8, action: u8| (DEVICE, vec![device, action]);
    let slot = |slot: u8, action: u8| (SLOT, vec![slot, action]);
    let step = |tag: u8| (tag, vec![]);
    let _ = FIXED_SLOT;
    let scenarios: Vec<Vec<(u8, Vec<u8>)>> = vec![
        vec![
            config(1, 0, 0x40 + 2, write_2, 0xc000),
            start(0),
            device(0, 1),
            step(MIGRATE),
            device(0, 64),
            device(0, 100),
            step(MIGRATE),
        ],
        // A BAR that moves, a port that closes its window, a bus of another number.
        vec![
            start(1),
            config(1, 0, 0x10, write_4, 0x10_0000),
            config(1, 0, 0x14, write_4, 0x41),
            config(0, 3, 0x24, write_2, 0xfff1),
            config(0, 4, 0x19, write_1, 9),
            config(9, 0, 4, write_2, 6),
            step(MIGRATE),
        ],
        // A removal request: attention button, blinking indicator, power off.
        vec![
            start(0),
            slot(0, 1),
            config(0, 3, 0x40 + 0x1a, write_2, 0x1ff),
            config(0, 3, 0x40 + 0x18, write_2, 0x2c0),
            config(0, 3, 0x40 + 0x18, write_2, 0x7c0),
            slot(0, 0),
            step(MIGRATE),
        ],
        vec![
            slot(2, 0),
            config(0, 5, 0x40 + 0x18, write_2, 0x1c0),
            config(3, 0, 4, write_2, 6),
            step(RESET),
            slot(2, 2),
        ],
        vec![
            start(0),
            device(0, 129),
            bar(0, 20, write_1, 0),
            device(0, 200),
            bar(0, 20, 0, 0),
            start(0),
            step(MIGRATE),
        ],
        // The window into the BAR.
        vec![(PORTS, vec![0xa4, 0, 1, 0x80, 4, 5, 20]), (PORTS, vec![0x10, 0, 1, 0x80, 4, 5, 255, 255, 255, 255])],
        // Both sides of the end of the table of vectors.
        vec![
            bar(2, 0x4000, 7, u64::MAX),
            bar(2, 0x402c, write_4, 0),
            bar(2, 0x4030, write_4, 0),
            bar(2, 0x4030, 6, 0),
            bar(2, 0x5000, 6, 0),
            bar(2, 0x1000, 0, 0),
            (RAW_MMIO, vec![7; 17]),
        ],
    ];
    scenarios.iter().map(|pieces| joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))).collect()
}
