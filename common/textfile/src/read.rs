//! Reads files and pipes with a size limit.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

/// Reads `from` to its end. Fails if it has more than `max_bytes`.
pub fn read(from: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    match bytes.len() > max_bytes {
        true => Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {max_bytes} bytes"))),
        false => Ok(bytes),
    }
}

/// Decompresses gzip data, which cloud providers accept as user data, and returns other data unchanged. The limit
/// applies to the decompressed size.
pub fn unpacked(bytes: Vec<u8>, max_bytes: usize) -> io::Result<Vec<u8>> {
    match bytes.starts_with(&[0x1f, 0x8b]) {
        true => read(MultiGzDecoder::new(&bytes[..]), max_bytes),
        false => Ok(bytes),
    }
}
