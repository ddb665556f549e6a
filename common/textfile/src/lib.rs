//! Decodes hand-edited text files. All Quorate binaries read settings, definitions, user data, keys and tokens through
//! this crate, so they interpret a file the same way whichever editor saved it.
//!
//! [`decode`] turns bytes of any detectable encoding into [`Text`] for the caller's parser. If parsing fails, [`cause`]
//! finds characters that look correct to a user but not to a parser.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod cause;
mod decode;
mod read;

pub use cause::{Cause, cause};
pub use decode::{Text, TextError, decode};
pub use read::{read, unpacked};
