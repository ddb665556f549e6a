//! The names that objects had at each seq, including deleted and renamed objects.

use imbl::OrdMap;
use statemachine::state::TemplateKey;
use statemachine::{Batch, Seq, SiteId, State};

use super::template::{field, text_of};
use crate::event::EventView;

/// Clones share their memory, so each reader extends its own.
#[derive(Debug, Clone, Default)]
pub struct NameHistory {
    /// The history has every object from this seq to `head`. `None` if it has only some.
    start: Option<Seq>,
    head: Seq,
    records: OrdMap<(String, Seq), NameRecord>,
    /// The last recorded batch that moved an object between projects.
    owner_change: Option<Seq>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NameRecord {
    name: String,
    exists: bool,
}

/// The noun of the object that an event names or deletes, the field with its ID, and the field with its new name.
fn name_fields_of(kind: &str) -> Option<(&'static str, &'static str, Option<&'static str>)> {
    let (name, definition_name) = (Some("name"), Some("definition.name"));
    let (noun, id, name) = match kind {
        "VmDefined" | "VmRenamed" | "VmDeleted" => ("vm", "vm", name),
        "HostJoined" => ("host", "host", Some("candidate.name")),
        "HostRenamed" | "HostRemoved" => ("host", "host", name),
        "ClusterCreated" | "ClusterChanged" | "ClusterRemoved" => ("cluster", "cluster", name),
        "DataCenterCreated" | "DataCenterChanged" | "DataCenterRemoved" => ("data_center", "data_center", name),
        "ProjectDefined" | "ProjectRemoved" => ("project", "project", definition_name),
        "AffinityGroupDefined" | "AffinityGroupRemoved" => ("affinity_group", "group", definition_name),
        "DomainDefined" | "DomainRemoved" => ("domain", "domain", definition_name),
        "DiskDefined" | "DiskRemoved" => ("disk", "disk", definition_name),
        "SnapshotDefined" | "SnapshotRemoved" => ("snapshot", "snapshot", definition_name),
        "TemplateDefined" | "TemplateRemoved" => ("template", "template", definition_name),
        "JobOrdered" | "JobEnded" => ("job", "job", Some("definition.subject")),
        "BackupTaskOrdered" | "ObjectBackupOrdered" => ("backup_task", "task", Some("definition.work.backup.vm_name")),
        "TokenCreated" | "SignedIn" => ("token", "token", Some("note")),
        "TokenAssigned" => ("token_user", "token", Some("user")),
        "UserDefined" | "UserRemoved" => ("user", "user", Some("user")),
        "DirectoryDefined" | "DirectoryRemoved" => ("directory", "name", name),
        "CustomRoleDefined" | "CustomRoleRemoved" => ("custom_role", "name", name),
        "WebhookDefined" | "WebhookRemoved" => ("webhook", "name", name),
        "NetworkDefined" | "PhysicalNetworkDefined" | "NetworkRemoved" => ("network", "name", name),
        "SecurityGroupDefined" | "SecurityGroupRemoved" => ("security_group", "name", name),
        "AddressSetDefined" | "AddressSetRemoved" => ("address_set", "name", name),
        "InstanceTypeDefined" | "InstanceTypeRemoved" => ("instance_type", "name", name),
        "DeviceMappingDefined" | "DeviceMappingRemoved" => ("device_mapping", "name", name),
        "LunDefined" | "LunRemoved" => ("lun", "lun", Some("definition.name")),
        "ImageSourceDefined" | "ImageSourceRemoved" => ("image_source", "name", name),
        "PoolDefined" | "PoolRemoved" => ("pool", "name", name),
        "RepositoryDefined" | "RepositoryRemoved" => ("repository", "name", name),
        "BackupScheduleDefined" | "BackupScheduleRemoved" => ("backup_schedule", "name", name),
        _ => return None,
    };
    let is_deletion = ["Removed", "Deleted", "Ended"].iter().any(|suffix| kind.ends_with(*suffix));
    Some((noun, id, name.filter(|_| !is_deletion)))
}

/// A snapshot's ID is unique only within its VM.
fn id_of(event: &EventView, id_field: &str) -> String {
    let id = text_of(&event.data[id_field]);
    if id_field == "snapshot" { format!("{}/{id}", text_of(&event.data["vm"])) } else { id }
}

impl NameHistory {
    /// Former names are kept for at least this many batches, and at most twice as many.
    pub const WINDOW_BATCHES: u64 = 50_000;

    /// A history that starts with the state after batch `seq`.
    pub fn starting_at(state: &State, seq: Seq) -> NameHistory {
        let mut names = NameHistory { start: Some(seq), head: seq, ..NameHistory::default() };
        state.visit_names(&mut |kind, id, name| names.insert(kind.prefix(), &id.to_string(), seq, &name.to_string()));
        for ((vm, id), snapshot) in state.snapshots.iter() {
            names.insert("snapshot", &format!("{vm}/{id}"), seq, &snapshot.name);
        }
        for (token, user) in state.token_users.iter() {
            names.insert("token_user", &token.to_string(), seq, &user.to_string());
        }
        names
    }

    /// The newest recorded batch.
    pub fn head(&self) -> Seq {
        self.head
    }

    /// Sets the name of an object from `seq` on. An empty name hides it.
    pub fn insert(&mut self, noun: &str, id: &str, seq: Seq, name: &str) {
        match noun {
            // Roles and owners refer to all three by the same hash of the name.
            "template" | "pool" | "network" => {
                self.insert("key", &TemplateKey::from_name(name).0.to_string(), seq, name)
            }
            // A cluster is also a built-in project.
            "cluster" => self.insert("project", id, seq, name),
            _ => {}
        }
        // No event deletes these, so they expire like deleted objects.
        let exists = !matches!(noun, "token" | "token_user" | "backup_task");
        let (entity, record) = (format!("{noun}/{id}"), NameRecord { name: name.to_owned(), exists });
        if self.record_at(&entity, seq) != Some(&record) {
            self.records.insert((entity, seq), record);
        }
    }

    pub fn record_batch(&mut self, batch: &Batch) {
        if batch.events.iter().any(|event| name_fields_of(event.name()).is_some()) {
            EventView::of_batch(SiteId::default(), batch).iter().for_each(|event| self.record(event));
        }
        self.advance(batch.seq());
    }

    /// Events must come in order, but may repeat or precede those that the history started with.
    pub fn record(&mut self, event: &EventView) {
        self.advance(event.seq);
        if event.kind == "OwnerChanged" {
            self.owner_change = Some(event.seq);
        }
        let Some((noun, id_field, name_field)) = name_fields_of(&event.kind) else { return };
        let id = id_of(event, id_field);
        if let Some(path) = name_field {
            return self.insert(noun, &id, event.seq, &text_of(field(&event.data, path)));
        }
        let entity = format!("{noun}/{id}");
        let name = self.known_name(&entity, event.seq).or(event.data["name"].as_str()).unwrap_or_default().to_owned();
        self.records.insert((entity, event.seq), NameRecord { name, exists: false });
    }

    fn advance(&mut self, seq: Seq) {
        self.head = self.head.max(seq);
        if self.start.is_none_or(|start| self.head.0 - start.0 < 2 * Self::WINDOW_BATCHES) {
            return;
        }
        let start = Seq(self.head.0 - Self::WINDOW_BATCHES);
        for ((entity, seq), record) in std::mem::take(&mut self.records) {
            if seq > start || record.exists {
                self.records.insert((entity, seq.max(start)), record);
            } else {
                self.records.remove(&(entity, start));
            }
        }
        self.start = Some(start);
    }

    fn record_at(&self, entity: &str, seq: Seq) -> Option<&NameRecord> {
        let (key, record) = self.records.get_prev(&(entity.to_owned(), seq))?;
        (key.0 == entity).then_some(record)
    }

    /// The name of an entity such as `vm/<id>` after batch `seq`, or its last name if it was deleted by then.
    pub fn known_name(&self, entity: &str, seq: Seq) -> Option<&str> {
        self.record_at(entity, seq).map(|record| record.name.as_str()).filter(|name| !name.is_empty())
    }

    /// Uses the oldest known name for an event before the start of the history.
    pub(super) fn name(&self, entity: &str, seq: Seq) -> Option<&str> {
        // A project still reads such a batch after the object has left it, and the next owner may have renamed it.
        let may_leak = self.owner_change == Some(seq) && (entity.starts_with("vm/") || entity.starts_with("disk/"));
        let fallback_seq = self.start.filter(|start| seq < *start && !may_leak);
        self.known_name(entity, seq).or_else(|| self.known_name(entity, fallback_seq?))
    }

    pub(super) fn is_new(&self, event: &EventView) -> Option<bool> {
        let (noun, id_field, _) = name_fields_of(&event.kind).filter(|_| event.kind.ends_with("Defined"))?;
        let previous_seq = Seq(event.seq.0.checked_sub(1)?);
        match self.record_at(&format!("{noun}/{}", id_of(event, id_field)), previous_seq) {
            Some(record) => Some(!record.exists),
            None => self.start.is_some_and(|start| start <= previous_seq).then_some(true),
        }
    }
}
