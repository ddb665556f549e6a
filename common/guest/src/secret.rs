//! The write-only values of a VM: its password, and for Windows the product key and the password for the domain join.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::VmSpec;

/// A value that is encrypted with the site's key. JSON shows only [`GuestSecret::MASK`], so no response, event or
/// backup has the ciphertext. The default is unset.
#[derive(Clone, Default, Eq)]
pub struct GuestSecret(Box<[u8]>);

impl PartialEq for GuestSecret {
    fn eq(&self, other: &GuestSecret) -> bool {
        crate::same_bytes(&self.0, &other.0)
    }
}

/// Shorter than any ciphertext.
const REDACTED: [u8; 1] = [0];

impl GuestSecret {
    /// What JSON has in place of a secret. It is oVirt's, whose clients send it back.
    pub const MASK: &str = "******";
    /// The limit of the plain text.
    pub const MAX_BYTES: usize = 256;

    pub fn from_ciphertext(ciphertext: Vec<u8>) -> GuestSecret {
        GuestSecret(ciphertext.into())
    }

    /// A secret that was read from JSON: it is set, but its value is unknown.
    pub fn redacted() -> GuestSecret {
        GuestSecret(REDACTED.into())
    }

    pub fn ciphertext(&self) -> &[u8] {
        &self.0
    }

    pub fn is_set(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn is_redacted(&self) -> bool {
        *self.0 == REDACTED
    }
}

impl fmt::Debug for GuestSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.is_set() { "GuestSecret(hidden)" } else { "GuestSecret(unset)" })
    }
}

impl Serialize for GuestSecret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str(if self.is_set() { GuestSecret::MASK } else { "" }),
            false => self.0.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for GuestSecret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GuestSecret, D::Error> {
        if !deserializer.is_human_readable() {
            return Vec::deserialize(deserializer).map(GuestSecret::from_ciphertext);
        }
        let is_set = !String::deserialize(deserializer)?.is_empty();
        Ok(if is_set { GuestSecret::redacted() } else { GuestSecret::default() })
    }
}

impl VmSpec {
    /// The names of the fields in [`VmSpec::secrets`]. They are part of each encryption, so they never change.
    pub const SECRET_FIELDS: [&str; 3] = ["password", "product_key", "domain_password"];

    pub fn secrets(&self) -> [&GuestSecret; 3] {
        [&self.password, &self.product_key, &self.domain_password]
    }

    pub fn secrets_mut(&mut self) -> [&mut GuestSecret; 3] {
        [&mut self.password, &mut self.product_key, &mut self.domain_password]
    }

    pub fn has_secrets(&self) -> bool {
        self.secrets().into_iter().any(GuestSecret::is_set)
    }

    /// For a definition that leaves its site, or comes from outside.
    pub fn remove_secrets(&mut self) {
        self.remove_password();
        (self.product_key, self.domain_password) = Default::default();
    }

    /// Also removes a user who could log in only with the password, because such a user makes the seed invalid.
    pub fn remove_password(&mut self) {
        if std::mem::take(&mut self.password).is_set()
            && let Some(settings) = self.first_boot.as_mut().filter(|it| it.user_data.is_none())
        {
            settings.user.take_if(|user| user.ssh_keys.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::{decode, encode};

    #[test]
    fn only_the_binary_form_has_the_ciphertext() {
        let spec = VmSpec { password: GuestSecret::from_ciphertext(vec![7; 30]), ..VmSpec::default() };
        assert_eq!((decode::<VmSpec>(&encode(&spec)), spec.feature_level()), (spec.clone(), 13));
        let json = serde_json::to_value(&spec).unwrap();
        assert_eq!((json["password"].as_str(), json.get("product_key")), (Some("******"), None));
        let read: VmSpec = serde_json::from_value(json).unwrap();
        assert!(read.password.is_redacted() && !spec.password.is_redacted() && !read.product_key.is_set());
    }
}
