//! Tests the drive with the commands of Linux, Windows and firmware, and with random commands.

use proptest::prelude::*;

use super::*;

const CD: u32 = 300_000;
const DVD: u32 = 2_000_000;

fn drive_with(sectors: u32) -> Cdrom {
    let mut drive = Cdrom::new("cd0".to_owned());
    drive.insert_medium(sectors);
    drive.power_on();
    drive
}

impl Cdrom {
    fn run(&mut self, command: &[u8]) -> CommandResponse {
        self.execute(Command(command))
    }

    #[track_caller]
    fn data(&mut self, command: &[u8]) -> Vec<u8> {
        match self.run(command) {
            CommandResponse::Data(data) => data,
            other => panic!("{command:x?} gives {other:?}"),
        }
    }

    fn test_unit_ready(&mut self) -> CommandResponse {
        self.run(&[0; 6])
    }

    /// Returns the event code and media status, which Linux polls every two seconds.
    fn event(&mut self) -> (u8, u8) {
        let data = self.data(&[0x4a, 1, 0, 0, 0x10, 0, 0, 0, 8, 0]);
        assert_eq!(data[..4], [0, 6, 4, 0x10]);
        (data[4], data[5])
    }
}

#[test]
fn an_empty_drive_reports_no_medium() {
    let mut drive = Cdrom::new("cd0".to_owned());
    for command in MEDIUM_REQUIRED_OPCODES {
        assert_eq!(drive.run(&[command]), CommandResponse::Sense(Sense::NO_MEDIUM), "{command:#x}");
    }
    let sense = drive.data(&[3, 0, 0, 0, 18, 0]);
    assert_eq!((sense[0], sense[2], sense[7], sense[12]), (0x70, 2, 10, 0x3a));
    assert_eq!(drive.data(&[3, 0, 0, 0, 18, 0])[2], 0, "sense data is reported once");
    assert_eq!(drive.event(), (0, 0));
    assert_eq!(drive.run(&[0x1b, 0, 0, 0, 2, 0]), CommandResponse::DONE, "ejecting nothing is no error");
}

#[test]
fn a_medium_present_at_power_on_is_ready_immediately() {
    let mut drive = drive_with(CD);
    assert_eq!(drive.test_unit_ready(), CommandResponse::DONE);
    assert_eq!(drive.event(), (0, 2));
    assert_eq!(drive.data(&[0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0]), [0, 4, 0x93, 0xdf, 0, 0, 8, 0]);
}

#[test]
fn every_read_names_sectors_that_the_medium_has() {
    let mut drive = drive_with(1000);
    let read = |first, count| CommandResponse::Read(Blocks { first, count });
    assert_eq!(drive.run(&[0x28, 0, 0, 0, 0, 16, 0, 0, 2, 0]), read(16, 2));
    assert_eq!(drive.run(&[0xa8, 0, 0, 0, 3, 0xe7, 0, 0, 0, 1, 0, 0]), read(999, 1));
    assert_eq!(drive.run(&[0xbe, 4, 0, 0, 0, 16, 0, 0, 3, 0x10, 0, 0]), read(16, 3));
    assert_eq!(drive.run(&[0x28, 0, 0, 0, 0, 16, 0, 0, 0, 0]), CommandResponse::DONE);
    for command in [
        [0x28, 0, 0, 0, 3, 0xe7, 0, 0, 2, 0, 0, 0],
        [0x28, 0, 0, 0, 3, 0xe8, 0, 0, 0, 0, 0, 0],
        [0xa8, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0],
        [0x2b, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0],
    ] {
        assert_eq!(drive.run(&command), CommandResponse::Sense(Sense::OUT_OF_RANGE), "{command:x?}");
    }
    let whole_sectors = [0xbe, 0, 0, 0, 0, 16, 0, 0, 3, 0xf8, 0, 0];
    assert_eq!(drive.run(&whole_sectors), CommandResponse::Sense(Sense::INVALID_FIELD));
}

#[test]
fn a_guest_with_a_locked_tray_gets_an_eject_request() {
    let mut drive = drive_with(CD);
    drive.data(&[0x1e, 0, 0, 0, 1, 0]);
    let eject = [0x1b, 0, 0, 0, 2, 0];
    assert!(drive.is_locked());
    assert_eq!(drive.run(&eject), CommandResponse::Sense(Sense::REMOVAL_PREVENTED));
    drive.request_eject();
    assert_eq!((drive.event(), drive.event()), ((1, 2), (0, 2)));
    drive.data(&[0x1e, 0, 0, 0, 0, 0]);
    drive.data(&eject);
    assert!(!drive.has_medium());
    assert_eq!(drive.test_unit_ready(), CommandResponse::Sense(Sense::NO_MEDIUM));
    assert_eq!(drive.event(), (3, 0));
}

#[test]
fn a_medium_that_was_changed_is_gone_once_and_may_have_changed_once() {
    let mut drive = drive_with(CD);
    drive.remove_medium();
    drive.insert_medium(DVD);
    let responses: Vec<CommandResponse> = (0..4).map(|_| drive.test_unit_ready()).collect();
    let changed = [CommandResponse::Sense(Sense::NO_MEDIUM), CommandResponse::Sense(Sense::MEDIUM_MAY_HAVE_CHANGED)];
    assert_eq!(responses, [&changed[..], &[CommandResponse::DONE, CommandResponse::DONE]].concat());
    assert_eq!(drive.event(), (2, 2));
}

#[test]
fn a_guest_that_saw_the_drive_empty_gets_only_the_change_notice() {
    let mut drive = Cdrom::new("cd0".to_owned());
    drive.test_unit_ready();
    drive.insert_medium(CD);
    assert_eq!(drive.data(&[0x12, 0, 0, 0, 5, 0]).len(), 5, "INQUIRY always succeeds");
    assert_eq!(drive.test_unit_ready(), CommandResponse::Sense(Sense::MEDIUM_MAY_HAVE_CHANGED));
    assert_eq!(drive.test_unit_ready(), CommandResponse::DONE);
}

#[test]
fn a_medium_has_one_track_from_its_beginning_to_its_end() {
    let mut drive = drive_with(CD);
    let [_, a, b, c] = CD.to_be_bytes();
    let toc = [0, 18, 1, 1, 0, 0x14, 1, 0, 0, 0, 0, 0, 0, 0x14, 0xaa, 0, 0, a, b, c];
    assert_eq!(drive.data(&[0x43, 0, 0, 0, 0, 0, 0, 0, 255, 0]), toc);
    // 300150 frames are 66 minutes and 42 seconds.
    let in_minutes = drive.data(&[0x43, 2, 0, 0, 0, 0, 0xaa, 0, 255, 0]);
    assert_eq!(in_minutes, [0, 10, 1, 1, 0, 0x14, 0xaa, 0, 0, 66, 42, 0]);
    // The last session, as Linux requests it.
    assert_eq!(drive.data(&[0x43, 0, 0, 0, 0, 0, 0, 0, 12, 0x40]), [0, 10, 1, 1, 0, 0x14, 1, 0, 0, 0, 0, 0]);
    assert_eq!(drive.data(&[0x43, 2, 2, 0, 0, 0, 0, 1, 0, 0]).len(), 4 + 4 * 11);
    assert_eq!(drive.run(&[0x43, 0, 0, 0, 0, 0, 2, 0, 255, 0]), CommandResponse::Sense(Sense::INVALID_FIELD));
    assert_eq!(drive.data(&[0x51, 0, 0, 0, 0, 0, 0, 0, 255, 0])[..8], [0, 32, 0x0e, 1, 1, 1, 1, 0x20]);
    assert_eq!(drive.data(&[0x52, 1, 0, 0, 0, 1, 0, 0, 255, 0])[24..28], CD.to_be_bytes());
}

#[test]
fn a_medium_larger_than_a_cd_is_a_dvd() {
    let profile = |drive: &mut Cdrom| drive.data(&[0x46, 0, 0, 0, 0, 0, 0, 0, 8, 0])[6..].to_vec();
    let mut cd = drive_with(CD);
    let mut dvd = drive_with(DVD);
    let mut none = Cdrom::new("cd0".to_owned());
    assert_eq!([profile(&mut cd), profile(&mut dvd), profile(&mut none)], [[0, 8], [0, 16], [0, 0]]);
    let structure = [0xad, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0, 0];
    assert_eq!(cd.run(&structure), CommandResponse::Sense(Sense::WRONG_FORMAT));
    assert_eq!(dvd.data(&structure).len(), 2052);
}

#[test]
fn features_are_listed_from_the_requested_one() {
    let mut drive = drive_with(CD);
    let all = drive.data(&[0x46, 0, 0, 0, 0, 0, 0, 1, 0, 0]);
    assert_eq!(u32::from_be_bytes([all[0], all[1], all[2], all[3]]) as usize, all.len() - 4);
    let current = drive.data(&[0x46, 1, 0, 0, 0, 0, 0, 1, 0, 0]);
    assert_eq!(current.len(), all.len() - 4, "it cannot read a DVD now");
    let one = drive.data(&[0x46, 2, 0, 0x10, 0, 0, 0, 1, 0, 0]);
    assert_eq!(one[8..], [0, 0x10, 1, 8, 0, 0, 8, 0, 0, 1, 0, 0]);
    assert_eq!(drive.data(&[0x46, 2, 0x12, 0x34, 0, 0, 0, 1, 0, 0]).len(), 8);
}

#[test]
fn mode_pages_come_behind_the_header_of_their_command() {
    let mut drive = drive_with(CD);
    let short = drive.data(&[0x1a, 0, 0x2a, 0, 128, 0]);
    let long = drive.data(&[0x5a, 0, 0x2a, 0, 0, 0, 0, 0, 128, 0]);
    assert_eq!((usize::from(short[0]), short[3]), (short.len() - 1, 0));
    assert_eq!((usize::from(long[1]), &long[8..]), (long.len() - 2, &short[4..]));
    assert_eq!(drive.data(&[0x5a, 0, 0x3f, 0, 0, 0, 0, 0, 128, 0]).len(), 8 + 12 + 22);
    assert_eq!(drive.run(&[0x5a, 0, 0xea, 0, 0, 0, 0, 0, 128, 0]), CommandResponse::Sense(Sense::SAVING_NOT_SUPPORTED));
    assert_eq!(drive.run(&[0x5a, 0, 0x08, 0, 0, 0, 0, 0, 128, 0]), CommandResponse::Sense(Sense::INVALID_FIELD));
}

#[test]
fn a_migrated_guest_keeps_its_medium_state() {
    let mut source = drive_with(CD);
    source.data(&[0x1e, 0, 0, 0, 1, 0]);
    source.request_eject();
    let saved = serde_json::to_value(source.save()).unwrap();
    let saved: SavedCdrom = serde_json::from_value(saved).unwrap();
    let mut target = drive_with(CD);
    target.restore(&saved);
    assert!(target.is_locked());
    assert_eq!((target.test_unit_ready(), target.event()), (CommandResponse::DONE, (1, 2)));
}

proptest! {
    /// For any command in any state, no response is longer than a DVD structure, and no read exceeds the medium.
    #[test]
    fn a_hostile_driver_gets_only_what_the_medium_has(
        sectors in prop_oneof![Just(1u32), Just(CD), Just(DVD), Just(u32::MAX)],
        commands in prop::collection::vec((any::<bool>(), any::<u8>(), prop::collection::vec(any::<u8>(), 0..16)), 0..200),
    ) {
        let mut drive = drive_with(sectors);
        let known = [&ALWAYS_ALLOWED_OPCODES[..], &MEDIUM_REQUIRED_OPCODES, &[0x1a, 0x1b, 0x1e, 0x5a, 0xbb, 0xbd]].concat();
        for (is_known, choice, mut command) in commands {
            if let (true, Some(opcode)) = (is_known, command.first_mut()) {
                *opcode = known[usize::from(choice) % known.len()];
            }
            match drive.run(&command) {
                CommandResponse::Data(data) => prop_assert!(data.len() <= 2052),
                CommandResponse::Read(Blocks { first, count }) => {
                    prop_assert!(count > 0 && drive.has_medium() && first + u64::from(count) <= u64::from(sectors));
                }
                CommandResponse::Sense(sense) => prop_assert!(sense != Sense::NONE),
            }
            if !drive.has_medium() {
                drive.insert_medium(sectors);
            }
        }
    }
}
