//! The keys that encrypt secrets in the log.
//!
//! The current key is derived from the CA's key, so a recovery replaces both. The keys of earlier generations are
//! needed to decrypt existing secrets, and are kept as lines after the PEM block in the CA's key file. They therefore
//! reach new voters with that file, and are deleted with it. Other hosts store all of them as [`SealingKeys`].

use std::io::ErrorKind;
use std::path::Path;

use super::identity::{SEALING_KEYS_FILE, write_private};
use super::{Identity, PkiError, certificate_key_fingerprint};

/// Stored secrets depend on this string.
const KEY_FOR: &str = "quorate.example 2026-12-22 passwords of fence devices";
const FORMER_KEY_PREFIX: &str = "Former-Sealing-Key: ";
/// Encrypted volumes depend on this string.
const DOMAIN_KEY_CONTEXT: &str = "quorate.example 2027-01-08 keys of storage domains";

/// The current key and the former ones, newest first, without the CA key.
pub struct SealingKeys(Vec<[u8; 32]>);

impl SealingKeys {
    pub fn from_ca_key_file(text: &str) -> SealingKeys {
        SealingKeys(std::iter::once(current_key(text)).chain(former_keys(text)).collect())
    }

    /// `None` unless the text is complete, and belongs to the CA of `identity`.
    pub fn parse(text: &str, identity: &Identity) -> Option<SealingKeys> {
        let keys = SealingKeys(former_keys(text).collect());
        let is_intact = text.split_whitespace().next() == Some(keys.checksum(identity).ok()?.as_str());
        is_intact.then_some(keys)
    }

    pub fn to_text(&self, identity: &Identity) -> Result<String, PkiError> {
        Ok(format!("{}\n{}", self.checksum(identity)?, self.as_former_keys()))
    }

    fn checksum(&self, identity: &Identity) -> Result<String, PkiError> {
        let ca = certificate_key_fingerprint(identity.ca_pem())?;
        Ok(blake3::keyed_hash(&ca.0, self.0.as_flattened()).to_hex().to_string())
    }

    /// What a new CA's key file must end with to decrypt everything that these keys do.
    pub(crate) fn as_former_keys(&self) -> String {
        format_former_keys(self.0.iter().copied())
    }

    /// `None` if the identity directory has no such file.
    pub fn load(directory: &Path, identity: &Identity) -> Result<Option<SealingKeys>, PkiError> {
        let path = directory.join(SEALING_KEYS_FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) => SealingKeys::parse(&text, identity).map(Some).ok_or_else(|| {
                let why =
                    "it is damaged or of another site; copy it from another host, or delete it and lose the secrets";
                PkiError::File { operation: "use", path, source: std::io::Error::other(why) }
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(source) => Err(PkiError::File { operation: "read", path, source }),
        }
    }

    pub fn save(&self, directory: &Path, identity: &Identity) -> Result<(), PkiError> {
        write_private(&directory.join(SEALING_KEYS_FILE), self.to_text(identity)?.as_bytes())
    }

    pub fn delete(directory: &Path) -> Result<(), PkiError> {
        let path = directory.join(SEALING_KEYS_FILE);
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(PkiError::File { operation: "remove", path, source })
            }
            _ => Ok(()),
        }
    }

    /// The key that each generation of the site gives to a storage domain, newest first.
    pub fn domain_keys(&self, domain: statemachine::ids::DomainId) -> impl Iterator<Item = [u8; 32]> {
        self.0.iter().map(move |key| blake3::derive_key(DOMAIN_KEY_CONTEXT, &[&key[..], domain.0.as_bytes()].concat()))
    }
}

/// The key for new secrets.
pub fn current_key(ca_key_file: &str) -> [u8; 32] {
    let pem = ca_key_file.split_once(FORMER_KEY_PREFIX).map_or(ca_key_file, |(pem, _)| pem);
    blake3::derive_key(KEY_FOR, pem.as_bytes())
}

/// The keys from before recoveries, newest first.
pub fn former_keys(ca_key_file: &str) -> impl Iterator<Item = [u8; 32]> {
    let keys = ca_key_file
        .lines()
        .filter_map(|line| blake3::Hash::from_hex(line.trim().strip_prefix(FORMER_KEY_PREFIX)?).ok());
    keys.map(Into::into)
}

/// What a new CA's key file must end with to decrypt everything that `old_key_file` does.
pub(crate) fn inherited_key_lines(old_key_file: &str) -> String {
    SealingKeys::from_ca_key_file(old_key_file).as_former_keys()
}

pub(crate) fn format_former_keys(keys: impl Iterator<Item = [u8; 32]>) -> String {
    keys.map(|key| format!("{FORMER_KEY_PREFIX}{}\n", blake3::Hash::from(key).to_hex())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recovery_changes_the_key_and_keeps_the_earlier_ones() {
        let released = |pem: &str| blake3::derive_key(KEY_FOR, pem.as_bytes());
        let second = format!("second\n{}", inherited_key_lines("first\n"));
        let third = format!("third\n{}", inherited_key_lines(&second));
        assert_eq!([current_key("first\n"), current_key(&third)], [released("first\n"), released("third\n")]);
        assert_eq!(Vec::from_iter(former_keys(&third)), [released("second\n"), released("first\n")]);
    }
}
