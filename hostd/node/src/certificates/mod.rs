//! This host's current certificates and its clock offset from the leader. [`crate::renewal`] updates them.

pub mod clock;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use consensus::pki::{Identity, PkiError, Validity, certificate_key_fingerprint};
use hostd_api::rows::Message;

use self::clock::ClockSkew;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// A certificate this close to expiry should have been renewed months ago, so it raises an alarm.
const EXPIRY_ALARM_MS: u64 = 30 * DAY_MS;

/// This host's certificates and the result of the last renewal check.
pub struct Certificates {
    directory: PathBuf,
    state: Mutex<CertificateState>,
    /// Serializes renewal checks, because two concurrent ones would get two certificates.
    pub(crate) renewal_lock: tokio::sync::Mutex<()>,
}

struct CertificateState {
    identity: Identity,
    /// `None` on the leader, and before the leader's first response.
    clock_skew: Option<ClockSkew>,
    /// The error of the last renewal check.
    last_error: Option<String>,
}

impl Certificates {
    pub fn new(directory: PathBuf, identity: Identity) -> Certificates {
        Certificates {
            directory,
            state: Mutex::new(CertificateState { identity, clock_skew: None, last_error: None }),
            renewal_lock: tokio::sync::Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, CertificateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The identity with the newest certificates.
    pub fn identity(&self) -> Identity {
        self.state().identity.clone()
    }

    /// Records the result of a renewal check.
    pub fn record_renewal_error(&self, last_error: Option<String>) {
        self.state().last_error = last_error;
    }

    /// Records a clock comparison with the leader and returns the previous one.
    pub fn replace_clock_skew(&self, clock_skew: Option<ClockSkew>) -> Option<ClockSkew> {
        std::mem::replace(&mut self.state().clock_skew, clock_skew)
    }

    /// Alarms for clock skew and for an invalid or expiring certificate.
    pub fn alarms(&self, now_ms: u64) -> Vec<Message> {
        let state = self.state();
        let mut alarms: Vec<Message> =
            state.clock_skew.as_ref().and_then(|clock_skew| clock_skew.alarm(now_ms)).into_iter().collect();
        let Ok(validity) = state.identity.validity() else { return alarms };
        let why = state.last_error.as_deref().unwrap_or("renewal is in progress");
        match validity.check(now_ms) {
            Err(time_error) => {
                let text = format!(
                    "the certificate of this host is not valid: {time_error}; hosts still accept it, but API clients \
                     reject it; if the clock is wrong, correct it (`timedatectl set-ntp true`); the certificate is \
                     renewed automatically ({why})"
                );
                let params = [("wrong", time_error.to_string()), ("why", why.to_owned())];
                alarms.push(Message::new("certificate-not-good", params, text));
            }
            Ok(()) if now_ms + EXPIRY_ALARM_MS > validity.not_after_ms => {
                let days = (validity.not_after_ms - now_ms.min(validity.not_after_ms)) / DAY_MS;
                let text =
                    format!("the certificate of this host expires in {days} days and has not been renewed: {why}");
                let params = [("days", days.to_string()), ("why", why.to_owned())];
                alarms.push(Message::new("certificate-expires", params, text));
            }
            Ok(()) => {}
        }
        alarms
    }

    /// Saves and activates new certificates. Each file is written atomically, and any mix of old and new files works
    /// because the keys are unchanged.
    pub fn install(&self, ca_pem: &str, certificate_pem: &str) -> Result<(), PkiError> {
        let mut state = self.state();
        let renewed = state.identity.renewed(ca_pem, certificate_pem)?;
        renewed.save(&self.directory)?;
        renewed.activate();
        state.identity = renewed;
        Ok(())
    }

    /// Installs a CA certificate if it has the same key as the current one and expires later.
    pub fn install_renewed_ca(&self, ca_pem: &str) -> Result<(), PkiError> {
        let identity = self.identity();
        let expiry_ms = |pem: &str| Validity::from_pem(pem).map(|validity| validity.not_after_ms);
        let is_same_key = certificate_key_fingerprint(ca_pem)? == certificate_key_fingerprint(identity.ca_pem())?;
        if !is_same_key || expiry_ms(ca_pem)? <= expiry_ms(identity.ca_pem())? {
            return Ok(());
        }
        self.install(ca_pem, identity.certificate_pem())?;
        tracing::info!("installed a renewed CA certificate with the same key");
        Ok(())
    }
}
