//! Tests the disk with the commands of Linux, Windows and firmware, and with random commands.

use proptest::prelude::*;

use super::*;

const BLOCKS: u64 = 10_000;

fn disk() -> Disk<'static> {
    let limits = BlockLimits { max_transfer_blocks: 1000, max_unmap_blocks: 4000, max_zero_blocks: 2000 };
    Disk { serial: b"root", blocks: BLOCKS, block_bytes: 512, read_only: false, unmap_granularity: Some(8), limits }
}

impl Disk<'_> {
    fn run(&self, command: &[u8]) -> DiskAction {
        self.execute(Command(command), &[])
    }

    #[track_caller]
    fn data(&self, command: &[u8]) -> Vec<u8> {
        match self.run(command) {
            DiskAction::Respond(CommandResponse::Data(data)) => data,
            other => panic!("{command:x?} gives {other:?}"),
        }
    }
}

fn failed(sense: Sense) -> DiskAction {
    DiskAction::Respond(CommandResponse::Sense(sense))
}

fn blocks(first: u64, count: u32) -> Blocks {
    Blocks { first, count }
}

#[test]
fn a_disk_is_ready_and_reports_its_identity() {
    let disk = disk();
    for command in [[0; 6], [0x1b, 0, 0, 0, 1, 0]] {
        assert_eq!(disk.run(&command), DiskAction::DONE);
    }
    let inquiry = disk.data(&[0x12, 0, 0, 0, 36, 0]);
    assert_eq!((inquiry[0], inquiry[1], inquiry[7], &inquiry[8..20]), (0, 0, 2, &b"Quorate DISK"[..]));
    assert_eq!(disk.data(&[0x12, 1, 0, 0, 255, 0]), [0, 0, 0, 6, 0, 0x80, 0x83, 0xb0, 0xb1, 0xb2]);
    assert_eq!(disk.data(&[0x12, 1, 0x80, 0, 255, 0]), *b"\x00\x80\x00\x04root");
    assert_eq!(disk.data(&[0x12, 1, 0xb1, 0, 255, 0])[4..6], [0, 1]);
    assert_eq!(disk.data(&[0xa0, 0, 0, 0, 0, 0, 0, 0, 0, 16, 0, 0]), [0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(disk.data(&[3, 0, 0, 0, 18, 0])[2], 0, "sense data is delivered with each response");
}

#[test]
fn a_disk_reports_its_capacity() {
    assert_eq!(disk().data(&[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0]), [0, 0, 0x27, 0x0f, 0, 0, 2, 0]);
    let long = [0x9e, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 32, 0, 0];
    let capacity = disk().data(&long);
    assert_eq!((&capacity[..12], capacity[14]), (&[0, 0, 0, 0, 0, 0, 0x27, 0x0f, 0, 0, 2, 0][..], 0x80));
    let large = Disk { blocks: 1 << 33, unmap_granularity: None, ..disk() };
    assert_eq!(large.data(&[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0])[..4], [0xff; 4], "READ CAPACITY(16) is required");
    let capacity = large.data(&long);
    assert_eq!((&capacity[..8], capacity[14]), (&[0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff][..], 0));
}

#[test]
fn reads_and_writes_of_all_lengths_reach_their_blocks() {
    let disk = disk();
    let read = |first, count| DiskAction::Respond(CommandResponse::Read(blocks(first, count)));
    let write = |first, count, durable| DiskAction::Write { blocks: blocks(first, count), durable };
    assert_eq!(disk.run(&[0x08, 0, 0, 7, 0, 0]), read(7, 256));
    assert_eq!(disk.run(&[0x28, 0, 0, 0, 0, 7, 0, 0, 9, 0]), read(7, 9));
    assert_eq!(disk.run(&[0xa8, 0, 0, 0, 0, 7, 0, 0, 0, 9, 0, 0]), read(7, 9));
    assert_eq!(disk.run(&[0x88, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 9, 0, 0]), read(7, 9));
    assert_eq!(
        disk.run(&[0x0a, 8, 0, 7, 9, 0]),
        failed(Sense::OUT_OF_RANGE),
        "WRITE(6) has address bits where longer commands have flags"
    );
    assert_eq!(disk.run(&[0x0a, 0, 0, 7, 9, 0]), write(7, 9, false));
    assert_eq!(disk.run(&[0x2a, 0, 0, 0, 0, 7, 0, 0, 9, 0]), write(7, 9, false));
    assert_eq!(disk.run(&[0x2a, 8, 0, 0, 0, 7, 0, 0, 9, 0]), write(7, 9, true));
    assert_eq!(disk.run(&[0xaa, 0, 0, 0, 0, 7, 0, 0, 0, 9, 0, 0]), write(7, 9, false));
    assert_eq!(disk.run(&[0x8a, 8, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 9, 0, 0]), write(7, 9, true));
    assert_eq!(disk.run(&[0x28, 0, 0, 0, 0, 7, 0, 0, 0, 0]), DiskAction::DONE);
    for flush in [&[0x35, 0, 0, 0, 0, 0, 0, 0, 0, 0][..], &[0x91, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]] {
        assert_eq!(disk.run(flush), DiskAction::Flush);
    }
    assert_eq!(disk.run(&[0x2f, 0, 0, 0, 0, 7, 0, 0, 9, 0]), DiskAction::DONE);
}

#[test]
fn invalid_and_unsupported_commands_are_rejected() {
    let disk = disk();
    for (sense, command) in [
        (Sense::OUT_OF_RANGE, &[0x28, 0, 0, 0, 0x27, 0x0f, 0, 0, 2, 0][..]),
        (Sense::OUT_OF_RANGE, &[0x8a, 0, 255, 255, 255, 255, 255, 255, 255, 255, 0, 0, 0, 9, 0, 0]),
        (Sense::OUT_OF_RANGE, &[0x35, 0, 0, 1, 0, 0, 0, 0, 0, 0]),
        (Sense::INVALID_FIELD, &[0x28, 0, 0, 0, 0, 0, 0, 4, 0, 0]),
        (Sense::INVALID_FIELD, &[0x28, 0x20, 0, 0, 0, 0, 0, 0, 1, 0]),
        (Sense::INVALID_FIELD, &[0x2f, 2, 0, 0, 0, 0, 0, 0, 1, 0]),
        (Sense::INVALID_FIELD, &[0x12, 1, 0xb3, 0, 255, 0]),
        (Sense::UNKNOWN_COMMAND, &[0x9e, 0x12]),
        (Sense::UNKNOWN_COMMAND, &[0x5e, 0, 0, 0, 0, 0, 0, 0, 8, 0]),
        (Sense::UNKNOWN_COMMAND, &[0xff]),
    ] {
        assert_eq!(disk.run(command), failed(sense), "{command:x?}");
    }
}

#[test]
fn a_read_only_disk_reports_write_protection_and_rejects_writes() {
    let disk = Disk { read_only: true, unmap_granularity: None, ..disk() };
    for opcode in [0x0a, 0x2a, 0xaa, 0x8a, 0x41, 0x93, 0x42] {
        assert_eq!(disk.run(&[opcode]), failed(Sense::WRITE_PROTECTED), "{opcode:#x}");
    }
    assert_eq!(disk.data(&[0x1a, 0, 0x3f, 0, 192, 0])[2], 0x80);
}

#[test]
fn a_disk_reports_a_write_cache_and_fua() {
    let short = disk().data(&[0x1a, 0, 8, 0, 192, 0]);
    assert_eq!((short.len(), &short[..7]), (24, &[23, 0, 0x10, 0, 8, 18, 4][..]));
    let long = disk().data(&[0x5a, 0, 8, 0, 0, 0, 0, 0, 192, 0]);
    assert_eq!((&long[..4], &long[8..]), (&[0, 26, 0, 0x10][..], &short[4..]));
    assert_eq!(disk().data(&[0x1a, 0, 0x48, 0, 192, 0])[6], 0, "the write cache setting is not changeable");
}

#[test]
fn unmap_follows_the_configuration() {
    let unmap = [0x42, 0, 0, 0, 0, 0, 0, 0, 24, 0];
    let list = |first: u64, count: u32| {
        [&[0, 22, 0, 16, 0, 0, 0, 0][..], &first.to_be_bytes(), &count.to_be_bytes(), &[0; 4]].concat()
    };
    let run = |disk: &Disk<'_>, list: &[u8]| {
        assert_eq!(disk.parameter_bytes(Command(&unmap)), 24);
        disk.execute(Command(&unmap), list)
    };
    assert_eq!(run(&disk(), &list(16, 64)), DiskAction::Unmap(blocks(16, 64)));
    assert_eq!(run(&disk(), &list(16, 0)), DiskAction::DONE);
    assert_eq!(run(&disk(), &list(BLOCKS, 1)), failed(Sense::OUT_OF_RANGE));
    assert_eq!(run(&disk(), &list(0, 4001)), failed(Sense::INVALID_PARAMETER));
    assert_eq!(run(&disk(), &list(0, 1)[..20]), failed(Sense::INVALID_PARAMETER));
    assert_eq!(disk().data(&[0x12, 1, 0xb2, 0, 255, 0])[4..], [0, 0xe0, 2, 0]);
    let limits = disk().data(&[0x12, 1, 0xb0, 0, 255, 0]);
    assert_eq!(limits[20..32], [0, 0, 0x0f, 0xa0, 0, 0, 0, 1, 0, 0, 0, 8]);

    let no_unmap = Disk { unmap_granularity: None, ..disk() };
    assert_eq!(run(&no_unmap, &list(16, 64)), failed(Sense::UNKNOWN_COMMAND));
    assert_eq!(no_unmap.data(&[0x12, 1, 0xb2, 0, 255, 0])[4..], [0, 0, 1, 0]);
    assert_eq!(no_unmap.data(&[0x12, 1, 0xb0, 0, 255, 0])[20..32], [0; 12]);
}

#[test]
fn zeros_are_written_without_being_sent() {
    let disk = disk();
    let zero = |first, count, unmap| DiskAction::Zero { blocks: blocks(first, count), unmap };
    let same = |flags, count| [0x41, flags, 0, 0, 0, 7, 0, 0, count, 0];
    assert_eq!(disk.parameter_bytes(Command(&same(0, 9))), 512);
    assert_eq!(disk.execute(Command(&same(0, 9)), &[0; 512]), zero(7, 9, false));
    assert_eq!(disk.execute(Command(&same(8, 9)), &[0; 512]), zero(7, 9, true));
    let no_unmap = Disk { unmap_granularity: None, ..disk };
    assert_eq!(no_unmap.execute(Command(&same(8, 9)), &[0; 512]), zero(7, 9, false));
    let long = |flags| [0x93, flags, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 9, 0, 0];
    assert_eq!((disk.parameter_bytes(Command(&long(1))), disk.run(&long(1))), (0, zero(7, 9, false)));

    let mut pattern = [0; 512];
    pattern[511] = 1;
    for (command, block) in [(same(0, 9), &pattern[..]), (same(0, 9), &[0; 511]), (same(0, 0), &[0; 512])] {
        assert_eq!(disk.execute(Command(&command), block), failed(Sense::INVALID_FIELD));
    }
}

proptest! {
    /// For any command, no access exceeds the disk or the limits, and a read-only disk is never written.
    #[test]
    fn a_hostile_driver_reaches_only_what_the_disk_has(
        opcode in prop_oneof![
            3 => prop::sample::select(vec![0x08u8, 0x0a, 0x28, 0x2a, 0x2f, 0x35, 0x41, 0x42, 0x88, 0x8a, 0x91, 0x93, 0xa8, 0xaa]),
            1 => any::<u8>(),
        ],
        mut rest in prop::collection::vec(any::<u8>(), 0..31),
        is_near: bool,
        count in 0u32..600,
        mut parameters in prop::collection::vec(prop_oneof![3 => Just(0u8), 1 => any::<u8>()], 24),
        read_only: bool,
    ) {
        if is_near {
            // Clears most address bytes, for any CDB length.
            rest.iter_mut().take(7).for_each(|byte| *byte = 0);
            if let (0x88..=0x93, Some(place)) = (opcode, rest.get_mut(9..13)) {
                place.copy_from_slice(&count.to_be_bytes());
            }
            match opcode {
                // A list of one descriptor, or a block of zeros.
                0x42 => (parameters[1], parameters[3], parameters[8]) = (22, 16, 0),
                _ => parameters.fill(0),
            }
        }
        let command = [&[opcode], &rest[..]].concat();
        let disk = Disk { read_only, ..disk() };
        let wanted = disk.parameter_bytes(Command(&command));
        prop_assert!(wanted <= 512);
        parameters.resize(wanted, 0);
        let (touched, limit, writes) = match disk.execute(Command(&command), &parameters) {
            DiskAction::Respond(CommandResponse::Read(blocks)) => (blocks, disk.limits.max_transfer_blocks, false),
            DiskAction::Write { blocks, .. } => (blocks, disk.limits.max_transfer_blocks, true),
            DiskAction::Unmap(blocks) => (blocks, disk.limits.max_unmap_blocks, true),
            DiskAction::Zero { blocks, .. } => (blocks, disk.limits.max_zero_blocks, true),
            DiskAction::Respond(CommandResponse::Data(data)) => {
                prop_assert!(data.len() <= 64);
                return Ok(());
            }
            DiskAction::Respond(CommandResponse::Sense(sense)) => {
                prop_assert!(sense != Sense::NONE);
                return Ok(());
            }
            DiskAction::Flush => return Ok(()),
        };
        prop_assert!(touched.count > 0 && touched.count <= limit && touched.first + u64::from(touched.count) <= BLOCKS);
        prop_assert!(!(writes && read_only));
    }
}
