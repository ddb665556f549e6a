//! The saved form of a framebuffer or SMRAM: its non-zero pieces, each compressed separately. Most compression happens
//! while the guest runs; during the pause only pieces that changed since are compressed again.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::xxh64;

pub(crate) const COMPRESSION_CHUNK_BYTES: usize = 64 << 10;

/// Compressed pieces, by index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedChunks(BTreeMap<usize, String>);

impl SavedChunks {
    /// Decompresses each piece. Yields `None` for one that is corrupt or whose index is not below `pieces`.
    pub(crate) fn decompressed_chunks(&self, pieces: usize) -> impl Iterator<Item = Option<(usize, Vec<u8>)>> {
        self.0.iter().map(move |(index, text)| {
            let compressed = BASE64.decode(text).ok().filter(|_| *index < pieces)?;
            let mut piece = Vec::new();
            ZlibDecoder::new(&compressed[..]).take(COMPRESSION_CHUNK_BYTES as u64 + 1).read_to_end(&mut piece).ok()?;
            (piece.len() == COMPRESSION_CHUNK_BYTES).then_some((*index, piece))
        })
    }
}

/// The pieces compressed so far, each with the checksum of its input.
#[derive(Default)]
pub(crate) struct CompressedChunks(BTreeMap<usize, (u64, String)>);

impl CompressedChunks {
    /// Updates a piece, compressing it only if it has changed.
    pub(crate) fn update(&mut self, index: usize, piece: &[u8]) {
        if piece.iter().all(|byte| *byte == 0) {
            self.0.remove(&index);
            return;
        }
        let checksum = xxh64(piece, 0);
        if self.0.get(&index).is_some_and(|(stored_checksum, _)| *stored_checksum == checksum) {
            return;
        }
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
        // Writing to a vector cannot fail.
        let _ = encoder.write_all(piece);
        self.0.insert(index, (checksum, BASE64.encode(encoder.finish().unwrap_or_default())));
    }

    pub(crate) fn into_saved(self) -> SavedChunks {
        SavedChunks(self.0.into_iter().map(|(number, (_, text))| (number, text)).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PIECES: usize = 4;

    fn update_piece(packed: &mut CompressedChunks, picture: &[u8]) {
        picture.chunks(COMPRESSION_CHUNK_BYTES).enumerate().for_each(|(number, piece)| packed.update(number, piece));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

        /// The data round-trips, whatever is written or cleared after the first pass.
        #[test]
        fn framebuffer_round_trips(drawn in prop::collection::vec((0..PIECES * COMPRESSION_CHUNK_BYTES, any::<u8>()), 0..20), late in 0usize..20) {
            let mut picture = vec![0; PIECES * COMPRESSION_CHUNK_BYTES];
            let mut packed = CompressedChunks::default();
            for (number, (at, value)) in drawn.iter().enumerate() {
                if number == late {
                    update_piece(&mut packed, &picture);
                }
                picture[*at] = *value;
            }
            update_piece(&mut packed, &picture);
            let mut restored = vec![0; PIECES * COMPRESSION_CHUNK_BYTES];
            for piece in packed.into_saved().decompressed_chunks(PIECES) {
                let (number, piece) = piece.expect("a saved piece is valid");
                restored[number * COMPRESSION_CHUNK_BYTES..][..COMPRESSION_CHUNK_BYTES].copy_from_slice(&piece);
            }
            prop_assert!(restored == picture);
        }
    }

    #[test]
    fn invalid_pieces_are_rejected() {
        let mut packed = CompressedChunks::default();
        packed.update(1, &[7; COMPRESSION_CHUNK_BYTES]);
        let saved = packed.into_saved();
        assert!(saved.decompressed_chunks(2).all(|piece| piece.is_some()));
        assert!(saved.decompressed_chunks(1).all(|piece| piece.is_none()), "index out of range");
        let mut short = CompressedChunks::default();
        short.update(0, &[7; 99]);
        assert!(short.into_saved().decompressed_chunks(1).all(|piece| piece.is_none()));
    }
}
