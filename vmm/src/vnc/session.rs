//! The RFB state machine of one viewer: bytes in, events and bytes out. It uses no socket, clock or thread.
//!
//! An update is encoded tile by tile as the viewer consumes the output. A viewer that does not read therefore costs no
//! extra memory, and gets current pixels when it reads again.

use std::collections::VecDeque;

use super::ConnectionOrigin;
use super::cut_text::ViewerClipboard;
use super::input::{Buttons, Key, Leds, PointerEvent};
use super::pixels::{PixelLayout, PixelWriter};
use super::protocol::{HeaderBuffer, Message, MessageReader, Region, RfbError, encoding};
use super::scene::DisplaySnapshot;
use super::tiles::{PageBitmap, TILE_SIDE, Tiles};
use super::zrle::Zrle;
use crate::devices::vga::edid::MonitorSize;

const VERSION: &[u8; 12] = b"RFB 003.008\n";
const SECURITY_NONE: u8 = 1;
/// Encoding stops while this much output is pending.
const OUTPUT_BUFFER_BYTES: usize = 64 << 10;
/// The rectangle count of an update that ends with a LastRect marker.
const UNKNOWN_RECTANGLE_COUNT: u16 = u16::MAX;
/// ExtendedDesktopSize reason and statuses for a viewer's resize request. It never succeeds at once, because the
/// guest controls the size.
const REASON_CLIENT_REQUEST: u16 = 1;
const RESIZE_PROHIBITED: u16 = 1;
const RESIZE_INVALID_LAYOUT: u16 = 3;
const RESIZE_FORWARDED: u16 = 4;

/// Minor protocol versions that differ in their handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V3_3,
    V3_7,
    V3_8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Version,
    Security(Version),
    ClientInit,
    /// The viewer is waiting for ServerInit.
    ServerInit,
    Running,
}

/// The encodings that a viewer supports.
#[derive(Debug, Clone, Copy, Default)]
struct Capabilities {
    /// The viewer's preferred pixel encoding among the supported ones.
    pixel_encoding: Option<i32>,
    resize: bool,
    extended_resize: bool,
    last_rect: bool,
    scancodes: bool,
    leds: bool,
    extended_clipboard: bool,
}

/// State other than pixels that has been sent to the viewer.
#[derive(Debug, Default)]
struct Announced {
    size: (u16, u16),
    extended_resize: bool,
    scancodes: bool,
    leds: Option<Leds>,
}

/// An input event from a viewer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Key(Key, bool),
    Pointer(PointerEvent),
}

pub struct Session {
    origin: ConnectionOrigin,
    phase: Phase,
    head: HeaderBuffer,
    reader: MessageReader,
    capabilities: Capabilities,
    announced: Announced,
    is_resizable: bool,
    /// The status for a resize request that is waiting for its response.
    resize_status: Option<u16>,
    /// The last accepted size, until the guest is offered it.
    pub(super) requested_size: Option<MonitorSize>,
    pub(super) clipboard: ViewerClipboard,
    /// The region of the pending update request.
    request: Option<Region>,
    writer: PixelWriter,
    zrle: Option<Box<Zrle>>,
    tiles: Tiles,
    /// The scene revision that `tiles` were last compared with.
    revision: (u64, u64),
    /// The remaining tiles of the current update; `uses_last_rect` is set if it ends with LastRect.
    plan: VecDeque<u16>,
    uses_last_rect: bool,
    /// Pixel buffer for one tile.
    pixels: Vec<u32>,
    output: Vec<u8>,
}

impl Session {
    pub fn new(origin: ConnectionOrigin) -> Self {
        let (phase, greeting) = match origin {
            ConnectionOrigin::New => (Phase::Version, VERSION.to_vec()),
            ConnectionOrigin::Migrated => (Phase::Running, Vec::new()),
        };
        Self {
            origin,
            phase,
            head: HeaderBuffer::default(),
            reader: MessageReader::default(),
            capabilities: Capabilities::default(),
            announced: Announced::default(),
            is_resizable: false,
            resize_status: None,
            requested_size: None,
            clipboard: ViewerClipboard::default(),
            request: None,
            writer: PixelWriter::new(PixelLayout::default()),
            zrle: None,
            tiles: Tiles::new(0, 0),
            revision: (0, 0),
            plan: VecDeque::new(),
            uses_last_rect: false,
            pixels: Vec::with_capacity(TILE_SIDE * TILE_SIDE),
            output: greeting,
        }
    }

    pub(super) fn with_features(origin: ConnectionOrigin, is_resizable: bool, has_clipboard: bool) -> Self {
        let mut session = Self { is_resizable, ..Self::new(origin) };
        session.reader.accepts_cut_text = has_clipboard;
        session
    }

    /// Consumes `input` up to the next event. Returns `None` when all input is consumed.
    pub fn receive(&mut self, input: &mut &[u8]) -> Result<Option<Event>, RfbError> {
        while !input.is_empty() {
            if !matches!(self.phase, Phase::ServerInit | Phase::Running) {
                self.handshake(input)?;
                continue;
            }
            let Some(message) = self.reader.read(input)? else { break };
            if let Some(event) = self.handle_message(message) {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    fn handshake(&mut self, input: &mut &[u8]) -> Result<(), RfbError> {
        let len = if self.phase == Phase::Version { VERSION.len() } else { 1 };
        let Some(head) = self.head.collect(input, len) else {
            return Ok(());
        };
        let head = *head;
        self.head.clear();
        self.phase = match self.phase {
            Phase::Version => match version(&head[..len])? {
                Version::V3_3 => {
                    self.output.extend(u32::from(SECURITY_NONE).to_be_bytes());
                    Phase::ClientInit
                }
                version => {
                    self.output.extend([1, SECURITY_NONE]);
                    Phase::Security(version)
                }
            },
            Phase::Security(version) => {
                if head[0] != SECURITY_NONE {
                    return Err(RfbError::Security(head[0]));
                }
                if version == Version::V3_8 {
                    self.output.extend([0; 4]);
                }
                Phase::ClientInit
            }
            // The shared flag is ignored: the console is always shared.
            _ => Phase::ServerInit,
        };
        Ok(())
    }

    fn handle_message(&mut self, message: Message) -> Option<Event> {
        match message {
            Message::PixelFormat(layout) => self.writer = PixelWriter::new(layout),
            Message::BeginEncodings => self.capabilities = Capabilities::default(),
            Message::Encoding(encoding) => self.add_encoding(encoding),
            Message::UpdateRequest { incremental, region } => {
                if !incremental {
                    self.tiles.invalidate(region);
                }
                self.request = Some(self.request.map_or(region, |earlier| bounding_box(earlier, region)));
            }
            Message::CutText(text) => self.clipboard.receive(text),
            Message::SetDesktopSize(width, height) => self.request_size((width, height).try_into().ok()),
            Message::Key(key, down) => return Some(Event::Key(key, down)),
            Message::Pointer { buttons, x, y } => {
                let (width, height) = self.announced.size;
                return Some(Event::Pointer(PointerEvent { x, y, width, height, buttons: Buttons(buttons) }));
            }
        }
        None
    }

    fn request_size(&mut self, size: Option<MonitorSize>) {
        self.resize_status = Some(match size {
            _ if !self.is_resizable => RESIZE_PROHIBITED,
            None => RESIZE_INVALID_LAYOUT,
            Some(_) => {
                self.requested_size = size;
                RESIZE_FORWARDED
            }
        });
    }

    /// Whether clipboard messages are pending and would not interrupt another message.
    pub(super) fn can_send_clipboard(&self) -> bool {
        self.phase == Phase::Running
            && !self.is_sending()
            && self.clipboard.has_pending(self.capabilities.extended_clipboard)
    }

    pub(super) fn send_clipboard(&mut self) {
        self.clipboard.write_pending(self.capabilities.extended_clipboard, &mut self.output);
    }

    fn add_encoding(&mut self, encoding: i32) {
        match encoding {
            encoding::RAW | encoding::ZRLE => _ = self.capabilities.pixel_encoding.get_or_insert(encoding),
            encoding::DESKTOP_SIZE => self.capabilities.resize = true,
            encoding::EXTENDED_DESKTOP_SIZE => self.capabilities.extended_resize = true,
            encoding::LAST_RECT => self.capabilities.last_rect = true,
            encoding::QEMU_KEY_EVENT => self.capabilities.scancodes = true,
            encoding::QEMU_LED_STATE => self.capabilities.leds = true,
            encoding::EXTENDED_CLIPBOARD => self.capabilities.extended_clipboard = self.reader.accepts_cut_text,
            _ => {}
        }
    }

    /// Whether an update request is pending and all earlier output has been consumed.
    pub fn wants_update(&self) -> bool {
        self.phase == Phase::Running && self.request.is_some() && self.plan.is_empty() && self.output.is_empty()
    }

    /// Whether a message is incomplete, so that another VMM could not continue the connection.
    pub fn is_sending(&self) -> bool {
        !self.plan.is_empty() || !self.output.is_empty()
    }

    /// Starts an update if anything has changed. `written` holds the pages that the guest wrote since the last call.
    pub fn start_update(&mut self, snapshot: &DisplaySnapshot, dirty_pages: &PageBitmap) {
        if std::mem::replace(&mut self.revision, snapshot.revision()) == snapshot.revision() {
            self.tiles.mark_pages_stale(snapshot.mode(), dirty_pages);
        } else {
            self.tiles.mark_all_stale();
        }
        let Some(region) = self.request.filter(|_| self.wants_update()) else {
            return;
        };
        let can_resize = self.capabilities.resize || self.capabilities.extended_resize;
        if self.announced.size == (0, 0) && !can_resize {
            // A continued viewer got the size from the source VMM, and migration does not change it.
            self.announced.size = snapshot.size();
            self.tiles = Tiles::new(self.announced.size.0, self.announced.size.1);
        }
        let mut rectangles = 0;
        let count_offset = self.begin_update();
        let is_resized = self.announced.size != snapshot.size() && can_resize;
        rectangles += self.send_size(snapshot, is_resized);
        rectangles += self.send_keyboard_state(snapshot);
        if is_resized {
            // Discard the old tiles. The new image is sent on the next request.
            self.tiles = Tiles::new(self.announced.size.0, self.announced.size.1);
        } else {
            self.plan(snapshot, region);
        }
        self.uses_last_rect = self.capabilities.last_rect && !self.plan.is_empty();
        let count = if self.uses_last_rect { UNKNOWN_RECTANGLE_COUNT } else { rectangles + self.plan.len() as u16 };
        if count == 0 {
            return self.output.clear();
        }
        self.output[count_offset..count_offset + 2].copy_from_slice(&count.to_be_bytes());
        self.request = None;
    }

    /// Writes the update header and returns the offset of its rectangle count.
    fn begin_update(&mut self) -> usize {
        self.output.extend([0; 4]);
        self.output.len() - 2
    }

    fn write_rectangle_header(&mut self, [x, y, width, height]: [u16; 4], encoding: i32) {
        self.output.extend([x, y, width, height].into_iter().flat_map(u16::to_be_bytes));
        self.output.extend(encoding.to_be_bytes());
    }

    /// Sends the display size if it has changed or a resize was requested. Returns the number of rectangles written.
    fn send_size(&mut self, snapshot: &DisplaySnapshot, is_resized: bool) -> u16 {
        let response = self.resize_status.take();
        if is_resized {
            self.announced.size = snapshot.size();
        }
        let (width, height) = self.announced.size;
        if !self.capabilities.extended_resize {
            if is_resized {
                self.write_rectangle_header([0, 0, width, height], encoding::DESKTOP_SIZE);
            }
            return u16::from(is_resized);
        }
        let mut rectangles = 0;
        let is_first = !std::mem::replace(&mut self.announced.extended_resize, true);
        for (reason, status) in [(REASON_CLIENT_REQUEST, response), (0, (is_resized || is_first).then_some(0))] {
            if let Some(status) = status {
                self.write_rectangle_header([reason, status, width, height], encoding::EXTENDED_DESKTOP_SIZE);
                // One screen with id 0 at the origin.
                self.output.extend([1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
                self.output.extend([width, height].into_iter().flat_map(u16::to_be_bytes));
                self.output.extend([0; 4]);
                rectangles += 1;
            }
        }
        rectangles
    }

    /// Announces scan code support and sends LED changes. Returns the number of rectangles written.
    fn send_keyboard_state(&mut self, snapshot: &DisplaySnapshot) -> u16 {
        let mut rectangles = 0;
        if self.capabilities.scancodes && !std::mem::replace(&mut self.announced.scancodes, true) {
            self.write_rectangle_header([0; 4], encoding::QEMU_KEY_EVENT);
            rectangles += 1;
        }
        if self.capabilities.leds && self.announced.leds.replace(snapshot.leds()) != Some(snapshot.leds()) {
            let Leds { scroll, num, caps } = snapshot.leds();
            self.write_rectangle_header([0; 4], encoding::QEMU_LED_STATE);
            self.output.push(u8::from(scroll) | u8::from(num) << 1 | u8::from(caps) << 2);
            rectangles += 1;
        }
        rectangles
    }

    /// Selects the tiles to send. Without LastRect the count comes first, so all tiles are compared now; with it,
    /// finding the first changed one is enough.
    fn plan(&mut self, snapshot: &DisplaySnapshot, region: Region) {
        let mut stale = VecDeque::from(self.tiles.stale(region));
        if self.capabilities.last_rect {
            while stale.front().is_some_and(|tile| !self.has_changed(snapshot, *tile)) {
                stale.pop_front();
            }
        } else {
            stale.retain(|tile| self.has_changed(snapshot, *tile));
        }
        self.plan = stale;
    }

    fn has_changed(&mut self, snapshot: &DisplaySnapshot, tile: u16) -> bool {
        snapshot.read(self.tiles.area(tile), &mut self.pixels);
        self.tiles.update_stale(tile, &self.pixels)
    }

    /// Continues the handshake or the current update until the output buffer is full.
    pub fn advance(&mut self, snapshot: &DisplaySnapshot) {
        if self.phase == Phase::ServerInit {
            self.send_server_init(snapshot);
        }
        while self.output.len() < OUTPUT_BUFFER_BYTES
            && let Some(tile) = self.plan.pop_front()
        {
            if self.has_changed(snapshot, tile) || !self.uses_last_rect {
                self.send_tile(tile);
            }
            if self.plan.is_empty() && self.uses_last_rect {
                self.write_rectangle_header([0; 4], encoding::LAST_RECT);
            }
        }
    }

    fn send_server_init(&mut self, snapshot: &DisplaySnapshot) {
        let (width, height) = snapshot.size();
        self.output.extend([width, height].into_iter().flat_map(u16::to_be_bytes));
        self.output.extend(PixelLayout::default().to_bytes());
        self.output.extend((snapshot.name().len() as u32).to_be_bytes());
        self.output.extend(snapshot.name().bytes());
        self.announced.size = (width, height);
        self.tiles = Tiles::new(width, height);
        self.phase = Phase::Running;
    }

    /// Encodes the tile whose pixels were just read.
    fn send_tile(&mut self, tile: u16) {
        let area = self.tiles.area(tile);
        let bounds = [area.x, area.y, area.width, area.height].map(|value| value as u16);
        self.tiles.mark_sent(tile, &self.pixels);
        if self.capabilities.pixel_encoding == Some(encoding::ZRLE) {
            self.write_rectangle_header(bounds, encoding::ZRLE);
            let zrle = self.zrle.get_or_insert_with(|| Box::new(Zrle::new(self.origin)));
            zrle.encode(&self.pixels, area.width, &self.writer, &mut self.output);
        } else {
            self.write_rectangle_header(bounds, encoding::RAW);
            self.writer.write(&self.pixels, &mut self.output);
        }
    }

    /// The bytes to send to the viewer.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Consumes `bytes` of the output.
    pub fn consume_output(&mut self, bytes: usize) {
        self.output.drain(..bytes);
    }

    /// This session's memory use, excluding the compressor's.
    #[cfg(test)]
    pub fn buffer_bytes(&self) -> usize {
        let zrle = self.zrle.as_ref().map_or(0, |zrle| zrle.buffer_bytes());
        let tables = 3 * 256 * 4 + 2 * self.plan.capacity();
        size_of::<Self>()
            + tables
            + zrle
            + self.tiles.buffer_bytes()
            + 4 * self.pixels.capacity()
            + self.output.capacity()
    }
}

/// Parses the viewer's protocol version. Versions before 3.7 use the 3.3 handshake.
fn version(line: &[u8]) -> Result<Version, RfbError> {
    let minor = line.strip_prefix(b"RFB 003.").and_then(|tail| tail.strip_suffix(b"\n"));
    let minor = minor.and_then(|digits| std::str::from_utf8(digits).ok()?.parse::<u16>().ok());
    match minor.ok_or(RfbError::Version)? {
        0..7 => Ok(Version::V3_3),
        7 => Ok(Version::V3_7),
        8.. => Ok(Version::V3_8),
    }
}

/// The bounding box of two regions.
fn bounding_box(a: Region, b: Region) -> Region {
    let span_union = |(a_start, a_len): (u16, u16), (b_start, b_len): (u16, u16)| {
        let start = a_start.min(b_start);
        let end = a_start.saturating_add(a_len).max(b_start.saturating_add(b_len));
        (start, end - start)
    };
    let (x, width) = span_union((a.x, a.width), (b.x, b.width));
    let (y, height) = span_union((a.y, a.height), (b.y, b.height));
    Region { x, y, width, height }
}
