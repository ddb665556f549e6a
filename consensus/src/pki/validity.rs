//! The validity period of a certificate, and the error outside it, which nearly always means a wrong clock.

use std::time::Duration;

pub use common::certificate_time::ValidityError;
use common::certificate_time::timestamp as at;
use rustls_pki_types::UnixTime;

use super::PkiError;

const RENEWAL_WINDOW_DIVISOR: u64 = 3;

/// Unix milliseconds, in whole seconds. Both ends are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before_ms: u64,
    pub not_after_ms: u64,
}

impl Validity {
    pub fn from_der(der: &[u8]) -> Result<Validity, PkiError> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der)
            .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
        let to_ms = |time: x509_parser::time::ASN1Time| time.timestamp().max(0) as u64 * 1000;
        let validity = certificate.validity();
        Ok(Validity { not_before_ms: to_ms(validity.not_before), not_after_ms: to_ms(validity.not_after) })
    }

    pub fn from_pem(pem: &str) -> Result<Validity, PkiError> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes())
            .map_err(|error| PkiError::BadCertificate { why: error.to_string() })?;
        Validity::from_der(&pem.contents)
    }

    /// Clamps `now_ms` to this period.
    pub fn clamp_ms(self, now_ms: u64) -> u64 {
        now_ms.max(self.not_before_ms).min(self.not_after_ms)
    }

    /// Like [`Validity::clamp_ms`], for rustls's time type.
    pub fn clamp_time(self, now: UnixTime) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.clamp_ms(now.as_secs().saturating_mul(1000))))
    }

    /// Fails if `now_ms` is outside the period.
    pub fn check(self, now_ms: u64) -> Result<(), ValidityError> {
        let now = at(now_ms);
        if now_ms < self.not_before_ms {
            return Err(ValidityError::NotYetValid { now, begin: at(self.not_before_ms) });
        }
        match now_ms / 1000 > self.not_after_ms / 1000 {
            true => Err(ValidityError::Expired { now, end: at(self.not_after_ms) }),
            false => Ok(()),
        }
    }

    /// True in the last third of `lifetime_ms`, and whenever the certificate is not valid.
    pub fn is_renewal_due(self, lifetime_ms: u64, now_ms: u64) -> bool {
        self.check(now_ms).is_err() || now_ms.saturating_add(lifetime_ms / RENEWAL_WINDOW_DIVISOR) >= self.not_after_ms
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustls::CertificateError;

    use super::*;

    const LIFE: Validity = Validity { not_before_ms: 10_000, not_after_ms: 40_000 };

    #[test]
    fn both_ends_are_inside_and_the_wrong_clock_is_named_with_both_times() {
        assert_eq!((LIFE.check(10_000), LIFE.check(40_999)), (Ok(()), Ok(())));
        let [early, late] = [9_999, 41_000].map(|now_ms| LIFE.check(now_ms).unwrap_err().to_string());
        assert_eq!(
            early,
            "the current time is 1970-01-01T00:00:09Z, but the certificate is not valid before 1970-01-01T00:00:10Z"
        );
        assert_eq!(
            late,
            "the current time is 1970-01-01T00:00:41Z, but the certificate expired at 1970-01-01T00:00:40Z"
        );
        assert_eq!([0, 20_000, 90_000].map(|now_ms| LIFE.clamp_ms(now_ms)), [10_000, 20_000, 40_000]);
    }

    #[test]
    fn renewal_is_due_in_the_last_third_and_while_the_certificate_is_not_good() {
        let due = [9_000, 10_000, 29_999, 30_000, 41_000].map(|now_ms| LIFE.is_renewal_due(30_000, now_ms));
        assert_eq!(due, [true, false, false, true, true]);
    }

    #[test]
    fn a_validity_error_is_found_in_nested_io_errors() {
        let time = |s| UnixTime::since_unix_epoch(std::time::Duration::from_secs(s));
        let expired = CertificateError::ExpiredContext { time: time(50), not_after: time(40) };
        let buried = io::Error::other(io::Error::other(rustls::Error::InvalidCertificate(expired)));
        assert_eq!(
            ValidityError::find_in_chain(&buried),
            Some(ValidityError::Expired { now: at(50_000), end: at(40_000) })
        );
        let other = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert_eq!(ValidityError::find_in_chain(&io::Error::other(other)), None);
    }
}
