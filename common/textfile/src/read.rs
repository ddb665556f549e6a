//! Reads files and pipes with a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;

use crate::decode;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Reads `from` to its end. Fails if it has more than `max_bytes`.
pub fn read(reader: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    match bytes.len() > max_bytes {
        true => Err(too_large(max_bytes)),
        false => Ok(bytes),
    }
}

/// Like [`read`], but rejects an oversized regular file without reading it, which matters for a high limit.
pub fn read_file(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    match file.metadata()?.len() > max_bytes as u64 {
        true => Err(too_large(max_bytes)),
        false => read(file, max_bytes),
    }
}

fn too_large(max_bytes: usize) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {max_bytes} bytes"))
}

/// Like [`read`], but decodes the bytes.
pub fn read_text(reader: impl Read, max_bytes: usize) -> io::Result<String> {
    decode(&read(reader, max_bytes)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// The caller adds the path to an error.
pub fn read_text_file(path: &Path, max_bytes: usize) -> io::Result<String> {
    read_text(File::open(path)?, max_bytes)
}

/// Like [`read_text_file`], but `-` is standard input.
pub fn read_text_file_or_stdin(path: &Path, max_bytes: usize) -> io::Result<String> {
    match path.as_os_str() == "-" {
        true => read_text(io::stdin().lock(), max_bytes),
        false => read_text_file(path, max_bytes),
    }
}

/// Decompresses gzip data, which cloud providers accept as user data, and returns other data unchanged. The limit
/// applies to the decompressed size.
pub fn decompress_if_gzip(bytes: Vec<u8>, max_bytes: usize) -> io::Result<Vec<u8>> {
    match bytes.starts_with(&GZIP_MAGIC) {
        true => read(MultiGzDecoder::new(&bytes[..]), max_bytes),
        false => Ok(bytes),
    }
}
