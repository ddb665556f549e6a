//! A notification for a receiver: an event, and its human-readable summary for email and SNMP.

use hostd_api::display::{printable, summary};
use hostd_api::event::EventView;
use statemachine::{HostId, SiteId, State, VmId};

pub struct Notification<'a> {
    pub site: SiteId,
    pub site_name: String,
    pub event: &'a EventView,
    pub about: Vec<AffectedEntity>,
    pub unix_s: u64,
}

/// An entity that the event affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffectedEntity {
    /// `vm`, `host`, ...
    pub noun: String,
    pub id: String,
    /// The entity's name, or its id if the name is unknown.
    pub name: String,
}

/// The numbers are those of oVirt's notifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    Normal = 0,
    Warning = 1,
    Error = 2,
}

impl<'a> Notification<'a> {
    pub fn of(event: &'a EventView, state: &State, unix_s: u64) -> Notification<'a> {
        let (site, site_name) = state.site.as_ref().map(|site| (site.id, site.name.clone())).unwrap_or_default();
        let about = event.entities.iter().filter_map(|entity| AffectedEntity::of(entity, state)).collect();
        Notification { site, site_name, event, about, unix_s }
    }

    /// `VmObservedExit of vm web1, host n3`.
    pub fn headline(&self) -> String {
        let about: Vec<String> = self.about.iter().map(|about| format!("{} {}", about.noun, about.name)).collect();
        let of = if about.is_empty() { "" } else { " of " };
        printable(&format!("{}{of}{}", self.event.kind, about.join(", ")))
    }

    /// The event's other fields, on one line.
    pub fn details(&self) -> String {
        printable(&summary(&self.event.data, &self.event.entities))
    }

    pub fn severity(&self) -> Severity {
        let reason = self.event.data.get("reason").and_then(|reason| reason.as_str());
        match (self.event.kind.as_str(), reason) {
            ("HostUnreachable" | "HostFenced" | "VmObservedDiskFault", _) => Severity::Error,
            ("VmObservedExit", Some("guest_powered_off" | "powered_off")) => Severity::Normal,
            ("VmObservedExit", _) => Severity::Error,
            ("HostSuspected" | "HostRebooted" | "SiteRecovered" | "VmFailedOver" | "VmObservedUnwell", _) => {
                Severity::Warning
            }
            ("RequestFailed" | "SignInFailed" | "TotpCodeRejected" | "AuditRecordsDropped", _) => Severity::Warning,
            ("HostFirewallRestored" | "MigrationNetworkBypassed" | "ApiAddressFailed", _) => Severity::Warning,
            ("BackupFailed" | "DrillFailed", _) => Severity::Warning,
            ("HostNetworkChangeEnded", _) if self.event.data["failure"].is_null() => Severity::Normal,
            ("HostNetworkChangeEnded", _) => Severity::Warning,
            _ => Severity::Normal,
        }
    }
}

impl AffectedEntity {
    fn of(entity: &str, state: &State) -> Option<AffectedEntity> {
        let (noun, id) = entity.split_once('/')?;
        let name = match noun {
            "vm" => id.parse().ok().and_then(|id| state.vms.get(&VmId(id))).map(|vm| vm.name.clone()),
            "host" => id.parse().ok().and_then(|id| state.hosts.get(&HostId(id))).map(|host| host.name.clone()),
            _ => None,
        };
        Some(AffectedEntity { noun: noun.to_owned(), id: id.to_owned(), name: name.unwrap_or_else(|| id.to_owned()) })
    }
}
