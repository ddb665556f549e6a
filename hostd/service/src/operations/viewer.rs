//! Tracks the client side of an RFB (RFC 6143) session, so that a VNC console survives a live migration. No I/O.
//!
//! The VMM on the new host knows nothing of the viewer, which continues unaware of the migration. So the viewer's pixel
//! format and encodings are replayed to that VMM, followed by a request for a full update.

const EXTENDED_CLIPBOARD_FLAGS_BYTES: i32 = 4;
const ENCODING_COUNT_OFFSET: usize = 2;
/// The client's handshake: version, security type and shared flag.
const HANDSHAKE_BYTES: usize = 14;
/// In this version the server chooses the security type, so the handshake is one byte shorter.
const RFB_3_3_VERSION: &[u8] = b"RFB 003.003\n";
/// More than any viewer supports.
const MAX_ENCODINGS: usize = 1024;
/// The VMM drops a longer clipboard message.
const MAX_CUT_TEXT_BYTES: u32 = 257 << 10;
/// An update request for the whole framebuffer, whatever its size.
const FULL_UPDATE_REQUEST: [u8; 10] = [UPDATE_REQUEST, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
const SET_PIXEL_FORMAT_BYTES: usize = 20;
const SET_ENCODINGS_HEADER_BYTES: usize = 4;
const ENCODING_BYTES: usize = 4;
const UPDATE_REQUEST_BYTES: usize = 10;
const CUT_TEXT_HEADER_BYTES: usize = 8;
const KEY_EVENT_BYTES: usize = 8;
const POINTER_EVENT_BYTES: usize = 6;
const DESKTOP_SIZE_HEADER_BYTES: usize = 8;
const SCREEN_BYTES: usize = 16;
const SCREEN_COUNT_OFFSET: usize = 6;
const QEMU_KEY_EVENT_BYTES: usize = 12;

const SET_PIXEL_FORMAT: u8 = 0;
const SET_ENCODINGS: u8 = 2;
const UPDATE_REQUEST: u8 = 3;
const KEY_EVENT: u8 = 4;
const POINTER_EVENT: u8 = 5;
const CUT_TEXT: u8 = 6;
const SET_DESKTOP_SIZE: u8 = 251;
const QEMU_CLIENT_MESSAGE: u8 = 255;

#[derive(Debug, Default)]
pub(crate) struct RfbClientState {
    handshake: Vec<u8>,
    is_handshake_done: bool,
    pixel_format: Vec<u8>,
    encodings: Vec<u8>,
    /// The bytes of the current, incomplete message.
    partial_message: Vec<u8>,
    /// Remaining bytes of an oversized clipboard message, which is not buffered.
    cut_text_bytes_left: u32,
    has_requested_update: bool,
    /// The guest's current host has sent an update.
    has_received_update: bool,
    /// The viewer sent an unknown message.
    has_unknown_message: bool,
}

impl RfbClientState {
    /// Parses bytes from the viewer, which may be split at any point.
    pub(crate) fn on_client_data(&mut self, mut bytes: &[u8]) {
        while let Some((byte, rest)) = bytes.split_first().filter(|_| !self.has_unknown_message) {
            if self.cut_text_bytes_left > 0 {
                let skipped = bytes.len().min(self.cut_text_bytes_left as usize);
                (bytes, self.cut_text_bytes_left) = (&bytes[skipped..], self.cut_text_bytes_left - skipped as u32);
                continue;
            }
            bytes = rest;
            if !self.is_handshake_done {
                self.handshake.push(*byte);
                let omitted_bytes = usize::from(self.handshake.starts_with(RFB_3_3_VERSION));
                self.is_handshake_done = self.handshake.len() == HANDSHAKE_BYTES - omitted_bytes;
                continue;
            }
            self.partial_message.push(*byte);
            match message_bytes(&self.partial_message) {
                None => self.has_unknown_message = true,
                Some(len) if self.partial_message.len() == len => self.finish_message(),
                Some(_) => {}
            }
        }
    }

    /// Records that the guest's host has sent data.
    pub(crate) fn on_server_data(&mut self) {
        self.has_received_update |= self.has_requested_update;
    }

    fn finish_message(&mut self) {
        let message = std::mem::take(&mut self.partial_message);
        match message[0] {
            SET_PIXEL_FORMAT => self.pixel_format = message,
            SET_ENCODINGS => self.encodings = message,
            UPDATE_REQUEST => self.has_requested_update = true,
            CUT_TEXT if cut_text_bytes(&message) > MAX_CUT_TEXT_BYTES => {
                self.cut_text_bytes_left = cut_text_bytes(&message)
            }
            _ => {}
        }
    }

    /// The bytes to replay to the next host. `None` if the viewer has had no update yet or was not understood, and must
    /// reconnect. This prevents endless reconnects for a viewer that every host rejects as unsupported.
    pub(crate) fn resume_messages(&mut self) -> Option<Vec<u8>> {
        let partial_message = match self.cut_text_bytes_left {
            0 => self.partial_message.clone(),
            // An extended clipboard message without flags, so that the guest does not get the remainder as text.
            len => [
                [CUT_TEXT, 0, 0, 0],
                (-EXTENDED_CLIPBOARD_FLAGS_BYTES).checked_sub_unsigned(len)?.to_be_bytes(),
                [0; 4],
            ]
            .concat(),
        };
        let can_resume = std::mem::take(&mut self.has_received_update) && !self.has_unknown_message;
        can_resume.then(|| [&self.pixel_format[..], &self.encodings, &FULL_UPDATE_REQUEST, &partial_message].concat())
    }
}

/// The length of a message, as far as its first bytes determine it. `None` for a message that no viewer sends to the
/// VMM.
fn message_bytes(prefix: &[u8]) -> Option<usize> {
    let byte = |offset: usize| usize::from(prefix.get(offset).copied().unwrap_or(0));
    let encoding_count = byte(ENCODING_COUNT_OFFSET) << 8 | byte(ENCODING_COUNT_OFFSET + 1);
    Some(match prefix[0] {
        SET_PIXEL_FORMAT => SET_PIXEL_FORMAT_BYTES,
        SET_ENCODINGS if encoding_count > MAX_ENCODINGS => return None,
        SET_ENCODINGS => SET_ENCODINGS_HEADER_BYTES + ENCODING_BYTES * encoding_count,
        UPDATE_REQUEST => UPDATE_REQUEST_BYTES,
        CUT_TEXT if cut_text_bytes(prefix) <= MAX_CUT_TEXT_BYTES => {
            CUT_TEXT_HEADER_BYTES + cut_text_bytes(prefix) as usize
        }
        CUT_TEXT => CUT_TEXT_HEADER_BYTES,
        KEY_EVENT => KEY_EVENT_BYTES,
        POINTER_EVENT => POINTER_EVENT_BYTES,
        SET_DESKTOP_SIZE => DESKTOP_SIZE_HEADER_BYTES + SCREEN_BYTES * byte(SCREEN_COUNT_OFFSET),
        QEMU_CLIENT_MESSAGE => QEMU_KEY_EVENT_BYTES,
        _ => return None,
    })
}

/// The length of a clipboard message's body, or 0 while the header is incomplete. It is negated in the extended format.
fn cut_text_bytes(prefix: &[u8]) -> u32 {
    prefix
        .first_chunk()
        .map_or(0, |&[_, _, _, _, a, b, c, d]: &[u8; 8]| i32::from_be_bytes([a, b, c, d]).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: [u8; 20] = [0, 0, 0, 0, 32, 24, 0, 1, 0, 255, 0, 255, 0, 255, 16, 8, 0, 0, 0, 0];
    const ENCODINGS: [u8; 12] = [2, 0, 0, 2, 0, 0, 0, 16, 0, 0, 0, 0];
    const REQUEST: [u8; 10] = [3, 1, 0, 0, 0, 0, 2, 128, 1, 224];

    fn after_handshake() -> RfbClientState {
        let mut viewer = RfbClientState::default();
        viewer.on_client_data(b"RFB 003.008\n\x01\x01");
        viewer
    }

    #[test]
    fn settings_are_replayed_however_the_input_is_split() {
        let text = [&[6, 0, 0, 0, 0, 0, 0, 3][..], b"abc"].concat();
        let key = [4, 1, 0, 0, 0, 0, 0, 97];
        let sent =
            [&ENCODINGS[..], &FORMAT, &REQUEST, &text, &key, &[251, 0, 0, 0, 0, 0, 1, 0], &[0; 16], &key[..3]].concat();
        let expected = [&FORMAT[..], &ENCODINGS, &FULL_UPDATE_REQUEST, &key[..3]].concat();
        for piece in [1, 7, sent.len()] {
            let mut viewer = after_handshake();
            sent.chunks(piece).for_each(|bytes| viewer.on_client_data(bytes));
            assert_eq!(viewer.resume_messages(), None, "no update was received yet");
            viewer.on_server_data();
            assert_eq!(viewer.resume_messages().unwrap(), expected, "in pieces of {piece}");
        }
    }

    #[test]
    fn a_partial_clipboard_text_is_resumed() {
        let mut viewer = after_handshake();
        viewer.on_client_data(&REQUEST);
        viewer.on_server_data();
        viewer.on_client_data(&[6, 0, 0, 0, 0, 0, 0, 9, 1, 2, 3]);
        assert!(viewer.resume_messages().unwrap().ends_with(&[6, 0, 0, 0, 0, 0, 0, 9, 1, 2, 3]));
        assert_eq!(viewer.resume_messages(), None, "the next host disconnected the viewer");
        viewer.on_server_data();
        viewer.on_client_data(&[0; 6]);
        assert!(viewer.resume_messages().unwrap().ends_with(&FULL_UPDATE_REQUEST));
    }

    #[test]
    fn the_rest_of_an_oversized_clipboard_text_is_not_pasted() {
        let mut viewer = after_handshake();
        viewer.on_client_data(&REQUEST);
        viewer.on_server_data();
        viewer.on_client_data(&[6, 0, 0, 0, 0, 16, 0, 6]);
        viewer.on_client_data(&vec![b'x'; 1 << 20]);
        let ignored = [6, 0, 0, 0, 255, 255, 255, 246, 0, 0, 0, 0];
        assert_eq!(viewer.resume_messages().unwrap(), [&FULL_UPDATE_REQUEST[..], &ignored].concat());
    }

    #[test]
    fn an_unrecognized_viewer_must_reconnect() {
        let mut viewer = after_handshake();
        viewer.on_client_data(&REQUEST);
        viewer.on_server_data();
        viewer.on_client_data(&[77]);
        assert_eq!(viewer.resume_messages(), None);
        let mut old = RfbClientState::default();
        old.on_client_data(b"RFB 003.003\n\x01");
        old.on_client_data(&REQUEST);
        old.on_server_data();
        assert_eq!(old.resume_messages().unwrap(), FULL_UPDATE_REQUEST);
    }
}
