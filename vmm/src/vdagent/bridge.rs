//! The shared clipboard and the agent protocol, as a pure state machine.
//!
//! The side that copies sends GRAB. The other side sends REQUEST and gets the text in CLIPBOARD. The bridge stores the
//! text, so that neither side ever waits for the other. Messages to the agent are derived from the state one at a time,
//! so an agent that does not read costs no further memory.

use std::collections::VecDeque;
use std::io::Read;
use std::mem::take;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::wire::{AgentMessage, Decoder, encode, words};
use super::{ClipboardError, MAX_TEXT_BYTES, decode_text};
use crate::devices::vga::edid::MonitorSize;
use crate::vnc::ConnectionOrigin;

mod kind {
    pub(crate) const MONITORS_CONFIG: u32 = 2;
    pub(crate) const CLIPBOARD: u32 = 4;
    pub(crate) const ANNOUNCE_CAPABILITIES: u32 = 6;
    pub(crate) const GRAB: u32 = 7;
    pub(crate) const REQUEST: u32 = 8;
    pub(crate) const RELEASE: u32 = 9;
}

mod capability {
    pub(crate) const MONITORS_CONFIG: u32 = 1 << 1;
    pub(crate) const REPLY: u32 = 1 << 2;
    pub(crate) const CLIPBOARD_BY_DEMAND: u32 = 1 << 5;
    pub(crate) const GUEST_LINEEND_CRLF: u32 = 1 << 9;
    /// Without selections and grab serials, which the Windows agent lacks, both agents use the same message layout.
    pub(crate) const OFFERED: u32 = MONITORS_CONFIG | REPLY | CLIPBOARD_BY_DEMAND;
}

const FORMAT_NONE: u32 = 0;
const FORMAT_UTF8: u32 = 1;
const COLOR_DEPTH: u32 = 32;
const MAX_REQUESTS: usize = 64;
/// CRLF can double a text, and the framing adds to that.
const MAX_OUTPUT_BYTES: usize = 3 * MAX_TEXT_BYTES;

/// The most recent copy on either side.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    #[default]
    Empty,
    Viewer(Arc<str>),
    /// The guest has text, which is requested only while a viewer is connected.
    GuestOffered,
    GuestRequested,
    Guest(Arc<str>),
}

/// The state that ends when the agent closes the port.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AgentConnection {
    is_open: bool,
    decoder: Decoder,
    /// The unsent part of one message.
    output: VecDeque<u8>,
    capabilities_pending: bool,
    /// A viewer's text was set or removed.
    ownership_pending: bool,
    size_pending: bool,
    /// The formats of the agent's unanswered requests.
    requests: VecDeque<u32>,
}

/// Saved with the console, because the agent does not notice a migration.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClipboardBridge {
    connection: AgentConnection,
    /// Outlives the connection: the Linux agent does not announce itself when it reopens the port after an error.
    agent_capabilities: u32,
    content: Content,
    /// Counts the guest's texts.
    serial: u64,
    /// The last serial that any viewer has seen.
    seen_serial: u64,
    size: Option<MonitorSize>,
    #[serde(skip)]
    has_viewers: bool,
    #[serde(skip)]
    errors: u64,
}

impl ClipboardBridge {
    pub(crate) fn set_port_open(&mut self, is_open: bool) {
        if !is_open {
            self.connection = AgentConnection::default();
        }
        self.connection.is_open = is_open;
    }

    /// Processes bytes from the agent.
    pub(crate) fn receive(&mut self, mut bytes: &[u8]) {
        while let Some(message) = self.connection.decoder.decode(&mut bytes) {
            if let Err(error) = message.and_then(|message| self.handle_message(&message)) {
                self.report("guest", error);
            }
        }
    }

    fn handle_message(&mut self, AgentMessage { kind, body }: &AgentMessage) -> Result<(), ClipboardError> {
        let field = |index| words(body).nth(index).ok_or(ClipboardError::Malformed);
        let connection = &mut self.connection;
        match *kind {
            kind::ANNOUNCE_CAPABILITIES => {
                self.agent_capabilities = field(1)?;
                connection.capabilities_pending |= field(0)? != 0;
                connection.ownership_pending = matches!(self.content, Content::Viewer(_));
                connection.size_pending = true;
            }
            kind::GRAB => {
                let has_text = words(body).any(|format| format == FORMAT_UTF8);
                self.content = if has_text { Content::GuestOffered } else { Content::Empty };
                connection.ownership_pending = false;
            }
            kind::REQUEST if connection.requests.len() >= MAX_REQUESTS => return Err(ClipboardError::TooManyRequests),
            kind::REQUEST => connection.requests.push_back(field(0)?),
            // After two quick copies, two responses arrive. In the other states, a later copy has replaced the text.
            kind::CLIPBOARD
                if matches!(self.content, Content::GuestRequested | Content::Guest(_)) && field(0)? == FORMAT_UTF8 =>
            {
                self.content = Content::Guest(decode_text(&body[4..])?);
                self.serial = self.serial.wrapping_add(1);
            }
            // Includes RELEASE: the text stays available after its application has exited.
            _ => {}
        }
        Ok(())
    }

    /// Logs with exponential backoff, because either side can cause errors at will.
    fn report(&mut self, sender: &str, error: ClipboardError) {
        self.errors += 1;
        if self.errors.is_power_of_two() {
            tracing::warn!(sender, %error, total = self.errors, "clipboard message dropped");
        }
    }

    /// Reads bytes for the agent.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> usize {
        if self.connection.is_open && self.connection.output.is_empty() {
            self.connection.output = self.next_message().unwrap_or_default().into();
        }
        self.connection.output.read(buffer).unwrap_or(0)
    }

    fn next_message(&mut self) -> Option<Vec<u8>> {
        let connection = &mut self.connection;
        let agent_has = |capability: u32| self.agent_capabilities & capability != 0;
        if take(&mut connection.capabilities_pending) {
            return Some(encode(kind::ANNOUNCE_CAPABILITIES, &[0, capability::OFFERED], &[]));
        }
        if agent_has(capability::MONITORS_CONFIG)
            && take(&mut connection.size_pending)
            && let Some((width, height)) = self.size.map(<(u16, u16)>::from)
        {
            // One monitor at the origin, without flags.
            return Some(encode(kind::MONITORS_CONFIG, &[1, 0, height.into(), width.into(), COLOR_DEPTH, 0, 0], &[]));
        }
        if !agent_has(capability::CLIPBOARD_BY_DEMAND) {
            return None;
        }
        if let Some(format) = connection.requests.pop_front() {
            return Some(match &self.content {
                Content::Viewer(text) if format == FORMAT_UTF8 => {
                    let line_ending = if agent_has(capability::GUEST_LINEEND_CRLF) { "\r\n" } else { "\n" };
                    encode(kind::CLIPBOARD, &[FORMAT_UTF8], text.replace('\n', line_ending).as_bytes())
                }
                // The pasting application blocks until there is a response.
                _ => encode(kind::CLIPBOARD, &[FORMAT_NONE], &[]),
            });
        }
        match (&self.content, take(&mut connection.ownership_pending)) {
            (Content::Viewer(_), true) => Some(encode(kind::GRAB, &[FORMAT_UTF8], &[])),
            (Content::Empty, true) => Some(encode(kind::RELEASE, &[], &[])),
            (Content::GuestOffered, _) if self.has_viewers => {
                self.content = Content::GuestRequested;
                Some(encode(kind::REQUEST, &[FORMAT_UTF8], &[]))
            }
            _ => None,
        }
    }

    /// Returns the viewer's initial serial for [`Self::has_new_guest_text`]. A new viewer gets only later
    /// copies, so that connecting does not overwrite its user's clipboard.
    pub(crate) fn attach_viewer(&mut self, origin: ConnectionOrigin) -> u64 {
        let had_viewers = std::mem::replace(&mut self.has_viewers, true);
        if origin == ConnectionOrigin::Migrated {
            return self.seen_serial;
        }
        if !had_viewers && matches!(self.content, Content::GuestOffered) {
            self.content = Content::Empty;
        }
        self.serial
    }

    /// Discards the text, so that the console's next user cannot paste it.
    pub(crate) fn detach_last_viewer(&mut self) {
        self.set_viewer_text(Ok(None));
        (self.content, self.size, self.has_viewers) = (Content::Empty, None, false);
    }

    /// Without a usable text, the previous one is withdrawn, so that the user does not paste it by mistake.
    pub(crate) fn set_viewer_text(&mut self, text: Result<Option<Arc<str>>, ClipboardError>) {
        self.content = match text.inspect_err(|error| self.report("viewer", *error)) {
            Ok(Some(text)) => Content::Viewer(text),
            _ if matches!(self.content, Content::Viewer(_)) => Content::Empty,
            _ => return,
        };
        self.connection.ownership_pending = true;
    }

    /// Never a viewer's text, which other viewers must not receive.
    pub(crate) fn guest_text(&self) -> Option<Arc<str>> {
        match &self.content {
            Content::Guest(text) => Some(Arc::clone(text)),
            _ => None,
        }
    }

    /// Whether the guest has copied text since the viewer's serial `seen`, which is updated.
    pub(crate) fn has_new_guest_text(&mut self, seen_serial: &mut u64) -> bool {
        self.seen_serial = self.serial;
        std::mem::replace(seen_serial, self.serial) != self.serial
    }

    pub(crate) fn set_monitor_size(&mut self, size: MonitorSize) {
        self.size = Some(size);
        self.connection.size_pending = true;
    }

    pub(crate) fn is_within_bounds(&self) -> bool {
        let AgentConnection { decoder, output, requests, .. } = &self.connection;
        !matches!(&self.content, Content::Viewer(text) | Content::Guest(text) if text.len() > MAX_TEXT_BYTES)
            && decoder.is_within_bounds()
            && output.len() <= MAX_OUTPUT_BYTES
            && requests.len() <= MAX_REQUESTS
    }

    pub(crate) fn restore(&mut self, saved: Self) {
        *self = Self { has_viewers: self.has_viewers, ..saved };
    }
}
