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
const TEXT_MAX: usize = 1024;
const ADDRESS_MAX: usize = 64;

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
    NewerKind,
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
        let fitting = self.addresses.iter().filter(|address| address.len() <= ADDRESS_MAX);
        let addresses: Vec<&String> = fitting.take(Self::ADDRESSES_MAX).collect();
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
        let text = &tidied(text);
        if text.starts_with(API_PREFIX) {
            return Err(TokenTextError::ApiTokenForJoin);
        }
        let fields = decode("join token", JOIN_PREFIX, "qrt", text)?;
        Self::from_fields(&fields).ok_or(TokenTextError::Damaged)
    }

    fn from_fields(mut fields: &[u8]) -> Option<JoinToken> {
        let site = SiteId(Uuid::from_bytes(*take(&mut fields)?));
        let ca = Fingerprint(*take(&mut fields)?);
        let secret = Secret::from_bytes(*take(&mut fields)?);
        let [count] = *take::<1>(&mut fields)?;
        if count == 0 || usize::from(count) > Self::ADDRESSES_MAX {
            return None;
        }
        let mut addresses = Vec::new();
        for _ in 0..count {
            let [len] = *take::<1>(&mut fields)?;
            let (address, rest) =
                fields.split_at_checked(usize::from(len)).filter(|_| usize::from(len) <= ADDRESS_MAX)?;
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
        let text = &tidied(text);
        if text.starts_with(JOIN_PREFIX) {
            return Err(TokenTextError::JoinTokenForApi);
        }
        let fields = decode("API token", API_PREFIX, "qra", text)?;
        Self::from_fields(&fields).ok_or(TokenTextError::Damaged)
    }

    /// Like [`Self::from_text`], but rejects a token of any site other than `ours`.
    pub fn of_site(text: &str, ours: SiteId) -> Result<ApiToken, TokenTextError> {
        let token = Self::from_text(text)?;
        match token.site == ours {
            true => Ok(token),
            false => Err(TokenTextError::Foreign { theirs: token.site, ours }),
        }
    }

    fn from_fields(mut fields: &[u8]) -> Option<ApiToken> {
        let site = SiteId(Uuid::from_bytes(*take(&mut fields)?));
        let secret = Secret::from_bytes(*take(&mut fields)?);
        fields.is_empty().then_some(ApiToken { site, secret })
    }
}

/// Removes the whitespace and quotation marks that terminals, email and web pages add. A token never contains them.
pub fn tidied(text: &str) -> String {
    let is_quote = |sign: char| matches!(sign, '"' | '\'' | '`' | '“' | '”' | '„' | '‘' | '’' | '<' | '>');
    let is_blank =
        |sign: char| sign.is_whitespace() || matches!(sign, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    text.chars().filter(|sign| !is_blank(*sign) && !is_quote(*sign)).collect()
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

fn decode(expected: &'static str, prefix: &'static str, family: &str, text: &str) -> Result<Vec<u8>, TokenTextError> {
    let Some(body) = text.strip_prefix(prefix) else {
        let newer = text.strip_prefix(family).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        return Err(if newer { TokenTextError::NewerKind } else { TokenTextError::NotAToken { expected, prefix } });
    };
    if text.len() > TEXT_MAX {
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

fn take<'a, const N: usize>(fields: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (head, rest) = fields.split_first_chunk::<N>()?;
    *fields = rest;
    Some(head)
}

#[cfg(test)]
#[path = "token_text_tests.rs"]
mod tests;
