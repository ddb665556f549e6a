//! Detects the encoding of a file and decodes it.
//!
//! UTF-8 and UTF-16 are accepted with or without a BOM, because both can be detected reliably. A legacy code page
//! cannot: the same bytes are valid, but different, text in each. So the error reports the line instead of guessing.

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};
use thiserror::Error;

/// Replaces undecodable bytes.
const UNREADABLE: char = char::REPLACEMENT_CHARACTER;

/// An error never quotes the file, which may hold a secret.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TextError {
    #[error(
        "line {line} is not UTF-8 but a legacy code page; save the file as UTF-8, \
         in an editor or with `iconv -f CODEPAGE -t UTF-8`, where CODEPAGE is that of the system that wrote it, such \
         as CP1252 (Western European) or CP949 (Korean)"
    )]
    CodePage {
        line: usize,
        /// Empty, because the file can hold secrets.
        looks: String,
    },
    #[error("it is in UTF-32, which is not supported; save it as UTF-8")]
    Utf32,
    #[error("it is truncated or corrupt UTF-16; save it again as UTF-8")]
    DamagedUtf16,
    #[error("it is compressed; decompress it with `gunzip`")]
    Compressed,
    #[error("it is not a text file: it contains NUL bytes")]
    NotText,
}

/// A file's text, with normalized line endings and without a BOM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text {
    text: String,
    unreadable: Option<TextError>,
}

impl Text {
    /// Returns the text, or an error if any of it is undecodable.
    pub fn whole(self) -> Result<String, TextError> {
        match self.unreadable {
            Some(error) => Err(error),
            None => Ok(self.text),
        }
    }

    /// The text with U+FFFD for undecodable bytes. These may be in a comment, so the caller may parse the text, but
    /// must then check each value with [`Text::unreadable`].
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The decoding error, if `value` contains undecodable bytes.
    pub fn unreadable(&self, value: &str) -> Option<&TextError> {
        self.unreadable.as_ref().filter(|_| value.contains(UNREADABLE))
    }
}

pub fn decode(bytes: &[u8]) -> Result<Text, TextError> {
    if bytes.starts_with(&[0xff, 0xfe, 0, 0]) || bytes.starts_with(&[0, 0, 0xfe, 0xff]) {
        return Err(TextError::Utf32);
    }
    if bytes.starts_with(&[0x1f, 0x8b]) {
        return Err(TextError::Compressed);
    }
    let marked = Encoding::for_bom(bytes).map(|(encoding, _)| encoding).filter(|encoding| encoding.name() != "UTF-8");
    if let Some(utf16) = marked.or_else(|| utf16_without_bom(bytes)) {
        let (text, damaged) = utf16.decode_with_bom_removal(bytes);
        return match damaged || text.contains('\0') {
            true => Err(TextError::DamagedUtf16),
            false => Ok(Text { text: normalize(&text), unreadable: None }),
        };
    }
    if bytes.contains(&0) {
        return Err(TextError::NotText);
    }
    let unreadable = std::str::from_utf8(bytes).err().map(|error| code_page(bytes, error.valid_up_to()));
    Ok(Text { text: normalize(&String::from_utf8_lossy(bytes)), unreadable })
}

/// Detects UTF-16 without a BOM: every second byte of Latin text is zero, and UTF-8 text has no zero bytes.
fn utf16_without_bom(bytes: &[u8]) -> Option<&'static Encoding> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if pairs.is_empty() || !rest.is_empty() {
        return None;
    }
    let zeros = |at: usize| pairs.iter().filter(|pair| pair[at] == 0).count();
    match (zeros(0), zeros(1)) {
        (0, high) if high * 2 > pairs.len() => Some(UTF_16LE),
        (high, 0) if high * 2 > pairs.len() => Some(UTF_16BE),
        _ => None,
    }
}

fn code_page(bytes: &[u8], at: usize) -> TextError {
    let line = bytes[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
    TextError::CodePage { line, looks: String::new() }
}

/// Normalizes line endings and strips leading BOMs. Files that were concatenated or saved twice can have several.
fn normalize(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    match text.contains('\n') {
        true => text,
        false => text.replace('\r', "\n"),
    }
}
