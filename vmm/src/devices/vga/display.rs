//! Read access to the displayed image. Viewers and screenshots read the framebuffer while the guest writes it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use vm_memory::{MmapRegion, VolatileMemory};

use super::bitmap::Bitmap;
use super::edid::{Monitor, MonitorSize};
use super::modes::{Scanout, VbeRegisters};
use super::registers::{VgaRegisters, graphics, sequencer};
use super::text::Text;
use crate::pci::config_space::ConfigSpace;
use crate::sync::locked;

/// Pixels read at a time.
const CHUNK_PIXELS: usize = 64;

/// The layout of a pixel in the framebuffer, lowest byte first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PixelFormat {
    /// A palette index.
    Indexed8,
    Rgb555,
    Rgb565,
    Rgb888,
    Xrgb8888,
}

impl PixelFormat {
    /// The format of a depth in bits, as guests name it.
    pub fn from_depth(bits: u16) -> Option<Self> {
        match bits {
            8 => Some(Self::Indexed8),
            15 => Some(Self::Rgb555),
            16 => Some(Self::Rgb565),
            24 => Some(Self::Rgb888),
            32 => Some(Self::Xrgb8888),
            _ => None,
        }
    }

    pub const fn bytes(self) -> usize {
        match self {
            Self::Indexed8 => 1,
            Self::Rgb555 | Self::Rgb565 => 2,
            Self::Rgb888 => 3,
            Self::Xrgb8888 => 4,
        }
    }
}

/// The guest's current display mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mode {
    /// Changes with any field below, and whenever the framebuffer changed other than by direct guest writes. KVM's
    /// dirty log misses such changes, so the whole image may be new.
    pub generation: u64,
    /// If false, the display is black regardless of the framebuffer.
    pub is_enabled: bool,
    pub width: u16,
    pub height: u16,
    pub source: Source,
}

/// The source of the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// Pixels, line after line.
    Linear(Linear),
    Text(Text),
    /// A planar graphics mode.
    Bitmap(Bitmap),
}

/// The layout of a linear framebuffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Linear {
    /// From one line to the next, in bytes.
    pub stride: u32,
    /// The byte offset of the first pixel.
    pub offset: u32,
    pub format: PixelFormat,
}

impl Linear {
    /// Returns the byte offset of a pixel.
    pub fn pixel_offset(&self, x: usize, y: usize) -> usize {
        self.offset as usize + y * self.stride as usize + x * self.format.bytes()
    }
}

impl Mode {
    /// The mode while the guest displays nothing: black, with the size of a PC's text mode.
    pub const BLANK: Self = Self {
        generation: 0,
        is_enabled: false,
        width: 720,
        height: 400,
        source: Source::Linear(Linear { stride: 720 * 4, offset: 0, format: PixelFormat::Xrgb8888 }),
    };
}

/// Reads the guest's display. Clones share the same one.
#[derive(Clone)]
pub struct Display {
    pub(super) shared: Arc<Shared>,
}

/// The device state, shared by the guest and readers.
pub(super) struct Shared {
    pub memory: Arc<MmapRegion>,
    pub registers: Mutex<Registers>,
    pub monitor: Mutex<Monitor>,
    vmm_write_count: AtomicU64,
}

impl Shared {
    pub(crate) fn new(memory: Arc<MmapRegion>, space: ConfigSpace) -> Self {
        Self {
            memory,
            registers: Mutex::new(Registers::new(space)),
            monitor: Mutex::default(),
            vmm_write_count: AtomicU64::new(0),
        }
    }

    /// Writes to the framebuffer on the guest's behalf.
    pub(crate) fn write(&self, offset: usize, data: &[u8]) {
        if let Ok(memory) = self.memory.get_slice(offset, data.len()) {
            memory.copy_from(data);
            self.vmm_write_count.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// The planes' bytes at an address. They are the start of the framebuffer.
    pub(crate) fn read_word(&self, address: u16) -> u32 {
        let byte_offset = usize::from(address) * size_of::<u32>();
        self.memory.get_ref::<u32>(byte_offset).map_or(0, |word| word.load())
    }
}

pub(super) struct Registers {
    pub space: ConfigSpace,
    pub vbe: VbeRegisters,
    pub vga: VgaRegisters,
    mode: Mode,
}

impl Registers {
    pub(crate) fn new(space: ConfigSpace) -> Self {
        let (vbe, vga) = (VbeRegisters::default(), VgaRegisters::default());
        let mode = current_mode(&vbe, &vga, 1);
        Self { space, vbe, vga, mode }
    }

    /// Recomputes the mode after a register write. `redrawn` means that pixels changed other than by direct guest
    /// writes.
    pub(crate) fn refresh(&mut self, redrawn: bool) {
        let generation = self.mode.generation;
        if redrawn || current_mode(&self.vbe, &self.vga, generation) != self.mode {
            self.mode = current_mode(&self.vbe, &self.vga, generation + 1);
        }
    }

    /// The palette has changed.
    pub(crate) fn refresh_palette(&mut self) {
        let uses_palette = match self.mode.source {
            Source::Linear(linear) => linear.format == PixelFormat::Indexed8,
            Source::Text(_) => false,
            Source::Bitmap(bitmap) => bitmap.colours.is_none(),
        };
        self.refresh(uses_palette);
    }

    /// Records a change to planes that may be displayed.
    pub(crate) fn redraw(&mut self) {
        self.mode.generation += 1;
    }
}

fn current_mode(modes: &VbeRegisters, vga: &VgaRegisters, generation: u64) -> Mode {
    if let Some(Scanout { width, height, stride, offset, format }) = modes.scanout() {
        let source = Source::Linear(Linear { stride, offset, format });
        return Mode { generation, is_enabled: vga.is_display_enabled(), width, height, source };
    }
    let is_sequencer_running = vga.sequencer(sequencer::RESET) & sequencer::RUNNING == sequencer::RUNNING;
    if !vga.is_display_enabled()
        || !is_sequencer_running
        || vga.sequencer(sequencer::CLOCKING) & sequencer::SCREEN_OFF != 0
    {
        return Mode { generation, ..Mode::BLANK };
    }
    let (source, (width, height)) = if vga.graphics(graphics::MISCELLANEOUS) & graphics::IS_BITMAP == 0 {
        let text = Text::new(vga);
        (Source::Text(text), text.raster.size())
    } else {
        let bitmap = Bitmap::new(vga);
        (Source::Bitmap(bitmap), bitmap.raster.size())
    };
    Mode { generation, is_enabled: true, width, height, source }
}

impl Display {
    pub fn mode(&self) -> Mode {
        locked(&self.shared.registers).mode
    }

    pub(crate) fn monitor_size(&self) -> Option<MonitorSize> {
        locked(&self.shared.monitor).size
    }

    /// Sets the EDID's preferred mode. `None` selects the default.
    pub(crate) fn set_monitor_size(&self, size: Option<MonitorSize>) {
        locked(&self.shared.monitor).size = size;
    }

    /// The framebuffer.
    pub fn memory(&self) -> &Arc<MmapRegion> {
        &self.shared.memory
    }

    /// Counts the framebuffer writes by the VMM, such as clearing it when a mode is enabled. KVM's dirty log misses
    /// them, so code that copies the framebuffer must copy all of it when this number changes.
    pub fn vmm_write_count(&self) -> u64 {
        self.shared.vmm_write_count.load(Ordering::SeqCst)
    }

    /// Reads part of a line as 0x00RRGGBB. Pixels outside the image are black.
    pub fn read(&self, mode: &Mode, x: usize, y: usize, pixels: &mut [u32]) {
        let visible = usize::from(mode.width).saturating_sub(x).min(pixels.len());
        let (visible, off_screen) = pixels.split_at_mut(visible);
        off_screen.fill(0);
        if !mode.is_enabled || y >= usize::from(mode.height) {
            return visible.fill(0);
        }
        match &mode.source {
            Source::Linear(linear) => self.read_linear(linear, x, y, visible),
            Source::Text(text) => text.draw(x, y, visible, |address| self.shared.read_word(address)),
            Source::Bitmap(bitmap) => self.read_bitmap(bitmap, x, y, visible),
        }
    }

    fn read_bitmap(&self, bitmap: &Bitmap, x: usize, y: usize, pixels: &mut [u32]) {
        let mut colour_indexes = [0; CHUNK_PIXELS];
        for (chunk_index, chunk) in pixels.chunks_mut(CHUNK_PIXELS).enumerate() {
            let colour_indexes = &mut colour_indexes[..chunk.len()];
            bitmap.draw(x + chunk_index * CHUNK_PIXELS, y, colour_indexes, |address| self.shared.read_word(address));
            match bitmap.colours {
                Some(colours) => {
                    chunk.iter_mut().zip(colour_indexes).for_each(|(to, n)| *to = colours[usize::from(*n & 0xf)])
                }
                None => self.decode(PixelFormat::Indexed8, colour_indexes, chunk),
            }
        }
    }

    fn read_linear(&self, linear: &Linear, x: usize, y: usize, pixels: &mut [u32]) {
        let (pixel_bytes, mut offset) = (linear.format.bytes(), linear.pixel_offset(x, y));
        let mut bytes = [0; CHUNK_PIXELS * 4];
        for chunk in pixels.chunks_mut(CHUNK_PIXELS) {
            let bytes = &mut bytes[..chunk.len() * pixel_bytes];
            match self.shared.memory.get_slice(offset, bytes.len()) {
                Ok(memory) => _ = memory.copy_to(bytes),
                Err(_) => bytes.fill(0),
            }
            self.decode(linear.format, bytes, chunk);
            offset += bytes.len();
        }
    }

    fn decode(&self, format: PixelFormat, bytes: &[u8], pixels: &mut [u32]) {
        let pairs = pixels.iter_mut().zip(bytes.chunks_exact(format.bytes()));
        match format {
            PixelFormat::Xrgb8888 | PixelFormat::Rgb888 => {
                pairs.for_each(|(pixel, source)| *pixel = u32::from_le_bytes([source[0], source[1], source[2], 0]));
            }
            PixelFormat::Rgb565 => pairs
                .for_each(|(pixel, source)| *pixel = expand_to_rgb888(u16::from_le_bytes([source[0], source[1]]), 6)),
            PixelFormat::Rgb555 => pairs
                .for_each(|(pixel, source)| *pixel = expand_to_rgb888(u16::from_le_bytes([source[0], source[1]]), 5)),
            PixelFormat::Indexed8 => {
                let registers = locked(&self.shared.registers);
                let is_wide = registers.vbe.has_8_bit_dac();
                pairs.for_each(|(pixel, source)| *pixel = registers.vga.colour(source[0], is_wide));
            }
        }
    }
}

/// Expands a pixel with 5 bits for red and blue and `green` bits for green. The upper bits are replicated, so that full
/// intensity is preserved.
fn expand_to_rgb888(pixel: u16, green_bits: u32) -> u32 {
    let pixel = u32::from(pixel);
    let expand_channel = |shift: u32, bits: u32| {
        let value = pixel >> shift & ((1 << bits) - 1);
        value << (8 - bits) | value >> (2 * bits - 8)
    };
    expand_channel(5 + green_bits, 5) << 16 | expand_channel(5, green_bits) << 8 | expand_channel(0, 5)
}
