//! MODE SENSE (SPC-4, 6.11 and 6.12): mode pages, preceded by the header for the command's length.

use super::command::opcode;
use super::{Command, CommandResponse, Sense};

const ALL_PAGES: u8 = 0x3f;

/// `pages` are the current mode pages, each starting with its number and length; none is changeable. `about` holds the
/// header's medium type and device-specific parameter.
pub fn sense(command: Command, header_fields: [u8; 2], pages: impl IntoIterator<Item = Vec<u8>>) -> CommandResponse {
    const CHANGEABLE: u8 = 1;
    const SAVED: u8 = 3;
    let (page_control, page_code) = (command.u8(2) >> 6, command.u8(2) & 0x3f);
    if page_control == SAVED {
        return CommandResponse::Sense(Sense::SAVING_NOT_SUPPORTED);
    }
    let mut body = Vec::new();
    for mut page in pages {
        if page_code == page[0] || page_code == ALL_PAGES {
            if page_control == CHANGEABLE {
                page[2..].fill(0);
            }
            body.extend(page);
        }
    }
    if body.is_empty() {
        return CommandResponse::Sense(Sense::INVALID_FIELD);
    }
    let [medium_type, device_specific] = header_fields;
    let (mut data, allocation_length) = match command.opcode() {
        opcode::MODE_SENSE_6 => (vec![body.len() as u8 + 3, medium_type, device_specific, 0], command.u8(4).into()),
        _ => (vec![0, body.len() as u8 + 6, medium_type, device_specific, 0, 0, 0, 0], command.u16(7).into()),
    };
    data.extend(body);
    CommandResponse::data(data, allocation_length)
}
