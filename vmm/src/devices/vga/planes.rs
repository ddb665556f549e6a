//! The legacy VGA memory: four planes of 64 KiB, and the logic between them and the CPU.
//!
//! Each address has one byte in each plane. The four are stored as one word, with plane 0 in the lowest byte, because
//! the adapter handles them together: a read loads all four into the latches, and a write combines the CPU's byte with
//! them. Pure.
//!
//! On real hardware, two of the three addressing modes leave gaps in the planes. Here, as in QEMU, they do not, so the
//! words of a 256-color image are its pixels in order. The difference is not otherwise visible.

use super::registers::{VgaRegisters, graphics, sequencer};

/// The number of addresses, each with one word.
pub const WORDS: usize = 1 << 16;

/// The target of an access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlaneAddress {
    pub address: u16,
    /// The plane to read.
    plane: u8,
    /// A byte mask of the planes to write, subject to the map mask.
    planes: u32,
}

/// Sets all bits of the bytes whose planes are in `planes`.
pub fn expand_plane_mask(planes: u8) -> u32 {
    (0..4).filter(|plane| planes >> plane & 1 != 0).fold(0, |word, plane| word | 0xff << (8 * plane))
}

fn repeat_byte(byte: u8) -> u32 {
    u32::from_le_bytes([byte; 4])
}

/// Decodes an access at `offset` in the legacy window. The adapter responds only in part of the window.
pub fn locate(registers: &VgaRegisters, offset: u32) -> Option<PlaneAddress> {
    let (start, bytes) = match registers.graphics(graphics::MISCELLANEOUS) >> 2 & 3 {
        0 => (0, 0x2_0000),
        1 => (0, 0x1_0000),
        2 => (0x1_0000, 0x8000),
        _ => (0x1_8000, 0x8000),
    };
    let window_offset = offset.checked_sub(start).filter(|window_offset| *window_offset < bytes)?;
    let read_plane = registers.graphics(graphics::READ_PLANE) & 3;
    let (address, plane, planes) = if registers.sequencer(sequencer::MEMORY_MODE) & sequencer::CHAIN_FOUR != 0 {
        (window_offset >> 2, window_offset as u8 & 3, 1 << (window_offset & 3))
    } else if registers.graphics(graphics::MODE) & graphics::ODD_EVEN != 0 {
        (window_offset >> 1, read_plane & 2 | window_offset as u8 & 1, 0b0101 << (window_offset & 1))
    } else {
        (window_offset, read_plane, 0b1111)
    };
    Some(PlaneAddress { address: address as u16, plane, planes: expand_plane_mask(planes) })
}

/// Returns the byte that the CPU reads from a word.
pub fn read(registers: &VgaRegisters, location: PlaneAddress, word: u32) -> u8 {
    if registers.graphics(graphics::MODE) & graphics::COMPARE == 0 {
        return word.to_le_bytes()[usize::from(location.plane)];
    }
    // One bit for each pixel that matches the color in the compared planes.
    let colour = expand_plane_mask(registers.graphics(graphics::COMPARED_COLOUR));
    let [a, b, c, d] =
        ((word ^ colour) & expand_plane_mask(registers.graphics(graphics::COMPARED_PLANES))).to_le_bytes();
    !(a | b | c | d)
}

/// Returns a word's new value after a CPU write.
pub fn write(registers: &VgaRegisters, location: PlaneAddress, value: u8, latches: u32, word: u32) -> u32 {
    let rotation = registers.graphics(graphics::ROTATION);
    let rotated = repeat_byte(value.rotate_right(u32::from(rotation & 7)));
    let colour = expand_plane_mask(registers.graphics(graphics::SET_RESET));
    let bit_mask = repeat_byte(registers.graphics(graphics::BIT_MASK));
    let (data, bit_mask) = match registers.graphics(graphics::MODE) & 3 {
        0 => {
            let set_reset_mask = expand_plane_mask(registers.graphics(graphics::ENABLE_SET_RESET));
            (rotated & !set_reset_mask | colour & set_reset_mask, bit_mask)
        }
        // Copies the latches.
        1 => (latches, 0),
        2 => (expand_plane_mask(value), bit_mask),
        _ => (colour, bit_mask & rotated),
    };
    let combined = match rotation >> 3 & 3 {
        0 => data,
        1 => data & latches,
        2 => data | latches,
        _ => data ^ latches,
    };
    let planes = location.planes & expand_plane_mask(registers.sequencer(sequencer::MAP_MASK));
    word & !planes | (combined & bit_mask | latches & !bit_mask) & planes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::registers::tests::with;
    use super::*;

    /// Text: characters in plane 0, attributes in plane 1.
    fn text() -> VgaRegisters {
        with(&[(4, 0x02), (2, 0x03)], &[(5, 0x10), (6, 0x0e), (8, 0xff)])
    }

    /// Sixteen colours.
    fn planar(graphics: &[(u8, u8)]) -> VgaRegisters {
        with(&[(4, 0x06), (2, 0x0f)], &[&[(6, 0x05), (8, 0xff)], graphics].concat())
    }

    fn written(registers: &VgaRegisters, offset: u32, value: u8, latches: u32, word: u32) -> u32 {
        write(registers, locate(registers, offset).unwrap(), value, latches, word)
    }

    #[test]
    fn a_character_and_its_attribute_share_an_address() {
        let registers = text();
        assert_eq!(locate(&registers, 0x1_8000 - 1), None);
        let [character, attribute] = [0x1_8000 + 6, 0x1_8000 + 7].map(|offset| locate(&registers, offset).unwrap());
        assert_eq!((character.address, attribute.address), (3, 3));
        let word = write(&registers, character, b'Q', 0, 0x4433_2211);
        let word = write(&registers, attribute, 0x07, 0, word);
        assert_eq!(word, 0x4433_0751);
        assert_eq!([read(&registers, character, word), read(&registers, attribute, word)], [b'Q', 0x07]);
    }

    #[test]
    fn pixels_of_256_colours_follow_each_other() {
        let registers = with(&[(4, 0x0e), (2, 0x0f)], &[(5, 0x40), (6, 0x05), (8, 0xff)]);
        let word = (0..4).fold(0, |word, pixel| written(&registers, 400 + pixel, 10 + pixel as u8, 0, word));
        assert_eq!(word.to_le_bytes(), [10, 11, 12, 13]);
        assert_eq!(locate(&registers, 403).unwrap().address, 100);
        assert_eq!(locate(&registers, 0x1_0000), None, "the window has 64 KiB");
    }

    #[test]
    fn each_write_mode_has_its_effect() {
        let latches = 0x0f0f_0f0f;
        assert_eq!(written(&planar(&[]), 0, 0x81, latches, 0), 0x8181_8181);
        assert_eq!(written(&planar(&[(3, 0x01)]), 0, 0x81, latches, 0), 0xc0c0_c0c0, "rotated by one");
        assert_eq!(written(&planar(&[(3, 0x18)]), 0, 0xff, latches, 0), 0xf0f0_f0f0, "exclusive or");
        assert_eq!(written(&planar(&[(0, 0x5), (1, 0xf), (8, 0xf0)]), 0, 0, latches, 0), 0x0fff_0fff);
        assert_eq!(written(&planar(&[(5, 1)]), 0, 0x81, latches, 0), latches);
        assert_eq!(written(&planar(&[(5, 2), (8, 0x80)]), 0, 0x3, 0, 0), 0x0000_8080);
        assert_eq!(written(&planar(&[(5, 3), (0, 0x8), (8, 0x3c)]), 0, 0xf0, 0, 0), 0x3000_0000);
    }

    #[test]
    fn a_colour_is_found_among_the_planes_that_count() {
        // Pixels from the left: 5, 4, 1, 0 and then black.
        let word = u32::from_le_bytes([0xa0, 0, 0xc0, 0]);
        let found = |graphics: &[(u8, u8)]| {
            let registers = planar(graphics);
            read(&registers, locate(&registers, 0).unwrap(), word)
        };
        assert_eq!(found(&[(5, 8), (2, 5), (7, 0xf)]), 0x80);
        assert_eq!(found(&[(5, 8), (2, 5), (7, 0x4)]), 0xc0);
        assert_eq!(found(&[(4, 2)]), 0xc0);
    }

    proptest! {
        /// The word operations match the hardware documentation, which describes them per plane and bit.
        #[test]
        fn words_are_four_planes_of_bits(
            registers in prop::collection::vec(any::<u8>(), 9), map_mask: u8, value: u8, latches: u32, word: u32,
        ) {
            let numbered: Vec<(u8, u8)> = (0..).zip(registers.iter().copied()).collect();
            let graphics = [&numbered[..], &[(5, registers[5] & 3), (6, 0x05)]].concat();
            let found = written(&with(&[(4, 0x06), (2, map_mask)], &graphics), 7, value, latches, word);
            let bit = |byte: u8, at: u32| byte >> (at % 8) & 1 != 0;
            for at in 0..32 {
                let (plane, latch) = (at / 8, latches >> at & 1 != 0);
                let rotated = bit(value.rotate_right(u32::from(registers[3] & 7)), at);
                let (data, is_free) = match registers[5] & 3 {
                    0 if bit(registers[1], plane) => (bit(registers[0], plane), bit(registers[8], at)),
                    0 => (rotated, bit(registers[8], at)),
                    1 => (latch, false),
                    2 => (bit(value, plane), bit(registers[8], at)),
                    _ => (bit(registers[0], plane), bit(registers[8], at) && rotated),
                };
                let combined = [data, data & latch, data | latch, data ^ latch][usize::from(registers[3] >> 3 & 3)];
                let new = if is_free { combined } else { latch };
                let expected = if bit(map_mask, plane) { new } else { word >> at & 1 != 0 };
                prop_assert_eq!(found >> at & 1 != 0, expected, "bit {}", at);
            }
        }
    }
}
