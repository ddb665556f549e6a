//! TLS failures that a wrong clock or an expired certificate causes.

use std::error::Error;
use std::io;

use jiff::Timestamp;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use thiserror::Error;

/// A certificate that is expired or not yet valid according to the verifier's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ValidityError {
    #[error("the current time is {now}, but the certificate expired at {end}")]
    Expired { now: Timestamp, end: Timestamp },
    #[error("the current time is {now}, but the certificate is not valid before {begin}")]
    NotYetValid { now: Timestamp, begin: Timestamp },
}

impl ValidityError {
    /// The current time according to the verifier's clock.
    pub fn now(self) -> Timestamp {
        match self {
            ValidityError::Expired { now, .. } | ValidityError::NotYetValid { now, .. } => now,
        }
    }

    /// Searches the causes of a connection error for a certificate validity error.
    pub fn find_in_chain(error: &(dyn Error + 'static)) -> Option<ValidityError> {
        let mut next = Some(error);
        while let Some(error) = next {
            // `io::Error::source` skips the error that it wraps.
            let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            if let Some(validity_error) = inner.and_then(|inner| ValidityError::find_in_chain(inner)) {
                return Some(validity_error);
            }
            if let Some(rustls::Error::InvalidCertificate(certificate_error)) = error.downcast_ref() {
                return ValidityError::from_certificate_error(certificate_error);
            }
            next = error.source();
        }
        None
    }

    fn from_certificate_error(error: &CertificateError) -> Option<ValidityError> {
        let to_timestamp = |time: &UnixTime| timestamp(time.as_secs().saturating_mul(1000));
        match error {
            CertificateError::ExpiredContext { time, not_after } => {
                Some(ValidityError::Expired { now: to_timestamp(time), end: to_timestamp(not_after) })
            }
            CertificateError::NotValidYetContext { time, not_before } => {
                Some(ValidityError::NotYetValid { now: to_timestamp(time), begin: to_timestamp(not_before) })
            }
            _ => None,
        }
    }
}

/// Converts Unix milliseconds. A wrong clock can exceed the supported range, so the result saturates.
pub fn timestamp(ms: u64) -> Timestamp {
    i64::try_from(ms / 1000).ok().and_then(|s| Timestamp::from_second(s).ok()).unwrap_or(Timestamp::MAX)
}
