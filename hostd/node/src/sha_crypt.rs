//! SHA-512 crypt, the password hash `$6$` that every Linux reads from `/etc/shadow`. cloud-init copies its seed to the
//! guest's disk, so a plain password would reach every backup and template, and Ignition accepts only hashes.

use aws_lc_rs::digest::{SHA512, digest};
use sha_crypt::{Params, sha512_crypt};

const MIN_DIGEST_CHARS: usize = 22;
const DIGEST_TRIPLETS: usize = 21;

const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The default of the format, which a hash without `rounds=` implies.
const ROUNDS: u32 = 5000;
const SALT_CHARS: usize = 16;

/// Whether the text is already a hash, which oVirt's clients may send in place of the password.
pub(crate) fn is_hash(text: &str) -> bool {
    let is_hash_char = |byte: u8| ALPHABET.contains(&byte) || b"$=".contains(&byte);
    match text.split('$').collect::<Vec<_>>()[..] {
        ["", "1" | "2a" | "2b" | "2y" | "5" | "6" | "y", _, .., last] => {
            last.len() >= MIN_DIGEST_CHARS && text.bytes().all(is_hash_char)
        }
        _ => false,
    }
}

pub(crate) fn derive_salt(entropy: &[u8]) -> String {
    digest(&SHA512, entropy).as_ref().iter().take(SALT_CHARS).map(|byte| encode_char(u32::from(*byte))).collect()
}

fn encode_char(bits: u32) -> char {
    char::from(ALPHABET[bits as usize % ALPHABET.len()])
}

/// `salt_text` has at most 16 characters of the alphabet.
///
/// The library's own formatter always writes `rounds=`. That would change the seed, which must have the same bytes on
/// both hosts of a migration.
pub(crate) fn hash(password: &str, salt_text: &str) -> String {
    let params = Params::new(ROUNDS).expect("the default of the format is valid");
    let digest_bytes = sha512_crypt(password.as_bytes(), salt_text.as_bytes(), params);
    let mut text = format!("$6${salt_text}$");
    for group in 0..DIGEST_TRIPLETS {
        let mut bytes =
            [digest_bytes[group], digest_bytes[group + DIGEST_TRIPLETS], digest_bytes[group + 2 * DIGEST_TRIPLETS]];
        bytes.rotate_left(group % 3);
        let bits = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        text.extend([0, 6, 12, 18].map(|shift| encode_char(bits >> shift)));
    }
    text.extend([0, 6].map(|shift| encode_char(u32::from(digest_bytes[3 * DIGEST_TRIPLETS]) >> shift)));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are from `openssl passwd -6`.
    #[test]
    fn hashes_match_openssl() {
        let short =
            "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1";
        let long = "$6$0123456789abcdef$i.X/1lCsJ/qorDAB9GEgS1lw9KArEGTBkXLTwt3.mUnr4Uzn9nZz2NZL2zlaH.sFL0dapZ89tffxfJvgGJnyP.";
        assert_eq!(hash("Hello world!", "saltstring"), short);
        assert_eq!(hash(&"é".repeat(70), "0123456789abcdef"), long);
        assert!(is_hash(short) && !is_hash("$6$a$b") && !is_hash(&format!("{short}:0")) && !is_hash("RANDOM"));
    }
}
