//! Tests with files as editors and shells produce them.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;
use textfile::{TextError, decode, decode_lossy, decompress_if_gzip, read};

const CLEAN: &str = "name = \"h1\"\n# Jürgen's host\naddress = \"192.0.2.10:7443\"\n";

fn utf16(text: &str, little: bool) -> Vec<u8> {
    let units = text.encode_utf16();
    units.flat_map(|unit| if little { unit.to_le_bytes() } else { unit.to_be_bytes() }).collect()
}

#[test]
fn utf8_and_marked_utf16_decode_to_the_same_text() {
    let dos = CLEAN.replace('\n', "\r\n");
    let saved = [
        CLEAN.as_bytes().to_vec(),
        dos.as_bytes().to_vec(),
        CLEAN.replace('\n', "\r").into_bytes(),
        format!("\u{feff}{CLEAN}").into_bytes(),
        format!("\u{feff}\u{feff}{dos}").into_bytes(),
        utf16(&format!("\u{feff}{dos}"), true),
        utf16(&format!("\u{feff}{dos}"), false),
    ];
    for (number, bytes) in saved.into_iter().enumerate() {
        assert_eq!(decode(&bytes).as_deref(), Ok(CLEAN), "case {number}");
    }
}

#[test]
fn a_code_page_error_has_the_line_and_the_fix() {
    let bytes = b"name = \"h1\"\n# J\xfcrgen's host\n";
    assert_eq!(decode_lossy(bytes), "name = \"h1\"\n# J\u{fffd}rgen's host\n");
    let error = decode(bytes).unwrap_err().to_string();
    assert!(error.contains("line 2") && !error.contains("rgen") && error.contains("iconv"), "{error}");
    assert!(error.contains("iconv -f CODEPAGE"), "the code page is unknown: {error}");
}

#[test]
fn undecodable_files_get_a_specific_error() {
    let cases: [(&[u8], TextError); 8] = [
        (b"\x1f\x8b\x08\0", TextError::Nul { line: 1 }),
        (b"a\r\nb\0", TextError::Nul { line: 2 }),
        (b"a\0b\0", TextError::Nul { line: 1 }),
        (b"\xff\xfe\0\0a\0\0\0", TextError::Nul { line: 1 }),
        (b"\xff\xfea\0b", TextError::InvalidUtf16 { line: 1 }),
        (b"\xff\xfea\0\n\0\x00\xd8", TextError::InvalidUtf16 { line: 2 }),
        (b"\xef\xbb\xbfa\n\xfc", TextError::InvalidUtf8 { line: 2 }),
        (b"\xef\xbf\xbd\n\n\xfc", TextError::InvalidUtf8 { line: 3 }),
    ];
    for (bytes, error) in cases {
        assert_eq!(decode(bytes), Err(error), "{bytes:?}");
    }
}

#[test]
fn the_size_limit_also_applies_to_compressed_files() {
    assert_eq!(read(&b"12345"[..], 5).unwrap(), b"12345");
    assert!(read(&b"123456"[..], 5).unwrap_err().to_string().contains("larger than 5 bytes"));
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(&[b'a'; 100_000]).unwrap();
    let packed = packed.finish().unwrap();
    assert_eq!(decompress_if_gzip(packed.clone(), 100_000).unwrap().len(), 100_000);
    assert!(decompress_if_gzip(packed.clone(), 99_999).is_err());
    assert!(decompress_if_gzip(packed[..40].to_vec(), 100_000).is_err(), "the data is truncated");
    assert_eq!(decompress_if_gzip(b"plain".to_vec(), 9).unwrap(), b"plain");
}

proptest! {
    #[test]
    fn decoding_never_panics_and_utf8_round_trips(bytes in any::<Vec<u8>>(), text in "[^\0\r\u{feff}]*") {
        if let Ok(decoded) = decode(&bytes) {
            prop_assert_eq!(decoded, decode_lossy(&bytes));
        }
        prop_assert_eq!(decode(text.as_bytes()), Ok(text.clone()));
        let marked = format!("\u{feff}{text}");
        prop_assert_eq!(decode(&utf16(&marked, true)), Ok(text));
    }
}

#[test]
fn a_file_may_be_exactly_as_large_as_the_limit() {
    let path = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
    let bytes = std::fs::read(path).unwrap();
    assert_eq!(textfile::read_file(path, bytes.len()).unwrap(), bytes);
    assert_eq!(textfile::read_file(path, bytes.len() - 1).unwrap_err().kind(), std::io::ErrorKind::FileTooLarge);
}
