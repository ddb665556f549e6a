//! Whether the key of a storage domain would survive the loss of any one host (ADR 92).

use super::DomainId;
use crate::backup::{Repository, RepositoryLocation};
use crate::ids::HostId;
use crate::reasons;
use crate::state::{Host, Liveness, Site, State};

/// From this level, hosts report their copy of the sealing keys, and the confirmation of a domain's key is recorded.
pub const KEY_COPIES_LEVEL: u32 = 14;

impl State {
    /// Whether the log shows that the host has the keys that decrypt the site's secrets. The leader has the CA key.
    pub fn holds_sealing_keys(&self, host: HostId) -> bool {
        let is_leader = self.leaders.get(&self.site_id()) == Some(&host);
        !self.is_witness(host) && (is_leader || self.sealing_key_holders.contains(&host))
    }

    /// Whether the domain's key, or the one that it will get, exists in two places. An unreachable host counts, so that
    /// its outage does not stop the creation of VMs.
    pub fn has_key_copy(&self, domain: DomainId) -> bool {
        self.has_key_copy_on(domain, |_| true)
    }

    /// Whether encrypted data depends on a key that only one reachable host has.
    pub fn is_key_at_risk(&self, domain: DomainId) -> bool {
        let mut encrypted = self.volumes.iter().filter(|(id, volume)| id.is_encrypted() && volume.domain == domain);
        self.domain_keys.contains(&domain)
            && !self.has_key_copy_on(domain, |host| host.liveness != Liveness::Unreachable)
            && encrypted.any(|(_, volume)| !self.is_drill_disk(volume.disk))
    }

    /// The reason, with the next step, for a domain whose key has no second copy.
    pub fn single_key_copy_reason(&self, domain_name: &str) -> String {
        match self.feature_level() >= KEY_COPIES_LEVEL {
            true => reasons::domain_key_single_copy(&domain_name),
            false => reasons::domain_key_single_copy_until_upgrade(&domain_name),
        }
    }

    fn has_key_copy_on(&self, domain: DomainId, is_counted: impl Fn(&Host) -> bool) -> bool {
        // Hosts of release 0.4 report nothing. Only voters have the keys there, and a smaller site has one voter.
        let has_unreported_voters =
            self.feature_level() < KEY_COPIES_LEVEL && self.hosts.len() >= usize::from(Site::DEFAULT_VOTERS);
        let holders = self.hosts.iter().filter(|(id, host)| {
            is_counted(host) && (self.holds_sealing_keys(**id) || has_unreported_voters && !host.is_witness())
        });
        holders.take(2).count() == 2 || self.is_key_confirmed(domain) || self.is_key_in_site_backup(domain)
    }

    fn is_key_confirmed(&self, domain: DomainId) -> bool {
        let key = self.domain_keys.get(&domain);
        key.is_some_and(|key| self.confirmed_domain_keys.get(&domain) == Some(&key.fingerprint))
    }

    /// A new key is derived from the current sealing key, so any backup since the last recovery covers it.
    fn is_key_in_site_backup(&self, domain: DomainId) -> bool {
        // A site on hold uploads nothing, and has its keys from a backup.
        if self.is_paused_after_restore() {
            return self.domain_keys.contains(&domain);
        }
        let recovered_at = self.site.as_ref().map(|site| site.recovered_at).unwrap_or_default();
        // On a site of one host, a directory may be on the very disk that has the key.
        let has_second_host = self.hosts.values().filter(|host| !host.is_witness()).nth(1).is_some();
        let survives_host_loss =
            |it: &Repository| has_second_host || !matches!(it.location, RepositoryLocation::Directory { .. });
        let mut usable_repositories = self
            .repositories
            .iter()
            .filter(|(_, it)| it.stores_site_backup && it.key_confirmed && survives_host_loss(it));
        usable_repositories.any(|(name, _)| {
            let status = self.site_backups.get(name);
            status.is_some_and(|it| it.stored_ms.is_some() && it.stored_seq >= recovered_at && it.error.is_none())
        })
    }
}
