//! Reads text that users supply. All Quorate binaries read settings, definitions, user data, keys and tokens through
//! this crate, so they interpret a file the same way whichever editor saved it.
//!
//! Start at [`decode`]. The `read_text` functions combine it with a size limit, and [`check_xml_depth`] limits
//! the nesting of XML.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod decode;
mod read;
mod xml;

pub use decode::{TextError, decode, decode_lossy};
pub use read::{decompress_if_gzip, read, read_file, read_text, read_text_file, read_text_file_or_stdin};
pub use xml::{MAX_XML_DEPTH, XmlDepthError, check_xml_depth};
