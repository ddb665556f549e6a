//! Incremental parser for RFB client messages (RFC 6143, and the community's `rfbproto.rst` for extensions). Lengths
//! are untrusted, so it buffers no more than the longest message header, or one bounded clipboard message.

use super::cut_text::{self, CutText};
use super::input::{Key, Scancode};
use super::pixels::{PixelLayout, UnusableLayout};

pub mod encoding {
    //! Pixel encodings, and pseudo-encodings that announce viewer capabilities.
    pub const RAW: i32 = 0;
    pub const ZRLE: i32 = 16;
    pub const DESKTOP_SIZE: i32 = -223;
    pub const LAST_RECT: i32 = -224;
    pub const QEMU_KEY_EVENT: i32 = -258;
    pub const QEMU_LED_STATE: i32 = -261;
    pub const EXTENDED_DESKTOP_SIZE: i32 = -308;
    pub(crate) const EXTENDED_CLIPBOARD: i32 = 0xc0a1_e5ce_u32 as i32;
}

mod kind {
    //! Client message types.
    pub(crate) const SET_PIXEL_FORMAT: u8 = 0;
    pub(crate) const SET_ENCODINGS: u8 = 2;
    pub(crate) const UPDATE_REQUEST: u8 = 3;
    pub(crate) const KEY: u8 = 4;
    pub(crate) const POINTER: u8 = 5;
    pub(crate) const CUT_TEXT: u8 = 6;
    pub(crate) const SET_DESKTOP_SIZE: u8 = 251;
    pub(crate) const QEMU: u8 = 255;
    pub(crate) const QEMU_KEY: u8 = 0;
}

/// The longest message header, which is that of SetPixelFormat.
const MAX_HEADER_BYTES: usize = 20;
/// Size of one screen description in a SetDesktopSize request.
const SCREEN_BYTES: u64 = 16;

/// A protocol error, for which the viewer is disconnected.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum RfbError {
    #[error("unsupported protocol version; RFB 3 is required")]
    Version,
    #[error("unsupported security type {0}")]
    Security(u8),
    #[error("unsupported message type {0}")]
    Message(u8),
    #[error("unsupported pixel format")]
    PixelFormat(#[from] UnusableLayout),
}

/// A rectangle of the display in RFB coordinates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Region {
    pub x: u16,
    pub y: u16,
    pub width: u16,
    pub height: u16,
}

pub(super) enum Message {
    PixelFormat(PixelLayout),
    /// The following encodings replace all earlier ones.
    BeginEncodings,
    Encoding(i32),
    UpdateRequest {
        incremental: bool,
        region: Region,
    },
    Key(Key, bool),
    Pointer {
        buttons: u8,
        x: u16,
        y: u16,
    },
    CutText(CutText),
    SetDesktopSize(u16, u16),
}

/// Accumulates a fixed-length header across reads.
#[derive(Default)]
pub struct HeaderBuffer {
    bytes: [u8; MAX_HEADER_BYTES],
    len: usize,
}

impl HeaderBuffer {
    /// Consumes `input` until `len` bytes are buffered, and returns them once complete.
    pub fn collect(&mut self, input: &mut &[u8], len: usize) -> Option<&[u8; MAX_HEADER_BYTES]> {
        let (taken, remaining) = input.split_at(len.saturating_sub(self.len).min(input.len()));
        self.bytes[self.len..][..taken.len()].copy_from_slice(taken);
        self.len += taken.len();
        *input = remaining;
        (self.len >= len).then_some(&self.bytes)
    }

    pub fn clear(&mut self) {
        self.len = 0;
    }
}

/// Parses messages from a byte stream.
#[derive(Default)]
pub struct MessageReader {
    head: HeaderBuffer,
    /// Remaining bytes of a message's body, which is skipped unless `cut_text` collects it.
    to_skip: u64,
    pub(super) accepts_cut_text: bool,
    cut_text: Option<CutText>,
    remaining_encodings: u16,
}

fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_be_bytes([bytes[offset], bytes[offset + 1]])
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from(u16_at(bytes, offset)) << 16 | u32::from(u16_at(bytes, offset + 2))
}

impl MessageReader {
    /// Parses the next message and advances `input`. Returns `None` if more bytes are needed.
    pub(super) fn read(&mut self, input: &mut &[u8]) -> Result<Option<Message>, RfbError> {
        loop {
            let skipped = usize::try_from(self.to_skip).unwrap_or(usize::MAX).min(input.len());
            if let Some(CutText::Latin1(body) | CutText::Extended(body)) = &mut self.cut_text {
                body.extend(&input[..skipped]);
            }
            *input = &input[skipped..];
            self.to_skip -= skipped as u64;
            if self.to_skip > 0 {
                return Ok(None);
            }
            if let Some(text) = self.cut_text.take() {
                return Ok(Some(Message::CutText(text)));
            }
            let len = match self.remaining_encodings {
                0 => match self.head.collect(input, 1) {
                    Some(head) => header_len(head[0])?,
                    None => return Ok(None),
                },
                _ => 4,
            };
            let Some(head) = self.head.collect(input, len) else {
                return Ok(None);
            };
            let head = *head;
            self.head.clear();
            if self.remaining_encodings > 0 {
                self.remaining_encodings -= 1;
                return Ok(Some(Message::Encoding(u32_at(&head, 0) as i32)));
            }
            if let Some(message) = self.message(&head)? {
                return Ok(Some(message));
            }
        }
    }

    fn message(&mut self, head: &[u8; MAX_HEADER_BYTES]) -> Result<Option<Message>, RfbError> {
        let message = match head[0] {
            kind::SET_PIXEL_FORMAT => {
                let layout = head.last_chunk::<16>().ok_or(RfbError::Message(head[0]))?;
                Message::PixelFormat(PixelLayout::parse(layout)?)
            }
            kind::SET_ENCODINGS => {
                self.remaining_encodings = u16_at(head, 2);
                Message::BeginEncodings
            }
            kind::UPDATE_REQUEST => {
                let [x, y, width, height] = [2, 4, 6, 8].map(|offset| u16_at(head, offset));
                Message::UpdateRequest { incremental: head[1] != 0, region: Region { x, y, width, height } }
            }
            kind::KEY => Message::Key(Key::Keysym(u32_at(head, 4)), head[1] != 0),
            kind::POINTER => Message::Pointer { buttons: head[1], x: u16_at(head, 2), y: u16_at(head, 4) },
            kind::CUT_TEXT => {
                // A negative length indicates the extended clipboard format.
                let len = u32_at(head, 4) as i32;
                self.to_skip = u64::from(len.unsigned_abs());
                self.cut_text = match len {
                    _ if !self.accepts_cut_text => None,
                    _ if self.to_skip > cut_text::MAX_MESSAGE_BYTES as u64 => Some(CutText::Oversized),
                    ..0 => Some(CutText::Extended(Vec::new())),
                    0.. => Some(CutText::Latin1(Vec::new())),
                };
                return Ok(None);
            }
            kind::SET_DESKTOP_SIZE => {
                self.to_skip = u64::from(head[6]) * SCREEN_BYTES;
                return Ok(Some(Message::SetDesktopSize(u16_at(head, 2), u16_at(head, 4))));
            }
            kind::QEMU if head[1] == kind::QEMU_KEY => {
                let scancode = Scancode::from_viewer(u32_at(head, 8)).map(Key::Scancode);
                Message::Key(scancode.unwrap_or(Key::Keysym(u32_at(head, 4))), u16_at(head, 2) != 0)
            }
            other => return Err(RfbError::Message(other)),
        };
        Ok(Some(message))
    }
}

/// The length of a message's fixed part.
fn header_len(kind: u8) -> Result<usize, RfbError> {
    Ok(match kind {
        kind::SET_PIXEL_FORMAT => 20,
        kind::SET_ENCODINGS => 4,
        kind::UPDATE_REQUEST => 10,
        kind::KEY | kind::CUT_TEXT | kind::SET_DESKTOP_SIZE => 8,
        kind::POINTER => 6,
        kind::QEMU => 12,
        other => return Err(RfbError::Message(other)),
    })
}
