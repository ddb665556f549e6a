//! Test fixtures: a viewer with an independent RFB decoder, and a fake guest that draws.

use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use flate2::{Decompress, FlushDecompress};
use vm_memory::VolatileMemory;

use super::ConnectionOrigin;
use super::hub::{DamageTracker, DisplayHandles, SCAN_INTERVAL, Screen, Viewer};
use super::input::{Input, Key, Leds, PointerEvent};
use super::protocol::encoding;
use super::tiles::{PAGE_BYTES, PageBitmap};
use crate::devices::vga::{FramebufferSlot, Source, Vga};
use crate::pci::PciFunction;

/// A fake machine with a display.
pub(crate) struct Guest {
    pub screen: Arc<Screen>,
    pub vga: Arc<Vga>,
    pub fake_machine: Arc<FakeMachine>,
    clock: Arc<Mutex<Instant>>,
}

/// Fakes for the input devices and KVM's dirty tracking.
pub(crate) struct FakeMachine {
    pub written: Mutex<PageBitmap>,
    pub watched: Mutex<Vec<bool>>,
    pub keys: Mutex<Vec<(Key, bool)>>,
    pub pointer: Mutex<Vec<PointerEvent>>,
    pub leds: Mutex<Leds>,
}

impl FramebufferSlot for FakeMachine {
    fn set_base(&self, _base: Option<u64>) {}
}

impl DamageTracker for FakeMachine {
    fn set_tracking(&self, is_watched: bool) {
        self.watched.lock().unwrap().push(is_watched);
    }

    fn take(&self, pages: &mut PageBitmap) {
        pages.add(&std::mem::replace(&mut *self.written.lock().unwrap(), PageBitmap::NONE));
    }
}

impl Input for FakeMachine {
    fn key(&self, key: Key, down: bool) {
        self.keys.lock().unwrap().push((key, down));
    }

    fn pointer(&self, event: PointerEvent) {
        self.pointer.lock().unwrap().push(event);
    }

    fn leds(&self) -> Leds {
        *self.leds.lock().unwrap()
    }
}

impl Guest {
    /// A guest with a black display of this size.
    pub(crate) fn new(width: u16, height: u16) -> Self {
        let fake_machine = Arc::new(FakeMachine {
            written: Mutex::new(PageBitmap::NONE),
            watched: Mutex::default(),
            keys: Mutex::default(),
            pointer: Mutex::default(),
            leds: Mutex::default(),
        });
        let vga = Vga::new(Vga::allocate_framebuffer().unwrap(), fake_machine.clone()).unwrap();
        let guest =
            Self { screen: Screen::new("guest"), vga, fake_machine, clock: Arc::new(Mutex::new(Instant::now())) };
        guest.screen.set_display(Some(guest.machine()));
        guest.vga.bar_write(2, 0x400, &[0x20]);
        guest.set_mode(width, height);
        guest
    }

    pub(crate) fn machine(&self) -> DisplayHandles {
        DisplayHandles {
            display: self.vga.display(),
            input: self.fake_machine.clone(),
            damage: self.fake_machine.clone(),
        }
    }

    pub(crate) fn set_mode(&self, width: u16, height: u16) {
        for (register, value) in [(4u64, 0), (1, width), (2, height), (3, 32), (4, 0x41)] {
            self.vga.bar_write(2, 0x500 + 2 * register, &value.to_le_bytes());
        }
    }

    fn pixel_offset(&self, x: usize, y: usize) -> usize {
        match self.vga.display().mode().source {
            Source::Linear(linear) => linear.pixel_offset(x, y),
            other => panic!("the guest shows {other:?}"),
        }
    }

    /// Draws pixels (0x00RRGGBB) starting at the given position.
    pub(crate) fn draw(&self, x: usize, y: usize, pixels: &[u32]) {
        let offset = self.pixel_offset(x, y);
        let bytes: Vec<u8> = pixels.iter().flat_map(|pixel| pixel.to_le_bytes()).collect();
        self.vga.display().memory().get_slice(offset, bytes.len()).unwrap().copy_from(&bytes);
        let mut written = self.fake_machine.written.lock().unwrap();
        (offset / PAGE_BYTES..=(offset + bytes.len() - 1) / PAGE_BYTES).for_each(|page| written.insert(page));
    }

    /// The whole display, read pixel by pixel.
    pub(crate) fn pixels(&self) -> Vec<u32> {
        let mode = self.vga.display().mode();
        let memory = self.vga.display().memory().clone();
        let pixel = |x, y| memory.get_ref::<u32>(self.pixel_offset(x, y)).unwrap().load() & 0xff_ffff;
        let lines = 0..usize::from(mode.height);
        lines.flat_map(|y| (0..usize::from(mode.width)).map(move |x| (x, y))).map(|(x, y)| pixel(x, y)).collect()
    }

    pub(crate) fn connect(&self, encodings: &[i32]) -> TestViewer<InMemoryConnection> {
        TestViewer::connect(self.direct(ConnectionOrigin::New), encodings)
    }

    pub(crate) fn direct(&self, origin: ConnectionOrigin) -> InMemoryConnection {
        InMemoryConnection { viewer: self.screen.attach(origin).unwrap(), clock: self.clock.clone() }
    }
}

/// A viewer connection without a socket. Each read of empty output advances the shared clock; no output reads as EOF.
pub(crate) struct InMemoryConnection {
    pub viewer: Viewer,
    clock: Arc<Mutex<Instant>>,
}

impl InMemoryConnection {
    pub(crate) fn advance(&mut self) {
        let mut now = self.clock.lock().unwrap();
        *now += SCAN_INTERVAL;
        self.viewer.advance(*now);
    }
}

impl Read for InMemoryConnection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.viewer.output().is_empty() {
            self.advance();
        }
        let len = buffer.len().min(self.viewer.output().len());
        buffer[..len].copy_from_slice(&self.viewer.output()[..len]);
        self.viewer.consume_output(len);
        Ok(len)
    }
}

impl Write for InMemoryConnection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.viewer.receive(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A pixel format: bits, big-endian, and the maximum and shift of each channel.
pub(crate) type Layout = (u8, bool, [(u16, u8); 3]);
pub(crate) const RGB: Layout = (32, false, [(255, 16), (255, 8), (255, 0)]);

pub(crate) struct TestViewer<S> {
    pub stream: S,
    zlib: Decompress,
    pub size: (usize, usize),
    /// The decoded pixels, in `layout` format.
    pub pixels: Vec<u32>,
    pub layout: Layout,
    pub leds: Option<u8>,
    pub supports_scancodes: bool,
    /// Reason and status of each ExtendedDesktopSize received.
    pub sizes: Vec<(usize, usize)>,
}

impl<S: Read + Write> TestViewer<S> {
    pub(crate) fn connect(stream: S, encodings: &[i32]) -> Self {
        let mut viewer = Self {
            stream,
            zlib: Decompress::new(true),
            size: (0, 0),
            pixels: Vec::new(),
            layout: RGB,
            leds: None,
            supports_scancodes: false,
            sizes: Vec::new(),
        };
        assert_eq!(&viewer.read::<12>(), b"RFB 003.008\n");
        viewer.send(b"RFB 003.008\n");
        assert_eq!(viewer.read(), [1, 1]);
        viewer.send(&[1]);
        assert_eq!(viewer.read(), [0; 4]);
        viewer.send(&[1]);
        let (width, height) = (viewer.read_u16(), viewer.read_u16());
        viewer.resize(width, height);
        assert_eq!(viewer.read::<16>()[..14], [32, 24, 0, 1, 0, 255, 0, 255, 0, 255, 16, 8, 0, 0]);
        assert_eq!((viewer.read(), &viewer.read::<5>()), ([0, 0, 0, 5], b"guest"));
        viewer.set_encodings(encodings);
        viewer
    }

    pub(crate) fn set_encodings(&mut self, encodings: &[i32]) {
        let mut message = vec![2, 0];
        message.extend((encodings.len() as u16).to_be_bytes());
        message.extend(encodings.iter().flat_map(|encoding| encoding.to_be_bytes()));
        self.send(&message);
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    fn read<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes
    }

    fn read_u16(&mut self) -> usize {
        u16::from_be_bytes(self.read()).into()
    }

    fn resize(&mut self, width: usize, height: usize) {
        self.size = (width, height);
        self.pixels = vec![0xdead_beef; width * height];
    }

    pub(crate) fn set_layout(&mut self, layout: Layout) {
        let (bits, big_endian, colors) = layout;
        let mut message = vec![0, 0, 0, 0, bits, bits.min(24), u8::from(big_endian), 1];
        message.extend(colors.iter().flat_map(|(max, _)| max.to_be_bytes()));
        message.extend(colors.iter().map(|(_, shift)| shift));
        message.extend([0; 3]);
        self.send(&message);
        self.layout = layout;
    }

    pub(crate) fn request(&mut self, incremental: bool) {
        let (width, height) = (self.size.0 as u16, self.size.1 as u16);
        let [w, h] = [width, height].map(u16::to_be_bytes);
        self.send(&[3, u8::from(incremental), 0, 0, 0, 0, w[0], w[1], h[0], h[1]]);
    }

    /// Requests and decodes an update. Returns the number of pixel rectangles.
    pub(crate) fn update(&mut self, incremental: bool) -> usize {
        self.request(incremental);
        self.receive()
    }

    pub(crate) fn receive(&mut self) -> usize {
        assert_eq!(self.read(), [0, 0], "an update");
        let count = self.read_u16();
        let mut pixel_rectangles = 0;
        for _ in 0..count {
            let [x, y, width, height] = [(); 4].map(|()| self.read_u16());
            match i32::from_be_bytes(self.read()) {
                encoding::LAST_RECT => return pixel_rectangles,
                encoding::DESKTOP_SIZE => self.resize(width, height),
                encoding::EXTENDED_DESKTOP_SIZE => {
                    self.sizes.push((x, y));
                    assert_eq!(self.read(), [1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
                    assert_eq!((self.read_u16(), self.read_u16(), self.read()), (width, height, [0; 4]));
                    if self.size != (width, height) {
                        self.resize(width, height);
                    }
                }
                encoding::QEMU_KEY_EVENT => self.supports_scancodes = true,
                encoding::QEMU_LED_STATE => self.leds = Some(self.read::<1>()[0]),
                encoding::RAW => {
                    let mut bytes = vec![0; width * height * usize::from(self.layout.0 / 8)];
                    self.stream.read_exact(&mut bytes).unwrap();
                    let mut tile = super::zrle_tests::Bytes { bytes: &bytes, layout: self.layout };
                    let pixels = (0..width * height).map(|_| tile.pixel()).collect();
                    self.put((x, y), width, pixels);
                    pixel_rectangles += 1;
                }
                encoding::ZRLE => {
                    let bytes = self.inflate();
                    let mut tile = super::zrle_tests::Bytes { bytes: &bytes, layout: self.layout };
                    let pixels = tile.zrle(width, height);
                    assert!(tile.bytes.is_empty(), "{} bytes too many", tile.bytes.len());
                    self.put((x, y), width, pixels);
                    pixel_rectangles += 1;
                }
                other => panic!("encoding {other} was not requested"),
            }
        }
        pixel_rectangles
    }

    fn inflate(&mut self) -> Vec<u8> {
        let mut compressed = vec![0; u32::from_be_bytes(self.read()) as usize];
        self.stream.read_exact(&mut compressed).unwrap();
        let mut bytes = Vec::with_capacity(64 << 10);
        let consumed_before = self.zlib.total_in();
        self.zlib.decompress_vec(&compressed, &mut bytes, FlushDecompress::Sync).unwrap();
        assert_eq!(self.zlib.total_in() - consumed_before, compressed.len() as u64);
        bytes
    }

    fn put(&mut self, (x, y): (usize, usize), width: usize, pixels: Vec<u32>) {
        for (line, pixels) in pixels.chunks(width).enumerate() {
            self.pixels[(y + line) * self.size.0 + x..][..width].copy_from_slice(pixels);
        }
    }
}
