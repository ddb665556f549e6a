//! A ZRLE decoder written from RFC 6143 for the test viewer, and round-trip tests of the encoder.

use proptest::prelude::*;

use super::ConnectionOrigin;
use super::pixels::{PixelLayout, PixelWriter};
use super::testing::{Layout, RGB};
use super::zrle::Zrle;

/// A cursor over encoded pixels.
pub(crate) struct Bytes<'a> {
    pub bytes: &'a [u8],
    pub layout: Layout,
}

impl Bytes<'_> {
    fn byte(&mut self) -> usize {
        let (first, remaining) = self.bytes.split_first().expect("too few bytes");
        self.bytes = remaining;
        usize::from(*first)
    }

    /// Reads a pixel of `len` bytes, of which the `below` low bytes were omitted.
    fn value(&mut self, len: usize, below: usize) -> u32 {
        let (pixel, remaining) = self.bytes.split_at(len);
        self.bytes = remaining;
        let add = |value, byte: &u8| value << 8 | u32::from(*byte);
        let value = if self.layout.1 { pixel.iter().fold(0, add) } else { pixel.iter().rev().fold(0, add) };
        value << (8 * below)
    }

    pub(crate) fn pixel(&mut self) -> u32 {
        self.value(usize::from(self.layout.0 / 8), 0)
    }

    fn compact(&mut self) -> u32 {
        let used = self.layout.2.iter().fold(0, |used, (max, shift)| used | u32::from(*max) << shift);
        match self.layout.0 {
            32 if used < 1 << 24 => self.value(3, 0),
            32 if used & 0xff == 0 => self.value(3, 1),
            _ => self.pixel(),
        }
    }

    fn run(&mut self) -> usize {
        let mut len = 1;
        loop {
            let byte = self.byte();
            len += byte;
            if byte != 255 {
                return len;
            }
        }
    }

    /// Decodes one tile.
    pub(crate) fn zrle(&mut self, width: usize, height: usize) -> Vec<u32> {
        let count = width * height;
        let form = self.byte();
        let colors = match form {
            0 | 128 => 0,
            1..=16 => form,
            130..=255 => form - 128,
            _ => panic!("form {form} is not used"),
        };
        let palette: Vec<u32> = (0..colors).map(|_| self.compact()).collect();
        let mut pixels = Vec::new();
        match form {
            0 => pixels.extend((0..count).map(|_| self.compact())),
            1 => pixels.resize(count, palette[0]),
            2..=16 => {
                let bits = [1, 2, 4][usize::from(colors > 2) + usize::from(colors > 4)];
                for _ in 0..height {
                    let line: Vec<usize> = (0..(width * bits).div_ceil(8)).map(|_| self.byte()).collect();
                    let number = |x: usize| line[x * bits / 8] >> (8 - bits - x * bits % 8) & ((1 << bits) - 1);
                    pixels.extend((0..width).map(|x| palette[number(x)]));
                }
            }
            _ => {
                while pixels.len() < count {
                    let (color, is_run) = if form == 128 {
                        (self.compact(), true)
                    } else {
                        let number = self.byte();
                        (palette[number & 0x7f], number & 0x80 != 0)
                    };
                    let len = if is_run { self.run() } else { 1 };
                    pixels.extend(std::iter::repeat_n(color, len));
                }
            }
        }
        assert_eq!(pixels.len(), count);
        pixels
    }
}

/// Generates tiles with varying color counts and run lengths, so that each subencoding is sometimes the shortest.
fn tiles() -> impl Strategy<Value = (usize, Vec<u32>)> {
    let run = prop_oneof![Just(1usize), 1usize..4, 1usize..2000];
    (1usize..=64, 1usize..=64, 1u32..300, prop::collection::vec((any::<u32>(), run), 1..500)).prop_map(
        |(width, height, colors, runs)| {
            let color = |n: u32| (n % colors).wrapping_mul(0x01_23_45) & 0xff_ffff;
            let pixels = runs.iter().cycle().flat_map(|(n, len)| std::iter::repeat_n(color(*n), *len));
            (width, pixels.take(width * height).collect())
        },
    )
}

proptest! {
    /// Several tiles in one stream each round-trip, and none is longer than its raw pixels.
    #[test]
    fn every_tile_round_trips(tiles in prop::collection::vec(tiles(), 1..4)) {
        let (mut zrle, writer) = (Zrle::new(ConnectionOrigin::New), PixelWriter::new(PixelLayout::default()));
        let mut zlib = flate2::Decompress::new(true);
        for (width, pixels) in tiles {
            let (mut sent, mut bytes) = (vec![7], Vec::with_capacity(64 << 10));
            zrle.encode(&pixels, width, &writer, &mut sent);
            let len = u32::from_be_bytes([sent[1], sent[2], sent[3], sent[4]]) as usize;
            prop_assert_eq!(len, sent.len() - 5);
            zlib.decompress_vec(&sent[5..], &mut bytes, flate2::FlushDecompress::Sync).unwrap();
            prop_assert!(bytes.len() <= 1 + 3 * pixels.len());
            let mut tile = Bytes { bytes: &bytes, layout: RGB };
            prop_assert_eq!(tile.zrle(width, pixels.len() / width), pixels);
            prop_assert!(tile.bytes.is_empty());
        }
    }
}

#[test]
fn each_form_is_used_where_it_is_the_shortest() {
    let form = |pixels: &[u32]| {
        let (mut zrle, mut sent) = (Zrle::new(ConnectionOrigin::New), Vec::new());
        zrle.encode(pixels, 64, &PixelWriter::new(PixelLayout::default()), &mut sent);
        let mut bytes = Vec::with_capacity(64 << 10);
        flate2::Decompress::new(true).decompress_vec(&sent[4..], &mut bytes, flate2::FlushDecompress::Sync).unwrap();
        bytes[0]
    };
    let tile = |color: fn(u32) -> u32| (0..4096).map(color).collect::<Vec<u32>>();
    assert_eq!(form(&tile(|_| 5)), 1, "solid");
    assert_eq!(form(&tile(|n| n % 2)), 2, "a packed palette");
    assert_eq!(form(&tile(|n| n * 77)), 0, "raw");
    assert_eq!(form(&tile(|n| n / 20)), 128, "runs");
    assert_eq!(form(&tile(|n| n / 64 % 20)), 148, "runs of a palette");
}
