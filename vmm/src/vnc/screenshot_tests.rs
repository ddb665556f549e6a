//! Tests that decode screenshots according to the PNG specification.

use std::io::Read;

use flate2::read::ZlibDecoder;

use super::testing::Guest;

/// Reads one chunk and verifies its CRC bit by bit.
fn chunk<'a>(file: &mut &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let len = u32::from_be_bytes(file[..4].try_into().unwrap()) as usize;
    let (chunk, remaining) = file.split_at(12 + len);
    *file = remaining;
    let crc = chunk[4..8 + len]
        .iter()
        .fold(!0u32, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| crc >> 1 ^ (0xedb8_8320 * (crc & 1))));
    assert_eq!(chunk[8 + len..], (!crc).to_be_bytes());
    (&chunk[4..8], &chunk[8..8 + len])
}

#[test]
fn screenshot_matches_the_display() {
    let guest = Guest::new(300, 20);
    guest.draw(7, 3, &[0x12_3456, 0xff_0000, 0x00_00ff]);
    let file = guest.screen.screenshot();
    let mut remaining = file.strip_prefix(b"\x89PNG\r\n\x1a\n").unwrap();
    assert_eq!(chunk(&mut remaining), (&b"IHDR"[..], &[0, 0, 1, 44, 0, 0, 0, 20, 8, 2, 0, 0, 0][..]));
    let (kind, data) = chunk(&mut remaining);
    assert_eq!(kind, b"IDAT");
    let mut lines = Vec::new();
    ZlibDecoder::new(data).read_to_end(&mut lines).unwrap();
    assert_eq!(chunk(&mut remaining), (&b"IEND"[..], &[][..]));
    assert!(remaining.is_empty());
    let pixels = lines.chunks(901).flat_map(|line| {
        assert_eq!(line[0], 0);
        line[1..].chunks(3).map(|rgb| u32::from_be_bytes([0, rgb[0], rgb[1], rgb[2]]))
    });
    assert!(pixels.eq(guest.pixels()));
}

#[test]
fn screenshot_without_a_machine_is_blank() {
    let guest = Guest::new(64, 64);
    guest.screen.set_display(None);
    assert_eq!(guest.screen.screenshot()[16..24], [0, 0, 2, 208, 0, 0, 1, 144]);
}
