//! The text format of tokens, which users copy between terminals.
//!
//! `qrt1.` is a join token. It has all that a new host needs to find the site, to authenticate it (the pinned key of
//! its CA) and to be admitted. `qra1.` is an API bearer token. Both contain the site id, to distinguish a token of
//! another site from an unknown token, and a checksum, to distinguish a typo from a rejection.
//!
//! The prefix is followed by unpadded base64url of the fields in struct order, then 8 bytes of blake3 over prefix and
//! fields. The checksum only detects accidents; the secret protects the site.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use statemachine::SiteId;
use statemachine::state::Fingerprint;
use thiserror::Error;
use uuid::Uuid;

use crate::secret::{Secret, SecretText};

const JOIN_PREFIX: &str = "qrt1.";
const API_PREFIX: &str = "qra1.";
const CHECKSUM_LEN: usize = 8;
/// Maximum length of a token's text.
const TEXT_MAX_BYTES: usize = 1024;
const ADDRESS_MAX_BYTES: usize = 64;

/// Why a token's text is rejected before any request is sent. No variant contains any of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TokenTextError {
    #[error(
        "this is not a token: every {expected} starts with `{prefix}`; copy the whole line that `quorate token \
         create` printed"
    )]
    NotAToken { expected: &'static str, prefix: &'static str },
    #[error("this is an API token, but joining needs a join token; create one with `quorate token create`")]
    ApiTokenForJoin,
    #[error(
        "this is a join token, but the API needs an API token; create one with `quorate token create --purpose admin`"
    )]
    JoinTokenForApi,
    #[error(
        "the token format is newer than this version supports; upgrade this host, or create a token on an older host"
    )]
    NewerFormat,
    #[error(
        "the token is damaged: its checksum does not match, so a part is missing or altered; copy the whole line again"
    )]
    Damaged,
    #[error("the token belongs to site {theirs}, but this is site {ours}; create a token on a host of this site")]
    Foreign { theirs: SiteId, ours: SiteId },
}

/// A single-use token that admits one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub site: SiteId,
    /// blake3 of the CA's public key: the joining host trusts nothing else.
    pub ca: Fingerprint,
    pub secret: Secret,
    /// `ip:port` of hosts that were up when it was created, 1 to 3.
    pub addresses: Vec<String>,
}

impl JoinToken {
    pub const ADDRESSES_MAX: usize = 3;

    /// Omits addresses after the third, and any that are too long.
    pub fn to_text(&self) -> SecretText {
        let short_addresses = self.addresses.iter().filter(|address| address.len() <= ADDRESS_MAX_BYTES);
        let addresses: Vec<&String> = short_addresses.take(Self::ADDRESSES_MAX).collect();
        let mut fields = Vec::with_capacity(256);
        fields.extend_from_slice(self.site.0.as_bytes());
        fields.extend_from_slice(&self.ca.0);
        fields.extend_from_slice(self.secret.expose());
        fields.push(addresses.len() as u8);
        for address in addresses {
            fields.push(address.len() as u8);
            fields.extend_from_slice(address.as_bytes());
        }
        encode(JOIN_PREFIX, fields)
    }

    pub fn from_text(text: &str) -> Result<JoinToken, TokenTextError> {
        let text = &strip_quotes_and_blanks(text);
        if text.starts_with(API_PREFIX) {
            return Err(TokenTextError::ApiTokenForJoin);
        }
        let fields = decode("join token", JOIN_PREFIX, "qrt", text)?;
        Self::from_fields(&fields).ok_or(TokenTextError::Damaged)
    }

    fn from_fields(mut fields: &[u8]) -> Option<JoinToken> {
        let site = SiteId(Uuid::from_bytes(*take_bytes(&mut fields)?));
        let ca = Fingerprint(*take_bytes(&mut fields)?);
        let secret = Secret::from_bytes(*take_bytes(&mut fields)?);
        let [count] = *take_bytes::<1>(&mut fields)?;
        if count == 0 || usize::from(count) > Self::ADDRESSES_MAX {
            return None;
        }
        let mut addresses = Vec::new();
        for _ in 0..count {
            let [len] = *take_bytes::<1>(&mut fields)?;
            let (address, rest) =
                fields.split_at_checked(usize::from(len)).filter(|_| usize::from(len) <= ADDRESS_MAX_BYTES)?;
            addresses.push(std::str::from_utf8(address).ok()?.to_owned());
            fields = rest;
        }
        fields.is_empty().then_some(JoinToken { site, ca, secret, addresses })
    }
}

/// An API bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiToken {
    pub site: SiteId,
    pub secret: Secret,
}

impl ApiToken {
    pub fn to_text(&self) -> SecretText {
        let mut fields = Vec::with_capacity(64);
        fields.extend_from_slice(self.site.0.as_bytes());
        fields.extend_from_slice(self.secret.expose());
        encode(API_PREFIX, fields)
    }

    pub fn from_text(text: &str) -> Result<ApiToken, TokenTextError> {
        let text = &strip_quotes_and_blanks(text);
        if text.starts_with(JOIN_PREFIX) {
            return Err(TokenTextError::JoinTokenForApi);
        }
        let fields = decode("API token", API_PREFIX, "qra", text)?;
        Self::from_fields(&fields).ok_or(TokenTextError::Damaged)
    }

    /// Like [`Self::from_text`], but rejects a token of any site other than `ours`.
    pub fn parse_for_site(text: &str, local_site: SiteId) -> Result<ApiToken, TokenTextError> {
        let token = Self::from_text(text)?;
        match token.site == local_site {
            true => Ok(token),
            false => Err(TokenTextError::Foreign { theirs: token.site, ours: local_site }),
        }
    }

    fn from_fields(mut fields: &[u8]) -> Option<ApiToken> {
        let site = SiteId(Uuid::from_bytes(*take_bytes(&mut fields)?));
        let secret = Secret::from_bytes(*take_bytes(&mut fields)?);
        fields.is_empty().then_some(ApiToken { site, secret })
    }
}

/// Removes the whitespace and quotation marks that terminals, email and web pages add. A token never contains them.
pub fn strip_quotes_and_blanks(text: &str) -> String {
    let is_quote = |character: char| matches!(character, '"' | '\'' | '`' | '“' | '”' | '„' | '‘' | '’' | '<' | '>');
    let is_blank = |character: char| {
        character.is_whitespace() || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
    };
    text.chars().filter(|character| !is_blank(*character) && !is_quote(*character)).collect()
}

fn checksum(prefix: &str, fields: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(prefix.as_bytes());
    hasher.update(fields);
    let mut digest = [0; CHECKSUM_LEN];
    digest.copy_from_slice(&hasher.finalize().as_bytes()[..CHECKSUM_LEN]);
    digest
}

fn encode(prefix: &str, mut fields: Vec<u8>) -> SecretText {
    let digest = checksum(prefix, &fields);
    fields.extend_from_slice(&digest);
    SecretText::new(format!("{prefix}{}", URL_SAFE_NO_PAD.encode(fields)))
}

fn decode(
    token_kind: &'static str,
    prefix: &'static str,
    prefix_stem: &str,
    text: &str,
) -> Result<Vec<u8>, TokenTextError> {
    let Some(body) = text.strip_prefix(prefix) else {
        let is_newer_format =
            text.strip_prefix(prefix_stem).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        return Err(if is_newer_format {
            TokenTextError::NewerFormat
        } else {
            TokenTextError::NotAToken { expected: token_kind, prefix }
        });
    };
    if text.len() > TEXT_MAX_BYTES {
        return Err(TokenTextError::Damaged);
    }
    let mut bytes = URL_SAFE_NO_PAD.decode(body).map_err(|_| TokenTextError::Damaged)?;
    let fields_len = bytes.len().checked_sub(CHECKSUM_LEN).ok_or(TokenTextError::Damaged)?;
    let digest = bytes.split_off(fields_len);
    match digest == checksum(prefix, &bytes) {
        true => Ok(bytes),
        false => Err(TokenTextError::Damaged),
    }
}

fn take_bytes<'a, const N: usize>(fields: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (head, rest) = fields.split_first_chunk::<N>()?;
    *fields = rest;
    Some(head)
}

#[cfg(test)]
#[path = "token_text_tests.rs"]
mod tests;
