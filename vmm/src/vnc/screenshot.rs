//! Encodes a screenshot as PNG (W3C recommendation, third edition), with 8 bits per channel.

use std::io::Write;

use flate2::write::ZlibEncoder;
use flate2::{Compression, Crc};

use super::scene::Scene;
use super::tiles::Area;

const SIGNATURE: [u8; 8] = *b"\x89PNG\r\n\x1a\n";
const BITS: u8 = 8;
const TRUE_COLOR: u8 = 2;
/// The filter type that precedes each line: none.
const UNFILTERED: u8 = 0;

pub fn png(scene: &Scene) -> Vec<u8> {
    let (width, height) = scene.size();
    let mut header = [width, height].map(u32::from).map(u32::to_be_bytes).concat();
    // The zeros select the only compression and filter methods, and no interlacing.
    header.extend([BITS, TRUE_COLOR, 0, 0, 0]);
    let mut file = SIGNATURE.to_vec();
    chunk(&mut file, b"IHDR", &header);
    chunk(&mut file, b"IDAT", &compressed(scene, usize::from(width), usize::from(height)));
    chunk(&mut file, b"IEND", &[]);
    file
}

fn compressed(scene: &Scene, width: usize, height: usize) -> Vec<u8> {
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::default());
    let (mut pixels, mut line) = (Vec::new(), Vec::new());
    for y in 0..height {
        scene.read(Area { x: 0, y, width, height: 1 }, &mut pixels);
        line.clear();
        line.push(UNFILTERED);
        for pixel in &pixels {
            let [_, red, green, blue] = pixel.to_be_bytes();
            line.extend([red, green, blue]);
        }
        // Writing to a vector cannot fail.
        let _ = zlib.write_all(&line);
    }
    zlib.finish().unwrap_or_default()
}

fn chunk(file: &mut Vec<u8>, kind: &[u8; 4], data: &[u8]) {
    file.extend((data.len() as u32).to_be_bytes());
    let mut crc = Crc::new();
    for part in [kind, data] {
        crc.update(part);
        file.extend(part);
    }
    file.extend(crc.sum().to_be_bytes());
}
