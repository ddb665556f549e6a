//! Fuzz input as a list of tagged pieces, with a custom mutator and crossover for libFuzzer.

use libfuzzer_sys::fuzzer_mutate;

const DUPLICATE_PIECE: u32 = 4;
const REMOVE_PIECE: u32 = 5;
const SWAP_WITH_FIRST: u32 = 6;
const CHANGE_TAG: u32 = 7;
const INSERT_EXTREME: u32 = 8;

/// An input as pieces: `tag u8 | length u16 LE | bytes`. The last piece may be truncated.
#[derive(Clone, Copy)]
pub struct Pieces<'a>(pub &'a [u8]);

impl<'a> Iterator for Pieces<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let ([tag, low, high], rest) = self.0.split_first_chunk::<3>()?;
        let len = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (piece, rest) = rest.split_at(len);
        self.0 = rest;
        Some((*tag, piece))
    }
}

/// Encodes pieces; the inverse of [`Pieces`].
pub fn joined<'a>(pieces: impl IntoIterator<Item = (u8, &'a [u8])>) -> Vec<u8> {
    let mut input = Vec::new();
    for (tag, piece) in pieces {
        let len = u16::try_from(piece.len()).unwrap_or(u16::MAX);
        input.push(tag);
        input.extend_from_slice(&len.to_le_bytes());
        input.extend_from_slice(piece);
    }
    input
}

/// Integer boundary values. Their encoding replaces one byte with up to nine.
const EXTREMES: [u64; 4] = [u64::MAX, u64::MAX - 1, 1 << 63, u32::MAX as u64];

/// Mutates one piece and leaves the others intact. A plain libFuzzer insertion would shift every later length field.
pub fn mutate(data: &mut [u8], size: usize, max_size: usize, seed: u32) -> usize {
    let mut pieces = owned_pieces(&data[..size]);
    let (choice, index) = (seed % 16, (seed / 16) as usize % pieces.len().max(1));
    if pieces.is_empty() || choice < DUPLICATE_PIECE {
        return fuzzer_mutate(data, size, max_size);
    }
    match choice {
        DUPLICATE_PIECE => pieces.insert(index, pieces[index].clone()),
        REMOVE_PIECE => drop(pieces.remove(index)),
        SWAP_WITH_FIRST => pieces.swap(index, 0),
        CHANGE_TAG => pieces[index].0 = (seed >> 24) as u8,
        INSERT_EXTREME if !pieces[index].1.is_empty() => {
            let piece = &mut pieces[index].1;
            let byte = (seed >> 16) as usize % piece.len();
            let extreme = bincode::encode_to_vec(EXTREMES[seed as usize >> 8 & 3], bincode::config::standard());
            piece.splice(byte..=byte, extreme.expect("an integer always encodes"));
        }
        _ => {
            let piece = &mut pieces[index].1;
            let max_len = piece.len() + max_size.saturating_sub(size).max(1);
            let len = piece.len();
            piece.resize(max_len, 0);
            let len = fuzzer_mutate(piece, len, max_len);
            piece.truncate(len);
        }
    }
    write_pieces(&pieces, &mut data[..max_size])
}

/// Concatenates the first pieces of one input and the last pieces of another.
pub fn cross_over(first: &[u8], second: &[u8], out: &mut [u8], seed: u32) -> usize {
    let (mut pieces, mut second_pieces) = (owned_pieces(first), owned_pieces(second));
    pieces.truncate(1 + (seed >> 16) as usize % pieces.len().max(1));
    let split_index = seed as usize % (second_pieces.len() + 1);
    pieces.extend(second_pieces.split_off(split_index));
    write_pieces(&pieces, out)
}

fn owned_pieces(input: &[u8]) -> Vec<(u8, Vec<u8>)> {
    Pieces(input).map(|(tag, piece)| (tag, piece.to_vec())).collect()
}

/// Writes as much of the pieces as fits, and returns the length.
fn write_pieces(pieces: &[(u8, Vec<u8>)], out: &mut [u8]) -> usize {
    let input = joined(pieces.iter().map(|(tag, piece)| (*tag, piece.as_slice())));
    let len = input.len().min(out.len());
    out[..len].copy_from_slice(&input[..len]);
    len
}

/// Installs the piece-wise mutator and crossover.
#[macro_export]
macro_rules! mutate_pieces {
    () => {
        libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
            $crate::pieces::mutate(data, size, max_size, seed)
        });
        libfuzzer_sys::fuzz_crossover!(|first: &[u8], second: &[u8], out: &mut [u8], seed: u32| {
            $crate::pieces::cross_over(first, second, out, seed)
        });
    };
}
