//! Encodes a screenshot as PNG, with 8 bits per channel.

use std::io::Write;

use png::{BitDepth, ColorType, Encoder, EncodingError, Filter};

use super::scene::DisplaySnapshot;
use super::tiles::Area;

/// Empty if the scene has no pixels, which PNG cannot represent.
pub fn png(snapshot: &DisplaySnapshot) -> Vec<u8> {
    encode(snapshot).unwrap_or_default()
}

/// Encodes line by line, so that a screenshot needs no copy of the framebuffer.
fn encode(snapshot: &DisplaySnapshot) -> Result<Vec<u8>, EncodingError> {
    let (width, height) = snapshot.size();
    let mut file = Vec::new();
    let mut encoder = Encoder::new(&mut file, width.into(), height.into());
    encoder.set_color(ColorType::Rgb);
    encoder.set_depth(BitDepth::Eight);
    // Text and flat colors compress well without a filter.
    encoder.set_filter(Filter::NoFilter);
    let mut writer = encoder.write_header()?;
    let mut stream = writer.stream_writer()?;
    let (mut pixels, mut line) = (Vec::new(), Vec::new());
    for y in 0..usize::from(height) {
        snapshot.read(Area { x: 0, y, width: width.into(), height: 1 }, &mut pixels);
        line.clear();
        for pixel in &pixels {
            let [_, red, green, blue] = pixel.to_be_bytes();
            line.extend([red, green, blue]);
        }
        stream.write_all(&line)?;
    }
    stream.finish()?;
    writer.finish()?;
    Ok(file)
}
