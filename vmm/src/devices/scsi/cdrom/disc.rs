//! Responses that describe the medium: one session with one data track, which holds the image's sectors.

use super::super::{Command, CommandResponse, Sense};
use super::SECTOR_BYTES;

const POINT_FIRST_TRACK: u8 = 0xa0;
const POINT_LAST_TRACK: u8 = 0xa1;
const POINT_LEAD_OUT: u8 = 0xa2;
const FORMAT_TOC: u8 = 0;
const FORMAT_SESSION_INFO: u8 = 1;
const FORMAT_RAW_TOC: u8 = 2;
const DISC_AND_SESSION_COMPLETE: u8 = 0x0e;
const UNRESTRICTED_USE: u8 = 0x20;
const ALLOCATION_LENGTH_OFFSET: usize = 7;
const DVD_FORMAT_OFFSET: usize = 7;

const FRAMES_PER_SECOND: u32 = 75;

/// A medium larger than an 80-minute CD is a DVD.
const MAX_CD_SECTORS: u32 = 80 * 60 * 75;
/// The lead-in sectors, which MSF addresses count and logical addresses do not.
const PREGAP_FRAMES: u32 = 150;
/// A track of data, uninterrupted.
const DATA_TRACK: u8 = 0x14;
const LEAD_OUT: u8 = 0xaa;

pub fn is_dvd(sectors: u32) -> bool {
    sectors > MAX_CD_SECTORS
}

pub fn capacity(sectors: u32) -> CommandResponse {
    let mut data = (sectors - 1).to_be_bytes().to_vec();
    data.extend((SECTOR_BYTES as u32).to_be_bytes());
    CommandResponse::Data(data)
}

/// Converts a sector to minutes, seconds and frames (MSF). The minutes saturate for a DVD.
fn to_msf(sector: u32) -> [u8; 3] {
    let frames = sector.saturating_add(PREGAP_FRAMES);
    [
        (frames / FRAMES_PER_SECOND / 60).min(0xff) as u8,
        (frames / FRAMES_PER_SECOND % 60) as u8,
        (frames % FRAMES_PER_SECOND) as u8,
    ]
}

pub fn table_of_contents(command: Command, sectors: u32) -> CommandResponse {
    let is_msf = command.u8(1) & 2 != 0;
    let address = |sector: u32| match is_msf {
        true => {
            let [minute, second, frame] = to_msf(sector);
            [0, minute, second, frame]
        }
        false => sector.to_be_bytes(),
    };
    let track_descriptor = |number: u8, sector: u32| {
        let mut descriptor = vec![0, DATA_TRACK, number, 0];
        descriptor.extend(address(sector));
        descriptor
    };
    // Pre-MMC drivers put the format in the last byte.
    let format = match command.u8(2) & 0xf {
        0 => command.u8(9) >> 6,
        format => format,
    };
    let from_track = command.u8(6);
    let body = match (format, from_track) {
        (FORMAT_TOC, 0 | 1) => [track_descriptor(1, 0), track_descriptor(LEAD_OUT, sectors)].concat(),
        (FORMAT_TOC, LEAD_OUT) => track_descriptor(LEAD_OUT, sectors),
        // The first track of the last session.
        (FORMAT_SESSION_INFO, _) => track_descriptor(1, 0),
        (FORMAT_RAW_TOC, _) => raw_entries(sectors),
        _ => return CommandResponse::Sense(Sense::INVALID_FIELD),
    };
    // The first and the last track, or session.
    let mut data = vec![0, body.len() as u8 + 2, 1, 1];
    data.extend(body);
    CommandResponse::data(data, command.u16(ALLOCATION_LENGTH_OFFSET).into())
}

/// The raw lead-in entries: first track, last track, start of the lead-out, and start of the track.
fn raw_entries(sectors: u32) -> Vec<u8> {
    [(POINT_FIRST_TRACK, [1, 0, 0]), (POINT_LAST_TRACK, [1, 0, 0]), (POINT_LEAD_OUT, to_msf(sectors)), (1, to_msf(0))]
        .into_iter()
        .flat_map(|(point, [minute, second, frame])| [1, DATA_TRACK, 0, point, 0, 0, 0, 0, minute, second, frame])
        .collect()
}

pub fn disc_information(command: Command) -> CommandResponse {
    if command.u8(1) & 7 != 0 {
        return CommandResponse::Sense(Sense::INVALID_FIELD);
    }
    let mut data = vec![0; 34];
    data[1] = 32;
    // The disc and its last session are complete.
    data[2] = DISC_AND_SESSION_COMPLETE;
    // First track, sessions, first and last track of the last session.
    data[3..7].fill(1);
    // Unrestricted use.
    data[7] = UNRESTRICTED_USE;
    CommandResponse::data(data, command.u16(ALLOCATION_LENGTH_OFFSET).into())
}

pub fn track_information(command: Command, sectors: u32) -> CommandResponse {
    const BY_SECTOR: u8 = 0;
    const BY_TRACK: u8 = 1;
    const BY_SESSION: u8 = 2;
    let number = command.u32(2);
    let exists = match command.u8(1) & 3 {
        BY_SECTOR => number < sectors,
        BY_TRACK | BY_SESSION => number == 1,
        _ => false,
    };
    if !exists {
        return CommandResponse::Sense(Sense::INVALID_FIELD);
    }
    let mut data = vec![0; 36];
    data[1] = 34;
    // Track and session.
    data[2..4].fill(1);
    // Data, in sectors of mode 1.
    (data[5], data[6]) = (DATA_TRACK & 0xf, 1);
    data[24..28].copy_from_slice(&sectors.to_be_bytes());
    CommandResponse::data(data, command.u16(ALLOCATION_LENGTH_OFFSET).into())
}

pub fn dvd_structure(command: Command, sectors: u32) -> CommandResponse {
    const PHYSICAL: u8 = 0;
    const COPYRIGHT: u8 = 1;
    const MANUFACTURER: u8 = 4;
    /// The physical sector number at which a DVD's data starts.
    const FIRST_SECTOR: u32 = 0x3_0000;
    if !is_dvd(sectors) {
        return CommandResponse::Sense(Sense::WRONG_FORMAT);
    }
    let mut body = match command.u8(DVD_FORMAT_OFFSET) {
        PHYSICAL | MANUFACTURER => vec![0; 2048],
        // Neither protected nor bound to a region.
        COPYRIGHT => vec![0; 4],
        _ => return CommandResponse::Sense(Sense::INVALID_FIELD),
    };
    if command.u8(DVD_FORMAT_OFFSET) == PHYSICAL {
        // A 120 mm DVD-ROM, unspecified speed, one read-only layer.
        body[..3].copy_from_slice(&[0x01, 0x0f, 0x01]);
        body[4..8].copy_from_slice(&FIRST_SECTOR.to_be_bytes());
        body[8..12].copy_from_slice(&FIRST_SECTOR.saturating_add(sectors - 1).to_be_bytes());
    }
    let mut data = (body.len() as u16 + 2).to_be_bytes().to_vec();
    data.extend([0; 2]);
    data.extend(body);
    CommandResponse::data(data, command.u16(8).into())
}
