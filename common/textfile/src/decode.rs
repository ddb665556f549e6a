//! Decodes UTF-8, or UTF-16 with a byte order mark (BOM). No other encoding is guessed, because the same bytes are
//! valid, but different, text in each.

use encoding_rs::UTF_8;
use thiserror::Error;

/// An error never quotes the file, which may hold a secret. The caller adds the file's name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TextError {
    #[error(
        "line {line} is not UTF-8; save the file as UTF-8, in an editor or with `iconv -f CODEPAGE -t UTF-8`, where \
         CODEPAGE is that of the system that wrote it, such as CP1252 (Western European) or CP949 (Korean)"
    )]
    InvalidUtf8 { line: usize },
    #[error("line {line} is truncated or corrupt UTF-16; save the file again as UTF-8")]
    InvalidUtf16 { line: usize },
    #[error(
        "line {line} has a NUL byte, so the file is binary, compressed, UTF-32, or UTF-16 without a byte order mark; \
         use a text file in UTF-8"
    )]
    Nul { line: usize },
}

/// Returns the text without a BOM, and with `\n` as its line ending.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if let Some((before, _)) = text.split_once('\0') {
        return Err(TextError::Nul { line: line_after(before) });
    }
    if !has_errors {
        Ok(normalize(&text))
    } else if encoding == UTF_8 {
        let before = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        Err(TextError::InvalidUtf8 { line: line_after(before) })
    } else {
        let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        Err(TextError::InvalidUtf16 { line: line_after(before) })
    }
}

/// Like [`decode`], but replaces invalid bytes with U+FFFD and keeps NUL. It is for files in which a comment in a legacy
/// code page must not stop a service.
pub fn decode_lossy(bytes: &[u8]) -> String {
    normalize(&UTF_8.decode(bytes).0)
}

fn line_after(prefix: &str) -> usize {
    normalize(prefix).matches('\n').count() + 1
}

/// A file that was concatenated or saved twice can start with several BOMs.
fn normalize(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    match text.contains('\n') {
        true => text,
        false => text.replace('\r', "\n"),
    }
}
