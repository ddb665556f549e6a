//! restic's authenticated encryption: a nonce, the data in AES-256-CTR, and a Poly1305-AES tag.

use aes256ctr_poly1305aes::aead::AeadInPlace;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key};
use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use bytes::Bytes;
use rustic_core::repofile::MasterKey;

use crate::error::{Error, Result};

const NONCE_BYTES: usize = 16;
const TAG_BYTES: usize = 16;

#[derive(Clone)]
pub(crate) struct Cipher {
    key: Key,
}

impl Cipher {
    pub(crate) fn new(key: &MasterKey) -> Result<Self> {
        let bytes = [&key.encrypt[..], &key.mac.k, &key.mac.r].concat();
        Key::from_exact_iter(bytes)
            .map(|key| Self { key })
            .ok_or_else(|| Error::damaged("the master key has a wrong length"))
    }

    /// A cipher that accepts no ciphertext of this one, or of one for another purpose.
    pub(crate) fn derive(&self, purpose: &str) -> Self {
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, &self.key), purpose.as_bytes());
        Self { key: key.as_ref().iter().copied().collect() }
    }

    /// Encrypts the concatenation of `pieces`.
    pub(crate) fn encrypt(&self, pieces: &[&[u8]]) -> Result<Bytes> {
        let mut nonce = [0; NONCE_BYTES];
        SystemRandom::new().fill(&mut nonce).map_err(|_| Error::other("failed to generate a nonce"))?;
        let mut message = [&[&nonce[..]], pieces, &[&[0; TAG_BYTES][..]]].concat().concat();
        let tag_offset = message.len() - TAG_BYTES;
        let tag = Aes256CtrPoly1305Aes::new(&self.key)
            .encrypt_in_place_detached(&nonce.into(), &[], &mut message[NONCE_BYTES..tag_offset])
            .map_err(|_| Error::other("encryption failed"))?;
        message[tag_offset..].copy_from_slice(&tag);
        Ok(message.into())
    }

    /// Works in place unless `message` is shared.
    pub(crate) fn decrypt(&self, message: Bytes) -> Result<Bytes> {
        let decryption_error = || Error::damaged("decryption failed");
        let mut message = Vec::from(message);
        let (nonce, rest) = message.split_first_chunk_mut::<NONCE_BYTES>().ok_or_else(decryption_error)?;
        let (data, tag) = rest.split_last_chunk_mut::<TAG_BYTES>().ok_or_else(decryption_error)?;
        Aes256CtrPoly1305Aes::new(&self.key)
            .decrypt_in_place_detached(&(*nonce).into(), &[], data, &(*tag).into())
            .map_err(|_| decryption_error())?;
        let tag_offset = message.len() - TAG_BYTES;
        Ok(Bytes::from(message).slice(NONCE_BYTES..tag_offset))
    }
}
