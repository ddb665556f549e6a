//! The registrations through which hosts evict each other: SCSI-3 keys on LUNs (ADR 90), and clients of Ceph (ADR 93).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::DomainId;
use crate::event::ReleaseEvidence;
use crate::ids::{HostId, Seq};
use crate::reasons;
use crate::state::State;

/// The first two bytes of every key, `QR` in ASCII. They distinguish the hosts' keys from those of other software.
const KEY_PREFIX: u64 = 0x5152 << 48;
const KEY_MASK: u64 = (1 << 48) - 1;

/// What the log knows about the key of one host on the LUNs of one domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Registration {
    /// The host may register at any moment until it reports on the grant of this seq, so a preempt proves nothing.
    Granted(Seq),
    Reported(RegistrationStatus),
    /// The host cannot write, and stays so until its next grant.
    Evicted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RegistrationStatus {
    /// The key is on the domain's first `luns` LUNs. With `is_reserved`, they all reject writes from unregistered hosts.
    Registered {
        luns: u32,
        is_reserved: bool,
    },
    Failed {
        why: String,
    },
    /// The `address:port/nonce` of the only Ceph client through which the host can write to the domain.
    CephClient {
        address: String,
    },
}

pub fn is_host_key(key: u64) -> bool {
    key & !KEY_MASK == KEY_PREFIX
}

impl State {
    /// `None` if the domain does not use reservations. Keys change whenever they are turned on, so that a delayed
    /// command from before has an invalid one.
    pub fn reservation_key(&self, domain: DomainId, host: HostId) -> Option<u64> {
        let (site, since) = (self.site.as_ref()?.id, self.domain_reservations.get(&domain)?);
        let hash = blake3::hash(format!("{site} {since} {host}").as_bytes());
        Some(KEY_PREFIX | u64::from_be_bytes(*hash.as_bytes().first_chunk()?) & KEY_MASK)
    }

    pub fn registrations_on(&self, domain: DomainId) -> impl Iterator<Item = (HostId, &Registration)> {
        let entries = self.registrations.iter_from((domain, HostId::default()));
        entries
            .take_while(move |((entry_domain, _), _)| *entry_domain == domain)
            .map(|((_, host), entry)| (*host, entry))
    }

    /// Whether the LUNs are reserved, if the host is registered on all of them.
    fn is_reserved_if_registered(&self, domain: DomainId, host: HostId) -> Option<bool> {
        let lun_count = self.domains.get(&domain)?.layout.luns.len();
        match self.registrations.get(&(domain, host))? {
            Registration::Reported(RegistrationStatus::Registered { luns, is_reserved })
                if *luns as usize == lun_count =>
            {
                Some(*is_reserved)
            }
            // A blocklist entry needs no preparation.
            Registration::Reported(RegistrationStatus::CephClient { .. }) => Some(true),
            _ => None,
        }
    }

    pub fn is_on_ceph(&self, domain: DomainId) -> bool {
        self.domains.get(&domain).is_some_and(|it| it.location.ceph().is_some())
    }

    /// The address whose blocklist entry evicts the host.
    pub fn ceph_client(&self, domain: DomainId, host: HostId) -> Option<&str> {
        match self.registrations.get(&(domain, host))? {
            Registration::Reported(RegistrationStatus::CephClient { address }) => Some(address),
            _ => None,
        }
    }

    pub fn is_registered(&self, domain: DomainId, host: HostId) -> bool {
        self.is_reserved_if_registered(domain, host).is_some()
    }

    /// Whether a host has seen the reservation on all LUNs. That of an unreachable host may be out of date.
    pub fn is_reserved(&self, domain: DomainId) -> bool {
        let mut hosts = self.registrations_on(domain).filter(|(host, _)| !self.lost_hosts.contains(host));
        hosts.any(|(host, _)| self.is_reserved_if_registered(domain, host) == Some(true))
    }

    /// A reachable host that uses the domain and would lose write access if its LUNs were reserved now.
    pub fn unregistered_host(&self, domain: DomainId) -> Option<HostId> {
        let data_center = self.domains.get(&domain)?.data_center;
        let mut hosts = self.hosts.iter().filter(|(id, host)| {
            let is_up =
                crate::view::is_up(self, **id) && !host.is_witness() && !self.is_outside_data_center(**id, data_center);
            is_up && !self.domain_errors.contains(&(**id, domain))
        });
        hosts.find(|(id, _)| !self.is_registered(domain, **id)).map(|(id, _)| *id)
    }

    /// Whether the host, unreachable or not, has no process left from before.
    pub(crate) fn is_confirmed_powered_off(&self, host: HostId) -> bool {
        let evidence = self.lost_hosts.get(&host).and_then(|loss| loss.evidence);
        matches!(evidence, Some(ReleaseEvidence::Operator | ReleaseEvidence::Power))
    }

    /// Why the domain's reservation rejects the writes of this host.
    pub(super) fn registration_error(&self, domain: DomainId, name: &str, host: HostId) -> Option<String> {
        self.domain_reservations.get(&domain)?;
        match self.registrations.get(&(domain, host)) {
            Some(Registration::Evicted) => Some(reasons::host_evicted(&name)),
            // Ceph accepts the writes of unregistered clients.
            _ if self.is_on_ceph(domain) => None,
            Some(Registration::Reported(RegistrationStatus::Failed { why })) if self.is_reserved(domain) => {
                Some(reasons::registration_failed(&name, why))
            }
            None if self.is_reserved(domain) => Some(reasons::host_not_registered(&name)),
            _ => None,
        }
    }
}
