//! The response to IDENTIFY PACKET DEVICE (ATA8-ACS, 7.13).

use super::super::scsi::cdrom::PRODUCT;
use super::super::scsi::identity::padded_ascii;

const WORD_GENERAL_CONFIGURATION: usize = 0;
const WORD_SERIAL: usize = 10;
const WORD_FIRMWARE: usize = 23;
const WORD_MODEL: usize = 27;
const WORD_CAPABILITIES: usize = 49;
const WORD_FIELD_VALIDITY: usize = 53;
const WORD_MULTIWORD_DMA_MODES: usize = 63;
const WORD_PIO_MODES: usize = 64;
const WORD_MIN_DMA_CYCLE_NS: usize = 65;
const WORD_RECOMMENDED_DMA_CYCLE_NS: usize = 66;
const WORD_MIN_PIO_CYCLE_NS: usize = 67;
const WORD_MIN_IORDY_CYCLE_NS: usize = 68;
const WORD_SATA_CAPABILITIES: usize = 76;
const WORD_MAJOR_VERSION: usize = 80;
const WORD_SUPPORTED_1: usize = 82;
const WORD_SUPPORTED_2: usize = 83;
const WORD_SUPPORTED_3: usize = 84;
const WORD_ENABLED_1: usize = 85;
const WORD_ENABLED_3: usize = 87;
const WORD_ULTRA_DMA_MODES: usize = 88;

pub const IDENTIFY_BYTES: usize = 512;

/// The nonzero 16-bit words, by index.
const IDENTIFY_WORDS: [(usize, u16); 17] = [
    // 12-byte packets, CD-ROM device, removable medium.
    (WORD_GENERAL_CONFIGURATION, 0x85c0),
    // DMA, LBA, flow control.
    (WORD_CAPABILITIES, 0x0b00),
    // Words 64 to 70 and 88 are valid.
    (WORD_FIELD_VALIDITY, 0x0006),
    // Multiword DMA 0 to 2, PIO 3 and 4, and their cycle times in nanoseconds. The mode does not affect the speed.
    (WORD_MULTIWORD_DMA_MODES, 0x0007),
    (WORD_PIO_MODES, 0x0003),
    (WORD_MIN_DMA_CYCLE_NS, 120),
    (WORD_RECOMMENDED_DMA_CYCLE_NS, 120),
    (WORD_MIN_PIO_CYCLE_NS, 120),
    (WORD_MIN_IORDY_CYCLE_NS, 120),
    // Serial ATA, first generation.
    (WORD_SATA_CAPABILITIES, 0x0002),
    // ATA/ATAPI-4 to 7.
    (WORD_MAJOR_VERSION, 0x00f0),
    // PACKET, DEVICE RESET, NOP: supported and enabled.
    (WORD_SUPPORTED_1, 0x4210),
    (WORD_SUPPORTED_2, 0x4000),
    (WORD_SUPPORTED_3, 0x4000),
    (WORD_ENABLED_1, 0x4210),
    (WORD_ENABLED_3, 0x4000),
    // Ultra DMA 0 to 5, of which 5 is in use.
    (WORD_ULTRA_DMA_MODES, 0x203f),
];

pub fn identify(serial: &str) -> [u8; IDENTIFY_BYTES] {
    let mut data = [0; IDENTIFY_BYTES];
    for (word, value) in IDENTIFY_WORDS {
        data[word * 2..][..2].copy_from_slice(&value.to_le_bytes());
    }
    for (word, value, len) in
        [(WORD_SERIAL, serial, 20), (WORD_FIRMWARE, "1.0", 8), (WORD_MODEL, &format!("Quorate {PRODUCT}"), 40)]
    {
        // The first character is in the upper half of its word.
        for (field, pair) in
            data[word * 2..].as_chunks_mut::<2>().0.iter_mut().zip(padded_ascii(value, len).as_chunks::<2>().0)
        {
            field.copy_from_slice(&[pair[1], pair[0]]);
        }
    }
    data
}
