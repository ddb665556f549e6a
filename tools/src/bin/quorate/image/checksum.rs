//! Formats and verifies image checksums.

use aws_lc_rs::digest;
use data_encoding::HEXLOWER;

use crate::commands::disk::args::Checksum;

pub(crate) fn finish_hex(context: digest::Context) -> String {
    HEXLOWER.encode(context.finish().as_ref())
}

/// Compares the result of [`hex`] with `--checksum`.
pub(crate) fn verify(expected: &Checksum, actual: &str) -> Result<(), String> {
    let Checksum { name, hex, .. } = expected;
    let mismatch = || {
        format!(
            "its checksum is {name}:{actual}, not {name}:{hex}; no disk was created. Use the checksum of exactly this \
             file, as it is published and before it is unpacked"
        )
    };
    (actual == hex).ok_or_else(mismatch)
}
