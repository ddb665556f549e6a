//! The certificate that the portal and the API present for the site's own DNS names.
//!
//! The log has the chain and the encrypted key. Each host has a voter decrypt the key, keeps it only in memory, and
//! selects the certificate by SNI. Every other connection gets the host's own certificate, so other hosts, joins, and
//! clients that trust only the site's CA are unaffected.

mod pem;
mod validation;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use hostd_api::rows::Message;
use hostd_api::time;
use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use statemachine::state::SiteCertificate;
use statemachine::{HostId, State};

pub(crate) use self::validation::validate;
use crate::background::{Pass, PassResult, Task};
use crate::member::Member;
use crate::power::secrets;

const EXPIRY_ALARM_LIFETIME_DIVISOR: u64 = 4;
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The first attempts can fail because the voters have not applied the change yet.
const FAILURES_BEFORE_ALARM: u32 = 3;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const EXPIRY_ALARM_MS: u64 = 30 * DAY_MS;

/// The site certificate as this host serves it.
#[derive(Default)]
pub struct ServedCertificate(Mutex<Status>);

#[derive(Default)]
struct Status {
    /// The previous certificate stays until its replacement is loaded.
    loaded: Option<Arc<CertifiedKey>>,
    error: Option<String>,
}

impl ServedCertificate {
    fn status(&self) -> MutexGuard<'_, Status> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the listeners of `config` present the site certificate for its names.
    pub fn install(self: &Arc<Self>, config: &mut ServerConfig) {
        config.cert_resolver =
            Arc::new(Resolver { site_certificate: self.clone(), host_resolver: config.cert_resolver.clone() });
    }

    /// Loads each certificate that the log gets.
    pub(crate) fn task(self: Arc<Self>, member: Arc<Member>) -> Task {
        let (local_host, folds) = (member.local_host_id(), member.node().watch_fold());
        let loader = CertificateLoader { served: self, member, current: None, failures: 0 };
        Task::new("site-certificate", CHECK_INTERVAL, loader, |loader| loader.run_pass().boxed())
            .on_change_of(folds, move |fold| certificate_to_serve(&fold.state, local_host).cloned())
            .backoff(RETRY_DELAY, RETRY_DELAY)
    }

    pub(crate) fn alarms(&self, state: &State, now_ms: u64) -> Vec<Message> {
        let Some(certificate) = state.site_certificate() else { return Vec::new() };
        let not_loaded = self.status().error.clone().map(|why| {
            let text = format!("this host cannot load the site certificate: {why}");
            Message::new("site-certificate-not-loaded", [("why", why)], text)
        });
        expiry_alarm(certificate, now_ms).into_iter().chain(not_loaded).collect()
    }
}

struct CertificateLoader {
    served: Arc<ServedCertificate>,
    member: Arc<Member>,
    current: Option<SiteCertificate>,
    failures: u32,
}

impl CertificateLoader {
    async fn run_pass(&mut self) -> PassResult {
        let desired = certificate_to_serve(&self.member.current_fold().state, self.member.local_host_id()).cloned();
        if desired == self.current && self.failures == 0 {
            return Ok(Pass::Done);
        }
        let loaded = match &desired {
            Some(certificate) => load(&self.member, certificate).await.map(Some),
            None => Ok(None),
        };
        let loaded = loaded.inspect_err(|why| {
            self.failures = self.failures.saturating_add(1);
            self.served.status().error = (self.failures >= FAILURES_BEFORE_ALARM).then(|| why.clone());
        })?;
        tracing::info!(names = ?desired.as_ref().map(|it| &it.names), "the site certificate has changed");
        *self.served.status() = Status { loaded, error: None };
        (self.current, self.failures) = (desired, 0);
        Ok(Pass::Done)
    }
}

/// A witness often runs in a less trusted place, so it gets no private key.
fn certificate_to_serve(state: &State, host: HostId) -> Option<&SiteCertificate> {
    state.site_certificate().filter(|_| !state.is_witness(host))
}

async fn load(member: &Member, certificate: &SiteCertificate) -> Result<Arc<CertifiedKey>, String> {
    let key = pem::private_key(&secrets::fetch_site_certificate_key(member, &certificate.fingerprint).await?)?;
    let signer = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).map_err(|error| error.to_string())?;
    Ok(Arc::new(CertifiedKey::new(pem::certificates(&certificate.chain)?, signer)))
}

/// ACME clients renew when a third of the lifetime is left, so a short-lived certificate has an alarm in its last
/// quarter only.
fn expiry_alarm(certificate: &SiteCertificate, now_ms: u64) -> Option<Message> {
    let lifetime_ms = certificate.not_after_ms.saturating_sub(certificate.not_before_ms);
    if certificate.not_after_ms.saturating_sub(now_ms)
        > EXPIRY_ALARM_MS.min(lifetime_ms / EXPIRY_ALARM_LIFETIME_DIVISOR)
    {
        return None;
    }
    let (code, verb) = match now_ms > certificate.not_after_ms {
        true => ("site-certificate-expired", "expired"),
        false => ("site-certificate-expires", "expires"),
    };
    let (name, at) = (certificate.names.first().cloned().unwrap_or_default(), time::of_ms(certificate.not_after_ms));
    let text =
        format!("the site certificate for {name} {verb} at {at}; replace it with `quorate site certificate set`");
    Some(Message::new(code, [("name", name), ("at", at.to_string())], text))
}

struct Resolver {
    site_certificate: Arc<ServedCertificate>,
    host_resolver: Arc<dyn ResolvesServerCert>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let loaded = self.site_certificate.status().loaded.clone();
        let matching_certificate =
            loaded.filter(|loaded| hello.server_name().is_some_and(|name| is_valid_for_name(loaded, name)));
        matching_certificate.or_else(|| self.host_resolver.resolve(hello))
    }
}

fn is_valid_for_name(certificate: &CertifiedKey, name: &str) -> bool {
    let parsed = certificate.end_entity_cert().and_then(ParsedCertificate::try_from);
    matches!((parsed, ServerName::try_from(name)), (Ok(parsed), Ok(name))
        if rustls::client::verify_server_name(&parsed, &name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_starts_30_days_or_a_quarter_of_the_lifetime_before_the_expiry() {
        for (lifetime_days, day, expected) in [
            (365, 334, None),
            (365, 335, Some("site-certificate-expires")),
            (90, 67, None),
            (90, 68, Some("site-certificate-expires")),
            (6, 4, None),
            (6, 7, Some("site-certificate-expired")),
        ] {
            let certificate = SiteCertificate { not_after_ms: lifetime_days * DAY_MS, ..SiteCertificate::default() };
            let code = expiry_alarm(&certificate, day * DAY_MS).map(|alarm| alarm.code);
            assert_eq!(code.as_deref(), expected, "day {day} of {lifetime_days}");
        }
    }
}
