//! A notification for a receiver: an event, and its sentence.

use hostd_api::describe::{EventDescription, NameHistory, describe_actor};
use hostd_api::event::EventView;
use statemachine::{Seq, SiteId, State};

const HEADLINE_MAX_CHARS: usize = 160;

pub struct Notification<'a> {
    pub site: SiteId,
    pub site_name: String,
    pub event: &'a EventView,
    pub description: String,
    pub actor: String,
    pub affected_entities: Vec<AffectedEntity>,
    pub unix_s: u64,
}

/// An entity that the event affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffectedEntity {
    /// `vm`, `host`, ...
    pub kind: String,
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
    pub fn new(event: &'a EventView, state: &State, names: &NameHistory, unix_s: u64) -> Notification<'a> {
        let (site, site_name) = state.site.as_ref().map(|site| (site.id, site.name.clone())).unwrap_or_default();
        let affected_entities =
            event.entities.iter().filter_map(|entity| AffectedEntity::resolve(entity, names, event.seq)).collect();
        let (description, actor) = (EventDescription::of(event, names).text, describe_actor(event, names));
        Notification { site, site_name, event, description, actor, affected_entities, unix_s }
    }

    /// The sentence, without its reason if that is too long for a subject line.
    pub fn headline(&self) -> &str {
        match self.description.split_once(": ") {
            Some((headline, _)) if self.description.chars().count() > HEADLINE_MAX_CHARS => headline,
            _ => &self.description,
        }
    }

    pub fn severity(&self) -> Severity {
        let reason = self.event.data.get("reason").and_then(|reason| reason.as_str());
        match (self.event.kind.as_str(), reason) {
            ("HostUnreachable" | "HostFenced" | "HostEvicted" | "VmObservedDiskFault", _) => Severity::Error,
            ("VmObservedExit", Some("guest_powered_off" | "powered_off")) => Severity::Normal,
            ("VmObservedExit", _) => Severity::Error,
            ("HostSuspected" | "HostRebooted" | "SiteRecovered" | "VmFailedOver" | "VmObservedUnwell", _) => {
                Severity::Warning
            }
            ("RequestFailed" | "SignInFailed" | "TotpCodeRejected" | "AuditRecordsDropped", _) => Severity::Warning,
            ("HostFirewallRestored" | "MigrationNetworkBypassed" | "ApiAddressFailed", _) => Severity::Warning,
            ("HostPowerSavingFailed" | "VmShutdownTimedOut", _) => Severity::Warning,
            ("BackupFailed" | "ObjectBackupFailed" | "DrillFailed", _) => Severity::Warning,
            ("NetworkPathsReported", _) if self.event.data["failures"] != serde_json::json!({}) => Severity::Warning,
            ("HostNetworkChangeEnded", _) if self.event.data["failure"].is_null() => Severity::Normal,
            ("HostNetworkChangeEnded", _) => Severity::Warning,
            ("ExternalEventRecorded", _) => match self.event.data["severity"].as_str() {
                Some("error" | "alert") => Severity::Error,
                Some("warning") => Severity::Warning,
                _ => Severity::Normal,
            },
            _ => Severity::Normal,
        }
    }
}

impl AffectedEntity {
    fn resolve(entity: &str, names: &NameHistory, seq: Seq) -> Option<AffectedEntity> {
        let (noun, id) = entity.split_once('/')?;
        let name = names.known_name(entity, seq).or_else(|| names.known_name(entity, names.head()));
        Some(AffectedEntity { kind: noun.to_owned(), id: id.to_owned(), name: name.unwrap_or(id).to_owned() })
    }
}
