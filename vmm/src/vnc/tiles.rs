//! Tracks which 64x64 pixel tiles a viewer still needs.
//!
//! Dirty tracking works on 4 KiB pages, each covering most of a line across the display. A tile that overlaps a dirty
//! page is therefore only a candidate, and is sent only if its checksum differs from what the viewer has.

use xxhash_rust::xxh64::xxh64;
use zerocopy::IntoBytes;

use super::protocol::Region;
use crate::devices::vga::planes::WORDS;
use crate::devices::vga::{FRAMEBUFFER_BYTES, Linear, Mode, Source};

/// Pixels on each side.
pub const TILE_SIDE: usize = 64;
pub const PAGE_BYTES: usize = 4096;
const FRAMEBUFFER_PAGES: usize = FRAMEBUFFER_BYTES / PAGE_BYTES;
/// The pages that hold the planes of text and legacy VGA modes.
const PLANE_PAGES: usize = WORDS * size_of::<u32>() / PAGE_BYTES;

/// One bit per framebuffer page, least significant first, as KVM_GET_DIRTY_LOG returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageBitmap(pub [u64; FRAMEBUFFER_PAGES / 64]);

impl PageBitmap {
    pub const NONE: Self = Self([0; FRAMEBUFFER_PAGES / 64]);
    pub const ALL: Self = Self([u64::MAX; FRAMEBUFFER_PAGES / 64]);

    pub fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(to, from)| *to |= from);
    }

    pub fn insert(&mut self, page: usize) {
        self.0[page / 64] |= 1 << (page % 64);
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        let words = self.0.iter().enumerate().filter(|(_, word)| **word != 0);
        words.flat_map(|(n, word)| (0..64).filter(move |bit| word >> bit & 1 != 0).map(move |bit| n * 64 + bit))
    }
}

/// A tile's rectangle in pixels. Tiles at the right and bottom edges may be smaller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Area {
    pub x: usize,
    pub y: usize,
    pub width: usize,
    pub height: usize,
}

#[derive(Debug, Clone, Copy)]
struct Tile {
    /// Checksum of the pixels that the viewer has, or 0 if it has none.
    checksum: u64,
    is_stale: bool,
}

/// The tiles of a viewer's screen.
pub struct Tiles {
    width: usize,
    height: usize,
    columns: usize,
    tiles: Vec<Tile>,
}

fn checksum(pixels: &[u32]) -> u64 {
    xxh64(pixels.as_bytes(), 0) | 1
}

impl Tiles {
    /// Creates tiles that the viewer has not received yet.
    pub fn new(width: u16, height: u16) -> Self {
        let (width, height) = (usize::from(width), usize::from(height));
        let (columns, rows) = (width.div_ceil(TILE_SIDE), height.div_ceil(TILE_SIDE));
        Self { width, height, columns, tiles: vec![Tile { checksum: 0, is_stale: true }; columns * rows] }
    }

    pub fn area(&self, tile: u16) -> Area {
        let (row, column) = (usize::from(tile) / self.columns, usize::from(tile) % self.columns);
        let (x, y) = (column * TILE_SIDE, row * TILE_SIDE);
        Area { x, y, width: TILE_SIDE.min(self.width - x), height: TILE_SIDE.min(self.height - y) }
    }

    /// Marks all tiles as stale.
    pub fn mark_all_stale(&mut self) {
        self.tiles.iter_mut().for_each(|tile| tile.is_stale = true);
    }

    /// Marks the tiles that overlap the dirty `pages` as stale.
    pub fn mark_pages_stale(&mut self, mode: &Mode, pages: &PageBitmap) {
        let Source::Linear(Linear { stride, offset, format }) = mode.source else {
            // Legacy modes are small and rarely written through the framebuffer, so mark everything.
            if pages.iter().any(|page| page < PLANE_PAGES) {
                self.mark_all_stale();
            }
            return;
        };
        let (stride, pixel_bytes, first_byte) = (stride as usize, format.bytes(), offset as usize);
        for page in pages.iter() {
            let end = (page + 1) * PAGE_BYTES;
            let Some(last) = end.checked_sub(first_byte + 1) else {
                continue;
            };
            let first = (page * PAGE_BYTES).saturating_sub(first_byte);
            // A page may span several lines, and a pixel may span two pages.
            for line in first / stride..=last / stride {
                let first_x = if line == first / stride { first % stride / pixel_bytes } else { 0 };
                let last_x = if line == last / stride { last % stride / pixel_bytes } else { self.width };
                self.mark_line_stale(line, first_x, last_x);
            }
        }
    }

    fn mark_line_stale(&mut self, line: usize, first_x: usize, last_x: usize) {
        if line >= self.height || first_x >= self.width {
            return;
        }
        let row_start = line / TILE_SIDE * self.columns;
        let last_x = last_x.min(self.width - 1);
        self.tiles[row_start + first_x / TILE_SIDE..=row_start + last_x / TILE_SIDE]
            .iter_mut()
            .for_each(|tile| tile.is_stale = true);
    }

    fn in_region(&self, region: Region) -> impl Iterator<Item = u16> + use<> {
        let tile_range = |from: u16, len: u16, size: usize| {
            let end = (usize::from(from) + usize::from(len)).min(size);
            usize::from(from) / TILE_SIDE..end.div_ceil(TILE_SIDE)
        };
        let (columns, rows) = (self.columns, tile_range(region.y, region.height, self.height));
        let column_range = tile_range(region.x, region.width, self.width);
        rows.flat_map(move |row| column_range.clone().map(move |column| (row * columns + column) as u16))
    }

    /// Marks a region as missing from the viewer.
    pub fn invalidate(&mut self, region: Region) {
        for tile in self.in_region(region) {
            self.tiles[usize::from(tile)] = Tile { checksum: 0, is_stale: true };
        }
    }

    /// The stale tiles in a region.
    pub fn stale(&self, region: Region) -> Vec<u16> {
        self.in_region(region).filter(|tile| self.tiles[usize::from(*tile)].is_stale).collect()
    }

    /// Whether `pixels` differ from the viewer's. If not, the tile is no longer stale.
    pub fn update_stale(&mut self, tile: u16, pixels: &[u32]) -> bool {
        let tile = &mut self.tiles[usize::from(tile)];
        tile.is_stale = tile.checksum != checksum(pixels);
        tile.is_stale
    }

    /// Records that these pixels were sent.
    pub fn mark_sent(&mut self, tile: u16, pixels: &[u32]) {
        self.tiles[usize::from(tile)] = Tile { checksum: checksum(pixels), is_stale: false };
    }

    #[cfg(test)]
    pub fn buffer_bytes(&self) -> usize {
        self.tiles.capacity() * size_of::<Tile>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::devices::vga::PixelFormat;

    const ALL: Region = Region { x: 0, y: 0, width: u16::MAX, height: u16::MAX };

    fn mode(width: u16, height: u16, stride: u32, offset: u32, format: PixelFormat) -> Mode {
        Mode {
            generation: 1,
            is_enabled: true,
            width,
            height,
            source: Source::Linear(Linear { stride, offset, format }),
        }
    }

    fn seen(mode: &Mode) -> Tiles {
        let mut tiles = Tiles::new(mode.width, mode.height);
        for tile in tiles.stale(ALL) {
            tiles.mark_sent(tile, &[1]);
        }
        assert!(tiles.stale(ALL).is_empty());
        tiles
    }

    #[test]
    fn a_page_touches_the_tiles_that_it_shows_and_no_others() {
        let mode = mode(1280, 800, 5120, 0, PixelFormat::Xrgb8888);
        let mut pages = PageBitmap::NONE;
        pages.insert(0);
        let mut tiles = seen(&mode);
        tiles.mark_pages_stale(&mode, &pages);
        assert_eq!(tiles.stale(ALL), (0..16).collect::<Vec<u16>>(), "1024 of 1280 pixels");
        assert_eq!(tiles.stale(Region { x: 64, y: 0, width: 65, height: 1 }), [1, 2]);
        assert!(tiles.update_stale(1, &[2]) && !tiles.update_stale(2, &[1]));
        assert!(!tiles.stale(ALL).contains(&2));
        assert_eq!(tiles.area(12 * 20 + 19), Area { x: 1216, y: 768, width: 64, height: 32 });
    }

    #[test]
    fn regions_outside_the_screen_have_no_tiles() {
        let tiles = Tiles::new(100, 100);
        for region in [Region { x: 500, y: 0, width: 9, height: 9 }, Region { x: 0, y: 0, width: 0, height: 0 }] {
            assert!(tiles.stale(region).is_empty());
        }
        assert_eq!(tiles.stale(ALL), [0, 1, 2, 3]);
    }

    proptest! {
        /// Every written pixel is in a stale tile, for any display offset and stride.
        #[test]
        fn no_pixel_is_missed(
            (width, height, more) in (1u16..3000, 1u16..700, 0u32..100),
            (x, y) in (any::<prop::sample::Index>(), any::<prop::sample::Index>()),
            offset in 0u32..1_000_000,
            bits in prop::sample::select(vec![8u16, 16, 24, 32]),
        ) {
            let format = PixelFormat::from_depth(bits).unwrap();
            let stride = (u32::from(width) + more) * format.bytes() as u32;
            let mode = mode(width, height, stride, offset, format);
            let (x, y) = (x.index(usize::from(width)), y.index(usize::from(height)));
            let byte = offset as usize + y * stride as usize + x * format.bytes();
            for byte in [byte, byte + format.bytes() - 1] {
                let mut tiles = seen(&mode);
                let mut pages = PageBitmap::NONE;
                pages.insert(byte / PAGE_BYTES);
                tiles.mark_pages_stale(&mode, &pages);
                let region = Region { x: x as u16, y: y as u16, width: 1, height: 1 };
                prop_assert_eq!(tiles.stale(region).len(), 1);
            }
        }
    }
}
