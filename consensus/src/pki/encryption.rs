//! The keys that encrypt secrets in the log.
//!
//! The current key is derived from the CA's key, so a recovery replaces both. The keys of earlier generations are
//! needed to decrypt existing secrets, and are kept as lines after the PEM block in the CA's key file. They therefore
//! reach new voters with that file, and are deleted with it.

/// Stored secrets depend on this string.
const KEY_FOR: &str = "quorate.example 2026-12-22 passwords of fence devices";
const FORMER_KEY: &str = "Former-Sealing-Key: ";

/// The key for new secrets.
pub fn current_key(ca_key_file: &str) -> [u8; 32] {
    let pem = ca_key_file.split_once(FORMER_KEY).map_or(ca_key_file, |(pem, _)| pem);
    blake3::derive_key(KEY_FOR, pem.as_bytes())
}

/// The keys from before recoveries, newest first.
pub fn former_keys(ca_key_file: &str) -> impl Iterator<Item = [u8; 32]> {
    let keys =
        ca_key_file.lines().filter_map(|line| blake3::Hash::from_hex(line.trim().strip_prefix(FORMER_KEY)?).ok());
    keys.map(Into::into)
}

/// What a new CA's key file must end with to decrypt everything that `old_key_file` does.
pub(crate) fn inherited_from(old_key_file: &str) -> String {
    lines(std::iter::once(current_key(old_key_file)).chain(former_keys(old_key_file)))
}

pub(crate) fn lines(keys: impl Iterator<Item = [u8; 32]>) -> String {
    keys.map(|key| format!("{FORMER_KEY}{}\n", blake3::Hash::from(key).to_hex())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recovery_changes_the_key_and_keeps_the_earlier_ones() {
        let released = |pem: &str| blake3::derive_key(KEY_FOR, pem.as_bytes());
        let second = format!("second\n{}", inherited_from("first\n"));
        let third = format!("third\n{}", inherited_from(&second));
        assert_eq!([current_key("first\n"), current_key(&third)], [released("first\n"), released("third\n")]);
        assert_eq!(Vec::from_iter(former_keys(&third)), [released("second\n"), released("first\n")]);
    }
}
