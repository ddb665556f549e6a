//! CD-ROM drive emulation (MMC-6): command handling and media change notification.
//!
//! - [`disc`]: responses that describe the medium.
//! - [`capabilities`]: responses that describe the drive.
//!
//! The host can request an eject, remove the medium or insert one:
//!
//! ```text
//! request_eject   the next GET EVENT STATUS reports "eject requested"; a guest that supports it unlocks and ejects
//! remove_medium   commands fail with "no medium"
//! insert_medium   one command fails with "no medium", unless one has since the removal; then one with "may have changed"
//! ```
//!
//! The last case is for guests that never saw the drive empty: they poll every few seconds, and drop their cached view
//! of a medium only after it was absent.

pub mod capabilities;
pub mod disc;

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use super::command::opcode;
use super::identity::{Identity, report_one_lun};
use super::{Blocks, Command, CommandResponse, Sense};
use crate::state::Version;

pub const SECTOR_BYTES: u64 = 2048;
const DEVICE_TYPE: u8 = 5;
pub const PRODUCT: &str = "CD-ROM";

/// Commands that succeed regardless of the media state (MMC-6, 4.1.6.1).
const ALWAYS_ALLOWED_OPCODES: [u8; 5] =
    [opcode::REQUEST_SENSE, opcode::INQUIRY, opcode::GET_CONFIGURATION, opcode::GET_EVENT_STATUS, opcode::REPORT_LUNS];
/// Commands that require a medium.
const MEDIUM_REQUIRED_OPCODES: [u8; 10] = [
    opcode::TEST_UNIT_READY,
    opcode::READ_CAPACITY,
    opcode::READ_10,
    opcode::SEEK,
    opcode::READ_TOC,
    opcode::READ_DISC_INFORMATION,
    opcode::READ_TRACK_INFORMATION,
    opcode::READ_12,
    opcode::READ_DVD_STRUCTURE,
    opcode::READ_CD,
];

/// How much of the last media change the guest has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MediumChange {
    /// The guest has seen the whole change.
    #[serde(rename = "known")]
    Reported,
    /// The guest still assumes the previous medium.
    #[serde(rename = "missed")]
    Unreported,
    /// The guest has seen the drive empty.
    #[serde(rename = "saw_empty")]
    EmptyReported,
}

/// The pending media event, reported once. A newer event replaces an older one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MediaEvent {
    None,
    EjectRequested,
    NewMedium,
    MediumRemoved,
}

/// The saved state of a [`Cdrom`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedCdrom {
    version: Version<1>,
    /// The size of the medium, if any.
    sectors: Option<u32>,
    is_locked: bool,
    change: MediumChange,
    event: MediaEvent,
    /// The sense data of the last command.
    sense: Sense,
}

impl SavedCdrom {
    /// The size of the medium, if there was one.
    pub fn sectors(&self) -> Option<u32> {
        self.sectors
    }

    /// Whether the guest prevents removal of the medium.
    pub fn is_locked(&self) -> bool {
        self.is_locked
    }
}

#[derive(Debug)]
pub struct Cdrom {
    identity: Identity,
    state: SavedCdrom,
}

impl Cdrom {
    /// Creates an empty drive.
    pub fn new(serial: String) -> Self {
        let (is_removable, has_command_queue) = (true, false);
        let identity = Identity { device_type: DEVICE_TYPE, is_removable, has_command_queue, product: PRODUCT, serial };
        Self { identity, state: after_power_on(None) }
    }

    /// Resets the drive for a booting guest: unlocked, with no pending events.
    pub fn power_on(&mut self) {
        self.state = after_power_on(self.state.sectors);
    }

    // -- host operations

    pub fn has_medium(&self) -> bool {
        self.state.sectors.is_some()
    }

    pub fn is_locked(&self) -> bool {
        self.state.is_locked
    }

    pub fn request_eject(&mut self) {
        self.state.event = MediaEvent::EjectRequested;
    }

    pub fn remove_medium(&mut self) {
        self.state.sectors = None;
        (self.state.change, self.state.event) = (MediumChange::Unreported, MediaEvent::MediumRemoved);
    }

    /// The drive must be empty, and the medium must have at least one sector.
    pub fn insert_medium(&mut self, sectors: u32) {
        self.state.sectors = Some(sectors);
        self.state.event = MediaEvent::NewMedium;
        if self.state.change == MediumChange::Reported {
            self.state.change = MediumChange::Unreported;
        }
    }

    /// Stores the sense data of a failed read for REQUEST SENSE.
    pub fn set_sense(&mut self, sense: Sense) {
        self.state.sense = sense;
    }

    pub fn save(&self) -> SavedCdrom {
        self.state.clone()
    }

    /// Restores the state with the saved medium. If the drive now has a different one, the caller reports an ordinary
    /// media change.
    pub fn restore(&mut self, saved: &SavedCdrom) {
        self.state.clone_from(saved);
    }

    // -- guest commands

    pub fn execute(&mut self, command: Command) -> CommandResponse {
        let response = match self.unmet_condition(command.opcode()) {
            Some(sense) => CommandResponse::Sense(sense),
            None => self.dispatch(command),
        };
        self.state.sense = match &response {
            CommandResponse::Sense(sense) => *sense,
            _ => Sense::NONE,
        };
        response
    }

    fn unmet_condition(&mut self, opcode: u8) -> Option<Sense> {
        if ALWAYS_ALLOWED_OPCODES.contains(&opcode) {
            return None;
        }
        let (sense, change) = match (self.state.sectors, self.state.change) {
            (None, _) if MEDIUM_REQUIRED_OPCODES.contains(&opcode) => (Sense::NO_MEDIUM, MediumChange::EmptyReported),
            (Some(_), MediumChange::Unreported) => (Sense::NO_MEDIUM, MediumChange::EmptyReported),
            (Some(_), MediumChange::EmptyReported) => (Sense::MEDIUM_MAY_HAVE_CHANGED, MediumChange::Reported),
            _ => return None,
        };
        self.state.change = change;
        Some(sense)
    }

    fn dispatch(&mut self, command: Command) -> CommandResponse {
        // Commands that need a medium get here only if there is one.
        let sectors = self.state.sectors.unwrap_or_default();
        match command.opcode() {
            opcode::TEST_UNIT_READY | opcode::SET_CD_SPEED => CommandResponse::DONE,
            opcode::REQUEST_SENSE => CommandResponse::data(self.state.sense.bytes().to_vec(), command.u8(4).into()),
            opcode::INQUIRY => self.identity.inquiry(command, &[]),
            opcode::REPORT_LUNS => report_one_lun(command),
            opcode::MODE_SENSE_6 | opcode::MODE_SENSE_10 => {
                capabilities::mode_sense(command, self.has_medium(), self.is_locked())
            }
            opcode::GET_CONFIGURATION => capabilities::configuration(command, self.state.sectors),
            opcode::MECHANISM_STATUS => capabilities::mechanism_status(command),
            opcode::START_STOP_UNIT => self.start_or_stop(command),
            opcode::PREVENT_ALLOW_REMOVAL => {
                self.state.is_locked = command.u8(4) & 1 != 0;
                CommandResponse::DONE
            }
            opcode::GET_EVENT_STATUS => self.event_status(command),
            opcode::READ_CAPACITY => disc::capacity(sectors),
            opcode::READ_TOC => disc::table_of_contents(command, sectors),
            opcode::READ_DISC_INFORMATION => disc::disc_information(command),
            opcode::READ_TRACK_INFORMATION => disc::track_information(command, sectors),
            opcode::READ_DVD_STRUCTURE => disc::dvd_structure(command, sectors),
            opcode::SEEK => read(sectors, command.u32(2), 0),
            opcode::READ_10 => read(sectors, command.u32(2), command.u16(7).into()),
            opcode::READ_12 => read(sectors, command.u32(2), command.u32(6)),
            opcode::READ_CD => read_cd(command, sectors),
            _ => CommandResponse::Sense(Sense::UNKNOWN_COMMAND),
        }
    }

    fn start_or_stop(&mut self, command: Command) -> CommandResponse {
        const START: u8 = 1;
        const LOAD_OR_EJECT: u8 = 2;
        const POWER_CONDITION: u8 = 0xf0;
        // There is no spindle or power management, and an ejected medium cannot be loaded again.
        if command.u8(4) & (POWER_CONDITION | LOAD_OR_EJECT | START) != LOAD_OR_EJECT {
            return CommandResponse::DONE;
        }
        if self.is_locked() {
            return CommandResponse::Sense(Sense::REMOVAL_PREVENTED);
        }
        if self.has_medium() {
            self.remove_medium();
        }
        CommandResponse::DONE
    }

    fn event_status(&mut self, command: Command) -> CommandResponse {
        const MEDIA: u8 = 4;
        const NO_EVENTS: u8 = 0x80;
        let is_polled = command.u8(1) & 1 != 0;
        if !is_polled {
            return CommandResponse::Sense(Sense::INVALID_FIELD);
        }
        let allocation_length = command.u16(7).into();
        if command.u8(4) & 1 << MEDIA == 0 {
            return CommandResponse::data(vec![0, 2, NO_EVENTS, 1 << MEDIA], allocation_length);
        }
        let code = match self.state.event {
            MediaEvent::None => 0,
            MediaEvent::EjectRequested => 1,
            MediaEvent::NewMedium => 2,
            MediaEvent::MediumRemoved => 3,
        };
        // Keep the event if the driver requested only the header.
        if allocation_length > 4 {
            self.state.event = MediaEvent::None;
        }
        let media_present = u8::from(self.has_medium()) << 1;
        CommandResponse::data(vec![0, 6, MEDIA, 1 << MEDIA, code, media_present, 0, 0], allocation_length)
    }
}

fn after_power_on(sectors: Option<u32>) -> SavedCdrom {
    SavedCdrom {
        version: Version,
        sectors,
        is_locked: false,
        change: MediumChange::Reported,
        event: MediaEvent::None,
        sense: Sense::NONE,
    }
}

fn read(sectors: u32, first_sector: u32, count: u32) -> CommandResponse {
    match first_sector.checked_add(count) {
        Some(end) if end <= sectors && first_sector < sectors => {}
        _ => return CommandResponse::Sense(Sense::OUT_OF_RANGE),
    }
    match count {
        0 => CommandResponse::DONE,
        _ => CommandResponse::Read(Blocks { first: first_sector.into(), count }),
    }
}

/// READ CD can also request the raw sector fields around the user data, which an image does not have.
fn read_cd(command: Command, sectors: u32) -> CommandResponse {
    const FIELD_SELECTION_MASK: u8 = 0xf8;
    const USER_DATA: u8 = 0x10;
    let count = command.u24(6);
    match command.u8(9) & FIELD_SELECTION_MASK {
        0 => read(sectors, command.u32(2), 0),
        USER_DATA => read(sectors, command.u32(2), count),
        _ => CommandResponse::Sense(Sense::INVALID_FIELD),
    }
}
