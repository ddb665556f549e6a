//! The structure of a saved guest stream: header, memory, states and end marker, strictly in this order.
//!
//! Files and migration connections use the same stream. A page may be sent repeatedly, and the last copy wins. The
//! destination starts with zeroed memory, so a zero page is sent only if it may have been non-zero before. States
//! follow all memory because they point into it; the writer must *capture* them before it sends the last pages.
//!
//! If the memory uses direct channels, one frame with their number replaces the memory section. If the source then
//! fails, an abort frame with its error replaces the states.

use std::io::{self, Read, Write};

use vmm_control::channel::MAX_CHANNELS;

use super::frame::{
    FrameError, FrameKind, FrameReader, FrameWriter, MAX_RUN_PAGES, MAX_STATE_BYTES, PAGE_BYTES, PAGES_HEAD_BYTES,
    RUN_HEAD_BYTES, message_body,
};
use super::header::{Header, HeaderError};
use super::payload::Payload;
use crate::machine::layout::{AddressRange, Layout};

#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("unexpected {kind:?} frame {section}")]
    UnexpectedFrame { kind: FrameKind, section: &'static str },
    #[error("a {kind:?} frame has an invalid length of {length} bytes")]
    Length { kind: FrameKind, length: usize },
    #[error("{pages} pages at {address:#x} are not in guest memory")]
    NotMemory { address: u64, pages: u64 },
    #[error("a state of {bytes} bytes exceeds the total limit of {MAX_STATE_BYTES} bytes for all states")]
    TooMuchState { bytes: u64 },
    #[error("cannot encode or decode a device state")]
    State(#[source] serde_json::Error),
    #[error("the end frame reports {reported} {counter}, but {found} were received")]
    Totals { counter: &'static str, reported: u64, found: u64 },
    #[error("unexpected data after the end of the saved guest")]
    Trailing,
    #[error("the stream announces {0} migration channels, but 1 to {MAX_CHANNELS} are allowed")]
    Channels(u16),
    #[error("the source aborted the migration: {0}")]
    Aborted(String),
}

/// Page counts written or read so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Pages with their content.
    pub pages: u64,
    /// Pages sent as zero runs.
    pub zeros: u64,
}

fn run_head(address: u64, pages: u64) -> [u8; RUN_HEAD_BYTES] {
    let mut head = [0; RUN_HEAD_BYTES];
    head[..8].copy_from_slice(&address.to_le_bytes());
    head[8..].copy_from_slice(&pages.to_le_bytes());
    head
}

fn two_u64s(body: &[u8]) -> Option<(u64, u64)> {
    let word = |at: usize| Some(u64::from_le_bytes(body.get(at..at + 8)?.try_into().ok()?));
    Some((word(0)?, word(8)?))
}

/// Writes a saved guest. The caller must keep the stream order.
pub struct SaveStreamWriter<W> {
    frames: FrameWriter<W>,
    totals: Totals,
    state_bytes: u64,
}

impl<W: Write> SaveStreamWriter<W> {
    pub fn start(out: W, header: &Header) -> Result<Self, StreamError> {
        let mut frames = FrameWriter::new(out)?;
        frames.write(FrameKind::Header, &[&header.encode()])?;
        frames.flush()?;
        Ok(Self { frames, totals: Totals::default(), state_bytes: 0 })
    }

    /// Announces that the memory follows on direct channels.
    pub(super) fn channels(&mut self, count: u16) -> Result<(), StreamError> {
        self.frames.write(FrameKind::Channels, &[&count.to_le_bytes()])?;
        self.flush()
    }

    /// Ends a stream whose memory uses channels with the source's error.
    pub(super) fn abort(&mut self, message: &str) -> Result<(), StreamError> {
        self.frames.write(FrameKind::Abort, &[message_body(message)])?;
        self.flush()
    }

    /// Writes at most [`MAX_RUN_PAGES`] whole pages.
    pub fn pages(&mut self, address: u64, data: &[u8]) -> Result<(), StreamError> {
        let pages = data.len() as u64 / PAGE_BYTES;
        self.frames.write_pages(run_head(address, pages), data)?;
        self.totals.pages += pages;
        Ok(())
    }

    pub fn zeros(&mut self, address: u64, pages: u64) -> Result<(), StreamError> {
        self.frames.write(FrameKind::Zeros, &[&run_head(address, pages)])?;
        self.totals.zeros += pages;
        Ok(())
    }

    pub fn state(&mut self, payload: &Payload) -> Result<(), StreamError> {
        let body = serde_json::to_vec(payload).map_err(StreamError::State)?;
        self.state_bytes += body.len() as u64;
        if self.state_bytes > MAX_STATE_BYTES {
            return Err(StreamError::TooMuchState { bytes: body.len() as u64 });
        }
        Ok(self.frames.write(FrameKind::State, &[&body])?)
    }

    /// Flushes the underlying writer.
    pub fn flush(&mut self) -> Result<(), StreamError> {
        Ok(self.frames.flush()?)
    }

    pub fn end(&mut self) -> Result<(), StreamError> {
        let Totals { pages, zeros } = self.totals;
        self.frames.write(FrameKind::End, &[&run_head(pages, zeros)])?;
        Ok(self.frames.flush()?)
    }

    pub fn totals(&self) -> Totals {
        self.totals
    }

    pub fn bytes(&self) -> u64 {
        self.frames.bytes()
    }

    pub fn into_inner(self) -> W {
        self.frames.into_inner()
    }
}

/// One item of a saved guest stream.
#[derive(Debug, PartialEq)]
pub enum Item<'a> {
    Pages { address: u64, data: &'a [u8] },
    Zeros { address: u64, pages: u64 },
    State(Payload),
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Section {
    Memory,
    Channels,
    States,
    Ended,
}

impl Section {
    fn description(self) -> &'static str {
        match self {
            Self::Memory => "in the memory section",
            Self::Channels => "in a stream whose memory uses channels",
            Self::States => "after the first state",
            Self::Ended => "after the end frame",
        }
    }
}

/// Reads a saved guest, rejecting anything that is out of order or out of bounds.
pub struct SaveStreamReader<R> {
    frames: FrameReader<R>,
    section: Section,
    /// Empty until the header was accepted.
    ram: Vec<AddressRange>,
    totals: Totals,
    state_bytes: u64,
}

impl<R: Read> SaveStreamReader<R> {
    /// Reads the header, which the caller has to check before anything else.
    pub fn start(input: R) -> Result<(Header, Self), StreamError> {
        let mut frames = FrameReader::new(input)?;
        let header = match frames.read()? {
            (FrameKind::Header, body) => Header::decode(body)?,
            (kind, _) => return Err(StreamError::UnexpectedFrame { kind, section: "before the header" }),
        };
        let (totals, state_bytes) = (Totals::default(), 0);
        Ok((header, Self { frames, section: Section::Memory, ram: Vec::new(), totals, state_bytes }))
    }

    /// Accepts the header and sets the valid RAM ranges.
    pub fn accept(&mut self, layout: &Layout) {
        self.accept_ranges(layout.ram());
    }

    pub(super) fn accept_ranges(&mut self, ram: Vec<AddressRange>) {
        self.ram = ram;
    }

    /// Returns the number of direct channels, if the memory uses them. Call it before the first item. A reader that
    /// does not call it rejects such a stream, and so cannot load a guest without its memory.
    pub fn channels(&mut self) -> Result<Option<u16>, StreamError> {
        if self.frames.peek()? != FrameKind::Channels {
            return Ok(None);
        }
        let (kind, body) = self.frames.read()?;
        let count = u16::from_le_bytes(body.try_into().or(Err(StreamError::Length { kind, length: body.len() }))?);
        self.section = Section::Channels;
        if (1..=MAX_CHANNELS).contains(&count) { Ok(Some(count)) } else { Err(StreamError::Channels(count)) }
    }

    pub fn next_item(&mut self) -> Result<Item<'_>, StreamError> {
        let section = self.section;
        let (kind, body) = self.frames.read()?;
        match (kind, section) {
            (FrameKind::Pages | FrameKind::PagesV1, Section::Memory) => {
                let (address, pages) = two_u64s(body).ok_or(StreamError::Length { kind, length: body.len() })?;
                let data = &body[if kind == FrameKind::Pages { PAGES_HEAD_BYTES } else { RUN_HEAD_BYTES }..];
                if pages > MAX_RUN_PAGES || data.len() as u64 != pages * PAGE_BYTES {
                    return Err(StreamError::Length { kind, length: body.len() });
                }
                check_run(&self.ram, address, pages)?;
                self.totals.pages += pages;
                Ok(Item::Pages { address, data })
            }
            (FrameKind::Zeros, Section::Memory) => {
                let (address, pages) = two_u64s(body).ok_or(StreamError::Length { kind, length: body.len() })?;
                check_run(&self.ram, address, pages)?;
                // Each run is bounded by the RAM size, and the number of runs by the bytes received.
                self.totals.zeros = self.totals.zeros.saturating_add(pages);
                Ok(Item::Zeros { address, pages })
            }
            (FrameKind::State, Section::Memory | Section::Channels | Section::States) => {
                self.section = Section::States;
                self.state_bytes += body.len() as u64;
                if self.state_bytes > MAX_STATE_BYTES {
                    return Err(StreamError::TooMuchState { bytes: body.len() as u64 });
                }
                serde_json::from_slice(body).map(Item::State).map_err(StreamError::State)
            }
            (FrameKind::End, Section::States) => {
                self.section = Section::Ended;
                let (pages, zeros) = two_u64s(body).ok_or(StreamError::Length { kind, length: body.len() })?;
                for (counter, reported, found) in
                    [("pages", pages, self.totals.pages), ("zero pages", zeros, self.totals.zeros)]
                {
                    if reported != found {
                        return Err(StreamError::Totals { counter, reported, found });
                    }
                }
                Ok(Item::End)
            }
            (FrameKind::Abort, Section::Channels) => Err(StreamError::Aborted(String::from_utf8_lossy(body).into())),
            (kind, section) => Err(StreamError::UnexpectedFrame { kind, section: section.description() }),
        }
    }

    /// Checks that no data follows the end: a file is at EOF, or a non-blocking connection has nothing to read.
    pub fn check_no_trailing_data(&mut self) -> Result<(), StreamError> {
        match self.frames.input().read(&mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(StreamError::Trailing),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(FrameError::Read(error).into()),
        }
    }

    pub fn totals(&self) -> Totals {
        self.totals
    }

    pub fn bytes(&self) -> u64 {
        self.frames.bytes()
    }

    pub fn input(&mut self) -> &mut R {
        self.frames.input()
    }
}

/// Whether a run lies in one range of RAM, on page boundaries, and is not empty.
fn check_run(ram: &[AddressRange], address: u64, pages: u64) -> Result<(), StreamError> {
    let bytes = pages.checked_mul(PAGE_BYTES).filter(|bytes| *bytes > 0);
    let end = bytes.and_then(|bytes| address.checked_add(bytes));
    let is_in_ram = end.is_some_and(|end| ram.iter().any(|window| address >= window.base && end <= window.end()));
    if is_in_ram && address.is_multiple_of(PAGE_BYTES) {
        Ok(())
    } else {
        Err(StreamError::NotMemory { address, pages })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::header::tests::header;
    use super::super::payload::PayloadKind;
    use super::*;

    const MEMORY: u64 = 32 << 20;

    fn layout() -> Layout {
        Layout::new(MEMORY, MEMORY)
    }

    fn write(build: impl FnOnce(&mut SaveStreamWriter<Vec<u8>>)) -> Vec<u8> {
        let mut writer = SaveStreamWriter::start(Vec::new(), &header()).unwrap();
        build(&mut writer);
        writer.into_inner()
    }

    fn state() -> Payload {
        Payload::new(PayloadKind::Pit, 0, &1u32).unwrap()
    }

    fn whole() -> Vec<u8> {
        write(|w| {
            w.pages(0x1000, &[7; 8192]).unwrap();
            w.zeros(0x20_0000, 3).unwrap();
            w.pages(0x1000, &[8; 4096]).unwrap();
            w.state(&state()).unwrap();
            w.end().unwrap();
        })
    }

    /// Reads the whole stream and describes each item.
    fn read(bytes: &[u8]) -> Result<Vec<String>, StreamError> {
        let (_, mut reader) = SaveStreamReader::start(bytes)?;
        reader.accept(&layout());
        let mut items = Vec::new();
        loop {
            match reader.next_item()? {
                Item::Pages { address, data } => items.push(format!("{address:#x}+{:#x} of {}", data.len(), data[0])),
                Item::Zeros { address, pages } => items.push(format!("{address:#x}+{pages} zeros")),
                Item::State(payload) => items.push(payload.kind.to_string()),
                Item::End => break,
            }
        }
        reader.check_no_trailing_data()?;
        Ok(items)
    }

    #[test]
    fn stream_round_trips_in_order() {
        let items = read(&whole()).unwrap();
        assert_eq!(items, ["0x1000+0x2000 of 7", "0x200000+3 zeros", "0x1000+0x1000 of 8", "timer chip"]);
    }

    #[test]
    fn out_of_order_frames_are_rejected() {
        let late = write(|w| {
            w.state(&state()).unwrap();
            w.pages(0, &[0; 4096]).unwrap();
        });
        assert!(matches!(read(&late), Err(StreamError::UnexpectedFrame { kind: FrameKind::Pages, .. })));
        let no_state = write(|w| w.end().unwrap());
        assert!(matches!(read(&no_state), Err(StreamError::UnexpectedFrame { kind: FrameKind::End, .. })));
        let two_headers = write(|w| w.frames.write(FrameKind::Header, &[b"{}"]).unwrap());
        assert!(matches!(read(&two_headers), Err(StreamError::UnexpectedFrame { kind: FrameKind::Header, .. })));
        let mut more = whole();
        more.push(0);
        assert!(matches!(read(&more), Err(StreamError::Trailing)));
        let mut headless = FrameWriter::new(Vec::new()).unwrap();
        headless.write(FrameKind::End, &[]).unwrap();
        let headless = headless.into_inner();
        assert!(matches!(read(&headless), Err(StreamError::UnexpectedFrame { kind: FrameKind::End, .. })));
    }

    #[test]
    fn channels_replace_the_memory_section() {
        let start = |bytes: &[u8]| {
            let (_, mut reader) = SaveStreamReader::start(io::Cursor::new(bytes.to_vec())).unwrap();
            reader.accept(&layout());
            (reader.channels(), reader)
        };
        let (count, mut reader) = start(&whole());
        assert_eq!(count.unwrap(), None);
        assert_eq!(reader.next_item().unwrap(), Item::Pages { address: 0x1000, data: &[7; 8192] });
        let mixed = write(|w| {
            w.channels(3).unwrap();
            w.pages(0, &[1; 4096]).unwrap();
        });
        let (count, mut reader) = start(&mixed);
        assert_eq!(count.unwrap(), Some(3));
        assert!(matches!(reader.next_item(), Err(StreamError::UnexpectedFrame { kind: FrameKind::Pages, .. })));
        assert!(matches!(read(&mixed), Err(StreamError::UnexpectedFrame { kind: FrameKind::Channels, .. })));
        for count in [0, MAX_CHANNELS + 1] {
            assert!(matches!(start(&write(|w| w.channels(count).unwrap())).0, Err(StreamError::Channels(_))));
        }
    }

    #[test]
    fn memory_is_bounded_by_the_layout() {
        let runs =
            [(MEMORY, 1), (MEMORY - PAGE_BYTES, 2), (0x800, 1), (0, 0), (u64::MAX - 4095, 1), (0x1000, u64::MAX)];
        for (address, pages) in runs {
            let bytes = write(|w| w.zeros(address, pages).unwrap());
            assert!(matches!(read(&bytes), Err(StreamError::NotMemory { .. })), "{address:#x} {pages}");
        }
        let bytes = write(|w| w.pages(MEMORY - PAGE_BYTES, &[1; 8192]).unwrap());
        assert!(matches!(read(&bytes), Err(StreamError::NotMemory { .. })));
        // No address is valid before the header is accepted.
        let whole = whole();
        let (_, mut reader) = SaveStreamReader::start(&whole[..]).unwrap();
        assert!(matches!(reader.next_item(), Err(StreamError::NotMemory { .. })));
    }

    #[test]
    fn lengths_totals_and_sizes_are_checked() {
        let short = write(|w| w.frames.write_pages(run_head(0, 1), &[0; 4095]).unwrap());
        assert!(matches!(read(&short), Err(StreamError::Length { .. })));
        let short = write(|w| w.frames.write(FrameKind::PagesV1, &[&run_head(0, 1), &[0; 4095]]).unwrap());
        assert!(matches!(read(&short), Err(StreamError::Length { .. })));
        let headless = write(|w| w.frames.write(FrameKind::Zeros, &[&[0; 15]]).unwrap());
        assert!(matches!(read(&headless), Err(StreamError::Length { .. })));
        let huge = write(|w| w.frames.write_pages(run_head(0, 1 << 52), &[]).unwrap());
        assert!(matches!(read(&huge), Err(StreamError::Length { .. })));
        let wrong_totals = write(|w| {
            w.state(&state()).unwrap();
            w.totals.pages = 1;
            w.end().unwrap();
        });
        assert!(matches!(read(&wrong_totals), Err(StreamError::Totals { counter: "pages", reported: 1, found: 0 })));
        let no_json = write(|w| w.frames.write(FrameKind::State, &[b"{"]).unwrap());
        assert!(matches!(read(&no_json), Err(StreamError::State(_))));
    }

    #[test]
    fn states_are_bounded_together() {
        let half = Payload::new(PayloadKind::Pci, 0, &"x".repeat(MAX_STATE_BYTES as usize / 2)).unwrap();
        let mut writer = SaveStreamWriter::start(Vec::new(), &header()).unwrap();
        writer.state(&half).unwrap();
        assert!(matches!(writer.state(&half), Err(StreamError::TooMuchState { .. })));
        writer.state_bytes = 0;
        writer.state(&half).unwrap();
        assert!(matches!(read(&writer.into_inner()), Err(StreamError::TooMuchState { .. })));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]

        /// Corrupting any byte is detected.
        #[test]
        fn corrupted_stream_is_rejected(at: prop::sample::Index, flip in 1u8..) {
            let mut bytes = whole();
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            prop_assert!(read(&bytes).is_err());
        }

        #[test]
        fn truncated_stream_is_rejected(at: prop::sample::Index) {
            let bytes = whole();
            prop_assert!(read(&bytes[..at.index(bytes.len())]).is_err());
        }

        /// Well-formed frames with nonsensical contents cause an error, never a panic.
        #[test]
        fn hostile_frames_are_survived(
            frames in proptest::collection::vec((0usize..6, any::<u64>(), 0u64..1 << 14, 0usize..9000), 0..6)
        ) {
            let bytes = write(|w| {
                for (kind, address, pages, len) in frames {
                    use FrameKind::*;
                    let kind = [Header, PagesV1, Zeros, State, End, Pages][kind];
                    let head = run_head(address & (MEMORY | 0xfff_ffff), pages);
                    let body = vec![0; if matches!(kind, Pages | PagesV1 | State) { len } else { 0 }];
                    match kind {
                        Pages => w.frames.write_pages(head, &body).unwrap(),
                        _ => w.frames.write(kind, &[&head, &body]).unwrap(),
                    }
                }
            });
            prop_assert!(read(&bytes).is_err());
        }
    }
}
