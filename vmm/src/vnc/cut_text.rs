//! One viewer's clipboard messages: RFB's Latin-1 cut text, and the extended clipboard of `rfbproto.rst` for UTF-8.
//!
//! With the extension, the side that copies sends NOTIFY. The other side sends REQUEST and gets the text in PROVIDE.

use std::io::Read;
use std::mem::take;
use std::sync::Arc;

use flate2::Compression;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};

use crate::vdagent::{ClipboardBridge, ClipboardError, MAX_TEXT_BYTES, decode_text};

/// Allows for the framing of incompressible text.
pub(crate) const MAX_MESSAGE_BYTES: usize = MAX_TEXT_BYTES + 1024;
const SERVER_CUT_TEXT: u8 = 3;

/// The flags of an extended message: formats in the low bits, and an action.
const TEXT: u32 = 1;
const CAPS: u32 = 1 << 24;
const REQUEST: u32 = 1 << 25;
const PEEK: u32 = 1 << 26;
const NOTIFY: u32 = 1 << 27;
const PROVIDE: u32 = 1 << 28;
const ACTIONS_MASK: u32 = 0xff << 24;

/// The body of a ClientCutText message.
pub(crate) enum CutText {
    Latin1(Vec<u8>),
    Extended(Vec<u8>),
    Oversized,
}

#[derive(Default)]
pub(crate) struct ViewerClipboard {
    sent_caps: bool,
    /// Set for a viewer that does not support NOTIFY: the longest text that it accepts without a request.
    unsolicited_limit: Option<usize>,
    /// The viewer's last copy, until the bridge has it.
    received: Option<Result<Option<Arc<str>>, ClipboardError>>,
    guest_text: Option<Arc<str>>,
    is_guest_text_new: bool,
    /// The actions to send.
    pending: u32,
}

impl ViewerClipboard {
    pub(crate) fn receive(&mut self, message: CutText) {
        match message {
            CutText::Latin1(bytes) => {
                let text: String = bytes.into_iter().map(char::from).collect();
                self.received = Some(decode_text(text.as_bytes()).map(Some));
            }
            CutText::Extended(bytes) => match bytes.split_first_chunk() {
                Some((flags, payload)) => self.receive_extended(u32::from_be_bytes(*flags), payload),
                None => self.received = Some(Err(ClipboardError::Malformed)),
            },
            CutText::Oversized => self.received = Some(Err(ClipboardError::TooLong)),
        }
    }

    fn receive_extended(&mut self, flags: u32, payload: &[u8]) {
        let has_text = flags & TEXT != 0;
        match flags & ACTIONS_MASK {
            actions if actions & CAPS != 0 => {
                let limit = payload.first_chunk().filter(|_| has_text).map_or(0, |size| u32::from_be_bytes(*size));
                self.unsolicited_limit = (actions & NOTIFY == 0).then_some(limit as usize);
            }
            REQUEST if has_text => self.pending |= PROVIDE,
            PEEK => self.pending |= NOTIFY,
            NOTIFY if has_text => self.pending |= REQUEST,
            NOTIFY => self.received = Some(Ok(None)),
            PROVIDE if has_text => self.received = Some(inflate_text(payload).map(Some)),
            _ => {}
        }
    }

    /// Exchanges new text with the bridge. `seen` is this viewer's serial. Returns whether the bridge got any.
    pub(crate) fn synchronize(&mut self, bridge: &mut ClipboardBridge, seen_serial: &mut u64) -> bool {
        let has_received = self.received.is_some();
        if let Some(text) = self.received.take() {
            bridge.set_viewer_text(text);
        }
        self.is_guest_text_new |= bridge.has_new_guest_text(seen_serial);
        self.guest_text = bridge.guest_text();
        has_received
    }

    /// `is_extended` is whether the viewer supports the extension.
    pub(crate) fn has_pending(&self, is_extended: bool) -> bool {
        self.is_guest_text_new || self.pending != 0 || is_extended && !self.sent_caps
    }

    pub(crate) fn write_pending(&mut self, is_extended: bool, output: &mut Vec<u8>) {
        let (mut pending, is_new) = (take(&mut self.pending), take(&mut self.is_guest_text_new));
        let text = self.guest_text.as_deref();
        match (text.filter(|_| is_new), self.unsolicited_limit) {
            (Some(text), _) if !is_extended => {
                let latin1: Vec<u8> = text.chars().map(|letter| u8::try_from(letter).unwrap_or(b'?')).collect();
                write_header(latin1.len() as i32, output);
                output.extend(latin1);
            }
            (Some(_), None) => pending |= NOTIFY,
            (Some(text), Some(limit)) if wire_text(text).len() <= limit => pending |= PROVIDE,
            _ => {}
        }
        if !is_extended {
            return;
        }
        if !std::mem::replace(&mut self.sent_caps, true) {
            // The size 0 makes the viewer send NOTIFY before any text.
            write_extended(CAPS | REQUEST | PEEK | NOTIFY | PROVIDE | TEXT, &[0; 4], output);
        }
        if pending & REQUEST != 0 {
            write_extended(REQUEST | TEXT, &[], output);
        }
        if pending & NOTIFY != 0 {
            write_extended(NOTIFY | text.map_or(0, |_| TEXT), &[], output);
        }
        // noVNC loses the message boundary after a PROVIDE without text, so an outdated request gets no response.
        if let Some(payload) = text.filter(|_| pending & PROVIDE != 0).and_then(deflate_text) {
            write_extended(PROVIDE | TEXT, &payload, output);
        }
    }
}

fn write_header(len: i32, output: &mut Vec<u8>) {
    output.extend([SERVER_CUT_TEXT, 0, 0, 0]);
    output.extend(len.to_be_bytes());
}

fn write_extended(flags: u32, payload: &[u8], output: &mut Vec<u8>) {
    write_header(-(4 + payload.len() as i32), output);
    output.extend(flags.to_be_bytes());
    output.extend(payload);
}

fn wire_text(text: &str) -> String {
    text.replace('\n', "\r\n") + "\0"
}

fn deflate_text(text: &str) -> Option<Vec<u8>> {
    let text = wire_text(text);
    let (size, mut payload) = ((text.len() as u32).to_be_bytes(), Vec::new());
    ZlibEncoder::new(size.chain(text.as_bytes()), Compression::fast()).read_to_end(&mut payload).ok()?;
    Some(payload)
}

/// Viewers flush the zlib stream without ending it, so only the declared size is read.
fn inflate_text(payload: &[u8]) -> Result<Arc<str>, ClipboardError> {
    let (mut stream, mut size) = (ZlibDecoder::new(payload), [0; 4]);
    stream.read_exact(&mut size).map_err(|_| ClipboardError::Malformed)?;
    let size = u32::from_be_bytes(size) as usize;
    if size > MAX_MESSAGE_BYTES {
        return Err(ClipboardError::TooLong);
    }
    let mut text = vec![0; size];
    stream.read_exact(&mut text).map_err(|_| ClipboardError::Malformed)?;
    decode_text(&text)
}
