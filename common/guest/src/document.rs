//! The free text that a guest gets at its first boot, and its encrypted form (ADR 0084).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{FirstBoot, GuestSecret, VmSpec};

/// A field with a file that may contain secrets. It holds a [`SealedDocument`], or plain text if it was set below
/// [`SealedDocument::FEATURE_LEVEL`]. In a response or a request it can also be [`GuestSecret::MASK`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestDocument {
    /// For cloud-init or Ignition.
    UserData,
    Unattend,
}

impl GuestDocument {
    pub const ALL: [GuestDocument; 2] = [GuestDocument::UserData, GuestDocument::Unattend];

    /// The name in JSON. It is part of each encryption, so it never changes.
    pub fn field_name(self) -> &'static str {
        match self {
            GuestDocument::UserData => "user_data",
            GuestDocument::Unattend => "unattend",
        }
    }

    /// The documents that are set among these fields of a spec, a change or an event.
    pub fn collect_mut<'a>(
        first_boot: Option<&'a mut FirstBoot>,
        unattend: Option<&'a mut String>,
    ) -> Vec<(GuestDocument, &'a mut String)> {
        let texts = [first_boot.and_then(|it| it.user_data.as_mut()), unattend.filter(|text| !text.is_empty())];
        GuestDocument::ALL.into_iter().zip(texts).filter_map(|(document, text)| Some((document, text?))).collect()
    }
}

/// The stored form of an encrypted [`GuestDocument`]: `!sealed:CIPHERTEXT:OUTLINE`. No valid document starts like this.
#[derive(Clone, Copy)]
pub struct SealedDocument<'a> {
    /// Base64 without padding.
    pub ciphertext: &'a str,
    /// A constant document to which the same rules apply, because the state machine has no key.
    pub outline: &'a str,
}

impl<'a> SealedDocument<'a> {
    pub const FEATURE_LEVEL: u32 = 13;
    const PREFIX: &'static str = "!sealed:";
    const OUTLINE_MAX_BYTES: usize = 64;
    /// The nonce and the tag.
    const OVERHEAD_BYTES: usize = 28;

    pub fn parse(text: &'a str) -> Option<SealedDocument<'a>> {
        let (ciphertext, outline) = text.strip_prefix(Self::PREFIX)?.split_once(':')?;
        (outline.len() <= Self::OUTLINE_MAX_BYTES).then_some(SealedDocument { ciphertext, outline })
    }

    /// The outline of a stored document, or the document itself if it is plain text.
    pub fn outline_of(text: &'a str) -> &'a str {
        SealedDocument::parse(text).map_or(text, |sealed| sealed.outline)
    }

    /// The size of the plain text of a stored document.
    pub fn plain_bytes_of(text: &str) -> usize {
        let bytes = |sealed: SealedDocument<'_>| (sealed.ciphertext.len() * 3 / 4).saturating_sub(Self::OVERHEAD_BYTES);
        SealedDocument::parse(text).map_or(text.len(), bytes)
    }
}

impl fmt::Display for SealedDocument<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}:{}", Self::PREFIX, self.ciphertext, self.outline)
    }
}

impl VmSpec {
    pub fn document(&self, document: GuestDocument) -> Option<&str> {
        match document {
            GuestDocument::UserData => self.first_boot.as_ref()?.user_data.as_deref(),
            GuestDocument::Unattend => Some(self.unattend.as_str()).filter(|text| !text.is_empty()),
        }
    }

    pub fn documents(&self) -> impl Iterator<Item = &str> {
        GuestDocument::ALL.into_iter().filter_map(|document| self.document(document))
    }

    pub fn documents_mut(&mut self) -> Vec<(GuestDocument, &mut String)> {
        GuestDocument::collect_mut(self.first_boot.as_mut(), Some(&mut self.unattend))
    }

    pub fn has_sealed_documents(&self) -> bool {
        self.documents().any(|text| SealedDocument::parse(text).is_some())
    }

    /// Gives each document that is [`GuestSecret::MASK`] its value in `former`, so that a client can send back what it
    /// has read. Validation rejects a mask that remains.
    pub fn unmask_documents(&mut self, previous: &VmSpec) {
        for (document, text) in self.documents_mut() {
            if let Some(previous) = previous.document(document).filter(|_| text.as_str() == GuestSecret::MASK) {
                previous.clone_into(text);
            }
        }
    }
}
