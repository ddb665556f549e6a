//! Responses that describe the drive: mode pages, features and mechanism status.

use super::super::{Command, CommandResponse, mode};
use super::SECTOR_BYTES;
use super::disc::is_dvd;

const READS_CD_R_CD_RW_AND_DVD: u8 = 0x0b;
const READS_MODE_2_AND_MULTISESSION: u8 = 0x70;
const TRAY_WITH_LOCK_AND_EJECT: u8 = 0x29;
const INTERFACE_SERIAL_ATAPI: u8 = 7;
const ALLOCATION_LENGTH_OFFSET: usize = 7;

const MEDIUM_TYPE_DATA_CD: u8 = 0x01;
const MEDIUM_TYPE_NO_DISC: u8 = 0x70;
const FEATURE_PROFILE_LIST: u16 = 0x0000;
const FEATURE_CORE: u16 = 0x0001;
const FEATURE_MORPHING: u16 = 0x0002;
const FEATURE_REMOVABLE_MEDIUM: u16 = 0x0003;
const FEATURE_RANDOM_READABLE: u16 = 0x0010;
const FEATURE_CD_READ: u16 = 0x001e;
const FEATURE_DVD_READ: u16 = 0x001f;

/// In kilobytes per second. The real speed is higher; drivers only display the value.
const SPEED_KB_PER_SECOND: [u8; 2] = 8467u16.to_be_bytes();

const ERROR_RECOVERY: u8 = 0x01;
const CAPABILITIES: u8 = 0x2a;

pub fn mode_sense(command: Command, has_medium: bool, is_locked: bool) -> CommandResponse {
    // A 120 mm data disc, or no disc.
    let medium_type = if has_medium { MEDIUM_TYPE_DATA_CD } else { MEDIUM_TYPE_NO_DISC };
    mode::sense(command, [medium_type, 0], [error_recovery_page(), capabilities(is_locked)])
}

fn error_recovery_page() -> Vec<u8> {
    let mut page = vec![0; 12];
    (page[0], page[1]) = (ERROR_RECOVERY, 10);
    page
}

fn capabilities(is_locked: bool) -> Vec<u8> {
    let mut page = vec![0; 22];
    (page[0], page[1]) = (CAPABILITIES, 20);
    // Reads CD-R, CD-RW and DVD-ROM, and writes nothing.
    page[2] = READS_CD_R_CD_RW_AND_DVD;
    // Both forms of mode 2, multisession; no audio.
    page[4] = READS_MODE_2_AND_MULTISESSION;
    // A tray that can be locked and ejects.
    page[6] = TRAY_WITH_LOCK_AND_EJECT | u8::from(is_locked) << 1;
    page[8..10].copy_from_slice(&SPEED_KB_PER_SECOND);
    page[14..16].copy_from_slice(&SPEED_KB_PER_SECOND);
    page
}

/// A feature (MMC-6, 5.3): number, version, persistent flag, current flag and data.
type Feature = (u16, u8, bool, bool, Vec<u8>);

fn features(is_cd: bool, is_dvd: bool) -> [Feature; 7] {
    let [_, _, size_high, size_low] = (SECTOR_BYTES as u32).to_be_bytes();
    let [dvd_high, dvd_low] = DVD_ROM.to_be_bytes();
    let [cd_high, cd_low] = CD_ROM.to_be_bytes();
    let profiles = vec![dvd_high, dvd_low, is_dvd.into(), 0, cd_high, cd_low, is_cd.into(), 0];
    [
        (FEATURE_PROFILE_LIST, 0, true, true, profiles),
        // Core: on serial ATA.
        (FEATURE_CORE, 2, true, true, vec![0, 0, 0, INTERFACE_SERIAL_ATAPI, 0, 0, 0, 0]),
        // Morphing: events are available by polling.
        (FEATURE_MORPHING, 1, true, true, vec![0; 4]),
        // Removable medium: a tray that can be locked and ejects.
        (FEATURE_REMOVABLE_MEDIUM, 0, true, true, vec![TRAY_WITH_LOCK_AND_EJECT, 0, 0, 0]),
        // Random readable: one sector at a time.
        (FEATURE_RANDOM_READABLE, 0, false, is_cd || is_dvd, vec![0, 0, size_high, size_low, 0, 1, 0, 0]),
        // CD read, DVD read.
        (FEATURE_CD_READ, 2, false, is_cd, vec![0; 4]),
        (FEATURE_DVD_READ, 0, false, is_dvd, Vec::new()),
    ]
}

const CD_ROM: u16 = 0x0008;
const DVD_ROM: u16 = 0x0010;

pub fn configuration(command: Command, sectors: Option<u32>) -> CommandResponse {
    const CURRENT: u8 = 1;
    const SINGLE_FEATURE: u8 = 2;
    let is_dvd = sectors.is_some_and(is_dvd);
    let is_cd = sectors.is_some() && !is_dvd;
    let (request_type, starting_feature) = (command.u8(1) & 3, command.u16(2));
    let profile = match (is_cd, is_dvd) {
        (true, _) => CD_ROM,
        (_, true) => DVD_ROM,
        _ => 0,
    };
    let mut data = vec![0; 6];
    data.extend(profile.to_be_bytes());
    for (number, version, is_persistent, is_current, body) in features(is_cd, is_dvd) {
        let is_requested = match request_type {
            CURRENT => number >= starting_feature && is_current,
            SINGLE_FEATURE => number == starting_feature,
            _ => number >= starting_feature,
        };
        if is_requested {
            data.extend(number.to_be_bytes());
            data.push(version << 2 | u8::from(is_persistent) << 1 | u8::from(is_current));
            data.push(body.len() as u8);
            data.extend(body);
        }
    }
    let data_length = data.len() as u32 - 4;
    data[..4].copy_from_slice(&data_length.to_be_bytes());
    CommandResponse::data(data, command.u16(ALLOCATION_LENGTH_OFFSET).into())
}

/// Idle, and no changer.
pub fn mechanism_status(command: Command) -> CommandResponse {
    CommandResponse::data(vec![0; 8], command.u16(8).into())
}
