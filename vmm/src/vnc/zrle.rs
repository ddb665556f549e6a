//! The ZRLE encoder (RFC 6143, section 7.7.6). Each tile uses its shortest subencoding and then passes through a zlib
//! stream that lasts for the whole connection.

use flate2::{Compress, Compression, FlushCompress, Status};

use super::ConnectionOrigin;
use super::pixels::PixelWriter;

const FIBONACCI_HASH_MULTIPLIER: u32 = 0x9e37_79b1;
const HASH_SHIFT: u32 = 23;

const RUN_FLAG: u8 = 0x80;

/// The maximum size of a ZRLE palette.
const MAX_COLORS: usize = 127;
/// Hash table size: a power of two, large enough that most slots are free.
const HASH_SLOTS: usize = 512;
/// Output space reserved for each compressor call.
const SPARE_BYTES: usize = 4096;

mod form {
    pub(crate) const RAW: u8 = 0;
    pub(crate) const SOLID: u8 = 1;
    pub(crate) const RUNS: u8 = 128;
}

/// The colors of a tile.
struct Palette {
    colors: Vec<u32>,
    /// Hash table of palette indices plus one; 0 is a free slot.
    slots: [u8; HASH_SLOTS],
}

impl Palette {
    fn new() -> Self {
        Self { colors: Vec::with_capacity(MAX_COLORS + 1), slots: [0; HASH_SLOTS] }
    }

    fn clear(&mut self) {
        self.colors.clear();
        self.slots.fill(0);
    }

    /// The hash slot that holds the color, or would hold it.
    fn find_slot(&self, color: u32) -> usize {
        let mut slot = (color.wrapping_mul(FIBONACCI_HASH_MULTIPLIER) >> HASH_SHIFT) as usize;
        while self.slots[slot] != 0 && self.colors[usize::from(self.slots[slot]) - 1] != color {
            slot = (slot + 1) % HASH_SLOTS;
        }
        slot
    }

    /// Adds a color. One color beyond the maximum is kept to signal overflow.
    fn add(&mut self, color: u32) {
        let slot = self.find_slot(color);
        if self.slots[slot] == 0 && self.colors.len() <= MAX_COLORS {
            self.colors.push(color);
            self.slots[slot] = self.colors.len() as u8;
        }
    }

    fn index_of(&self, color: u32) -> u8 {
        self.slots[self.find_slot(color)].saturating_sub(1)
    }
}

fn runs(pixels: &[u32]) -> impl Iterator<Item = (u32, usize)> {
    pixels.chunk_by(|a, b| a == b).map(|run| (run[0], run.len()))
}

/// A run's length is one less than the sum of its bytes, of which only the last is not 255.
fn run_bytes(len: usize) -> usize {
    (len - 1) / 255 + 1
}

fn write_run(len: usize, out: &mut Vec<u8>) {
    out.extend(std::iter::repeat_n(255, (len - 1) / 255));
    out.push(((len - 1) % 255) as u8);
}

/// Bits per pixel for a packed palette of this size.
fn packed_bits(colors: usize) -> Option<usize> {
    match colors {
        2 => Some(1),
        3..=4 => Some(2),
        5..=16 => Some(4),
        _ => None,
    }
}

pub struct Zrle {
    zlib: Compress,
    palette: Palette,
    /// A tile before compression.
    tile: Vec<u8>,
}

impl Zrle {
    /// Starts a zlib stream, or continues another VMM's by omitting the header. The new data has no back references to
    /// the old.
    pub fn new(origin: ConnectionOrigin) -> Self {
        // Use the fastest level: the pixels are mostly run-length encoded already, and the vCPUs compete for the CPU.
        let zlib = Compress::new(Compression::fast(), origin == ConnectionOrigin::New);
        Self { zlib, palette: Palette::new(), tile: Vec::new() }
    }

    /// Appends one tile, `width` pixels wide, as a whole rectangle: its length, then its compressed bytes.
    pub fn encode(&mut self, pixels: &[u32], width: usize, writer: &PixelWriter, out: &mut Vec<u8>) {
        self.tile.clear();
        write_tile(pixels, width, writer, &mut self.palette, &mut self.tile);
        let start = out.len();
        out.extend([0; 4]);
        let mut remaining = &self.tile[..];
        loop {
            out.reserve(SPARE_BYTES);
            let consumed_before = self.zlib.total_in();
            let status = self.zlib.compress_vec(remaining, out, FlushCompress::Sync);
            remaining = &remaining[(self.zlib.total_in() - consumed_before) as usize..];
            // Spare output capacity means that the flush is complete.
            if (remaining.is_empty() && out.len() < out.capacity()) || !matches!(status, Ok(Status::Ok)) {
                break;
            }
        }
        let len = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&len.to_be_bytes());
    }

    /// Memory use, excluding the compressor's.
    #[cfg(test)]
    pub fn buffer_bytes(&self) -> usize {
        self.tile.capacity() + size_of::<Palette>() + 4 * self.palette.colors.capacity()
    }
}

fn write_tile(pixels: &[u32], width: usize, writer: &PixelWriter, palette: &mut Palette, out: &mut Vec<u8>) {
    palette.clear();
    let pixel_bytes = writer.compact_bytes();
    let (mut rle_bytes, mut palette_rle_bytes) = (0, 0);
    for (color, len) in runs(pixels) {
        palette.add(color);
        rle_bytes += pixel_bytes + run_bytes(len);
        palette_rle_bytes += 1 + if len > 1 { run_bytes(len) } else { 0 };
    }
    let color_count = palette.colors.len();
    if color_count == 1 {
        out.push(form::SOLID);
        return writer.write_compact(&pixels[..1], out);
    }
    let palette_bytes = color_count * pixel_bytes;
    let raw_bytes = pixels.len() * pixel_bytes;
    let packed_bytes = packed_bits(color_count)
        .map_or(usize::MAX, |bits| palette_bytes + pixels.len() / width * (width * bits).div_ceil(8));
    let palette_rle_bytes = if color_count > MAX_COLORS { usize::MAX } else { palette_bytes + palette_rle_bytes };
    let shortest = raw_bytes.min(packed_bytes).min(rle_bytes).min(palette_rle_bytes);
    if shortest == raw_bytes {
        out.push(form::RAW);
        writer.write_compact(pixels, out);
    } else if shortest == packed_bytes {
        out.push(color_count as u8);
        writer.write_compact(&palette.colors, out);
        write_packed(pixels, width, palette, out);
    } else if shortest == palette_rle_bytes {
        out.push(form::RUNS + color_count as u8);
        writer.write_compact(&palette.colors, out);
        for (color, len) in runs(pixels) {
            let palette_index = palette.index_of(color);
            if len == 1 {
                out.push(palette_index);
            } else {
                out.push(palette_index | RUN_FLAG);
                write_run(len, out);
            }
        }
    } else {
        out.push(form::RUNS);
        for (color, len) in runs(pixels) {
            writer.write_compact(&[color], out);
            write_run(len, out);
        }
    }
}

/// Packs palette indices most significant bits first, with each line padded to a whole byte.
fn write_packed(pixels: &[u32], width: usize, palette: &Palette, out: &mut Vec<u8>) {
    let bits = packed_bits(palette.colors.len()).unwrap_or(8);
    for line in pixels.chunks(width) {
        for group in line.chunks(8 / bits) {
            let byte = group.iter().fold(0, |byte, color| byte << bits | u32::from(palette.index_of(*color)));
            out.push((byte << (8 - bits * group.len())) as u8);
        }
    }
}
