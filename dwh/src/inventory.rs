//! The changes of storage domains, their disks, users, projects, NIC models, templates of VMs and host capabilities.

use std::collections::BTreeSet;

use hostd_api::uuids;
use sqlx::{Any, Transaction};
use statemachine::ids::TemplateId;
use statemachine::state::{Account, AnnotatedObject};
use statemachine::storage::{DiskId, DomainId, DomainPlace};
use statemachine::{HostId, State, VmId};

use crate::entity;
use crate::history::{api_name, push_all_changed, push_if_changed, saturating_i64};
use crate::projects::{OwnerRow, ProjectRow, owner_row, project_row};
use crate::rows::EntityRow;
use crate::table::{ConflictAction, rows, upsert};
use crate::tally::MINUTE_MS;

pub(crate) const TABLES: [&str; 9] = [
    "storage_domain",
    "storage_domain_space",
    "stored_disk",
    "site_user",
    "vm_nic_model",
    "project",
    "project_object",
    "host_capability",
    "vm_template",
];

rows! {
    DomainRow in "storage_domain" by { domain: String, seq: i64, } with {
        at_ms: i64,
        name: String,
        data_center: i64,
        storage_type: String,
        location: String,
        phase: String,
        removed: i64,
    }

    SpaceRow in "storage_domain_space" by { domain: String, seq: i64, } with {
        at_ms: i64,
        total_mib: i64,
        available_mib: i64,
    }

    DiskRow in "stored_disk" by { disk: String, seq: i64, } with {
        at_ms: i64,
        name: String,
        domain: String,
        content: String,
        /// `None` until its first volume exists, like the size.
        format: Option<String>,
        size_mib: Option<i64>,
        shareable: i64,
        removed: i64,
    }

    UserRow in "site_user" by { account: String, seq: i64, } with {
        at_ms: i64,
        uuid: String,
        directory: String,
        full_name: String,
        external_id: Option<String>,
        disabled: i64,
        removed: i64,
    }

    /// Extends the row of `vm_nic` with the same key. A virtio NIC has none.
    NicModelRow in "vm_nic_model" by { vm: String, nic: String, seq: i64, } with {
        model: String,
    }

    /// The id and the name are those that oVirt's API shows.
    VmTemplateRow in "vm_template" by { vm: String, seq: i64, } with {
        template: String,
        name: String,
    }

    CapabilityRow in "host_capability" by { host: i64, name: String, seq: i64, } with {
        at_ms: i64,
        status: String,
        detail: String,
        removed: i64,
    }
}

/// Rows that are not written yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inventory {
    pub(crate) entities: Vec<EntityRow>,
    pub(crate) domains: Vec<DomainRow>,
    pub(crate) space: Vec<SpaceRow>,
    pub(crate) disks: Vec<DiskRow>,
    pub(crate) users: Vec<UserRow>,
    pub(crate) nic_models: Vec<NicModelRow>,
    pub(crate) templates: Vec<VmTemplateRow>,
    pub(crate) projects: Vec<ProjectRow>,
    pub(crate) owners: Vec<OwnerRow>,
    pub(crate) capabilities: Vec<CapabilityRow>,
}

impl Inventory {
    pub(crate) fn is_empty(&self) -> bool {
        self.domains.is_empty()
            && self.space.is_empty()
            && self.disks.is_empty()
            && self.users.is_empty()
            && self.nic_models.is_empty()
            && self.templates.is_empty()
            && self.projects.is_empty()
            && self.owners.is_empty()
            && self.capabilities.is_empty()
    }

    /// Adds a row for everything that differs between the states before and after the batch `seq`.
    pub(crate) fn record(&mut self, before: &State, after: &State, seq: i64, at_ms: i64) {
        let mut domains: BTreeSet<DomainId> = before.domains.changed(&after.domains).copied().collect();
        domains.extend(before.domain_facts.changed(&after.domain_facts).copied());
        let mut disks: BTreeSet<DiskId> = before.disks.changed(&after.disks).copied().collect();
        // Volumes determine the size of their disk, and the free space of a block domain.
        for id in before.volumes.changed(&after.volumes) {
            for volume in [before.volumes.get(id), after.volumes.get(id)].into_iter().flatten() {
                domains.insert(volume.domain);
                disks.insert(volume.disk);
            }
        }
        for id in domains {
            let (old, new) = (domain_row(before, id, seq, at_ms), domain_row(after, id, seq, at_ms));
            if push_if_changed(&mut self.domains, old, new, |row| row.removed = 1) {
                self.entities.push(entity::entity_row(format!("domain/{id}"), id.0, None));
            }
            let (old, new) = (space_row(before, id, seq, at_ms), space_row(after, id, seq, at_ms));
            push_if_changed(&mut self.space, old, new, |row| (row.total_mib, row.available_mib) = (0, 0));
        }
        for id in disks {
            let (old, new) = (disk_row(before, id, seq, at_ms), disk_row(after, id, seq, at_ms));
            if push_if_changed(&mut self.disks, old, new, |row| row.removed = 1) {
                self.entities.push(entity::entity_row(format!("disk/{id}"), id.0, None));
            }
        }
        for object in before.annotations.changed(&after.annotations) {
            let AnnotatedObject::Vm(vm) = *object else { continue };
            let new = template_row(after, vm, seq);
            self.templates.extend(new.filter(|new| template_row(before, vm, seq).as_ref() != Some(new)));
        }
        for id in before.projects.changed(&after.projects) {
            let (old, new) = (project_row(before, *id, seq, at_ms), project_row(after, *id, seq, at_ms));
            push_if_changed(&mut self.projects, old, new, |row| row.removed = 1);
        }
        for object in before.owners.changed(&after.owners) {
            let (old, new) = (owner_row(before, object, seq, at_ms), owner_row(after, object, seq, at_ms));
            push_if_changed(&mut self.owners, old, new, |row| row.removed = 1);
        }
        for host in before.host_capabilities.changed(&after.host_capabilities) {
            let (old, new) = (capability_rows(before, *host, seq, at_ms), capability_rows(after, *host, seq, at_ms));
            push_all_changed(&mut self.capabilities, old, new, |row| row.removed = 1);
        }
        for account in before.users.changed(&after.users) {
            let (old, new) = (user_row(before, account, seq, at_ms), user_row(after, account, seq, at_ms));
            push_if_changed(&mut self.users, old, new, |row| row.removed = 1);
        }
    }

    pub(crate) async fn write(&self, transaction: &mut Transaction<'_, Any>) -> sqlx::Result<()> {
        upsert(transaction, &self.entities, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.domains, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.space, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.disks, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.nic_models, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.templates, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.projects, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.owners, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.capabilities, ConflictAction::DoNothing).await?;
        upsert(transaction, &self.users, ConflictAction::DoNothing).await
    }
}

/// Only the annotations of oVirt's API link a VM to its template.
fn template_row(state: &State, vm: VmId, seq: i64) -> Option<VmTemplateRow> {
    let id: TemplateId = state.annotations.get(&AnnotatedObject::Vm(vm))?.get("ovirt/template")?.parse().ok()?;
    let template_annotation =
        |key: &str| state.annotations.get(&AnnotatedObject::Site)?.get(&format!("ovirt/{id}/{key}"));
    let alias =
        template_annotation("@alias").and_then(|text| text.strip_prefix("template ")?.parse::<TemplateId>().ok());
    let name = template_annotation("name").unwrap_or(&state.templates.get(&id)?.name).clone();
    Some(VmTemplateRow { vm: vm.to_string(), seq, template: alias.unwrap_or(id).to_string(), name })
}

fn capability_rows(state: &State, host: HostId, seq: i64, at_ms: i64) -> Vec<(String, CapabilityRow)> {
    let rows = state.host_capabilities.get(&host).into_iter().flatten().map(|it| {
        let (name, status, detail) = (it.name.clone(), it.status.as_str().to_owned(), it.detail.clone());
        (it.name.clone(), CapabilityRow { host: saturating_i64(host.0), name, seq, at_ms, status, detail, removed: 0 })
    });
    rows.collect()
}

/// Copies the space of each domain at the end of a minute into the statistics, where hours and days are aggregated.
pub(crate) async fn write_domain_minute(transaction: &mut Transaction<'_, Any>, ends_ms: i64) -> sqlx::Result<()> {
    sqlx::query(
        "INSERT INTO storage_minute (at_ms, storage, ms, used_mib, available_mib) \
         SELECT $1, e.entity, $2, s.total_mib - s.available_mib, s.available_mib \
         FROM (SELECT domain, MAX(seq) AS seq FROM storage_domain_space WHERE at_ms <= $1 GROUP BY domain) AS newest \
         JOIN storage_domain_space AS s ON s.domain = newest.domain AND s.seq = newest.seq \
         JOIN entity AS e ON e.name = 'domain/' || s.domain \
         WHERE s.total_mib > 0 ORDER BY e.entity ON CONFLICT (at_ms, storage) DO NOTHING",
    )
    .bind(ends_ms)
    .bind(MINUTE_MS)
    .execute(&mut **transaction)
    .await?;
    Ok(())
}

fn domain_row(state: &State, id: DomainId, seq: i64, at_ms: i64) -> Option<DomainRow> {
    let domain = state.domains.get(&id)?;
    let (storage_type, location) = match &domain.location {
        DomainPlace::Local { path, .. } => ("local", path.clone()),
        DomainPlace::Shared { path } => ("shared", path.clone()),
        DomainPlace::Nfs { export, .. } => ("nfs", export.clone()),
        DomainPlace::Cephfs { file_system, path, .. } => ("cephfs", format!("{file_system}:{path}")),
        DomainPlace::Rbd { pool, image, .. } => ("rbd", format!("{pool}/{image}")),
        DomainPlace::Block { iscsi: Some(iscsi), .. } => ("iscsi", iscsi.target.clone()),
        DomainPlace::Block { luns, iscsi: None } => ("block", luns.join(" ")),
    };
    Some(DomainRow {
        domain: id.to_string(),
        seq,
        at_ms,
        name: domain.name.clone(),
        data_center: saturating_i64(domain.data_center.0),
        storage_type: storage_type.to_owned(),
        location,
        phase: api_name(domain.phase),
        removed: 0,
    })
}

fn space_row(state: &State, id: DomainId, seq: i64, at_ms: i64) -> Option<SpaceRow> {
    let space = state.domain_space(id)?;
    let (total_mib, available_mib) = (saturating_i64(space.total_bytes >> 20), saturating_i64(space.free_bytes >> 20));
    Some(SpaceRow { domain: id.to_string(), seq, at_ms, total_mib, available_mib })
}

fn disk_row(state: &State, id: DiskId, seq: i64, at_ms: i64) -> Option<DiskRow> {
    let disk = state.disks.get(&id)?;
    let top = disk.top.and_then(|top| state.volumes.get(&top));
    Some(DiskRow {
        disk: id.to_string(),
        seq,
        at_ms,
        name: disk.name.clone(),
        domain: disk.domain.to_string(),
        content: api_name(disk.content),
        format: top.map(|volume| api_name(volume.allocation.format())),
        size_mib: top.map(|volume| saturating_i64(volume.bytes.div_ceil(1 << 20))),
        shareable: i64::from(disk.shareable),
        removed: 0,
    })
}

fn user_row(state: &State, account: &Account, seq: i64, at_ms: i64) -> Option<UserRow> {
    let user = state.users.get(account)?;
    Some(UserRow {
        account: account.to_string(),
        seq,
        at_ms,
        uuid: uuids::from_name(&format!("user/{account}")).to_string(),
        directory: account.directory().to_owned(),
        full_name: user.full_name.clone(),
        external_id: user.subject.clone(),
        disabled: i64::from(user.disabled),
        removed: 0,
    })
}

#[cfg(test)]
mod tests {
    use statemachine::storage::Template;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_vm_gets_one_row_with_the_shown_id_of_its_template() {
        let (vm, id, alias) = (VmId(Uuid::from_u128(1)), TemplateId(Uuid::from_u128(2)), Uuid::from_u128(3));
        let (mut state, mut inventory) = (State::default(), Inventory::default());
        let template = Template { name: "base".to_owned(), version: 1, note: String::new(), spec: Default::default() };
        state.templates.insert(id, template);
        let of_site = [(format!("ovirt/{id}/@alias"), format!("template {alias}"))];
        state.annotations.insert(AnnotatedObject::Site, of_site.into());
        for (seq, kind) in [(7, "server"), (8, "desktop")] {
            let before = state.clone();
            let own = [("ovirt/template".to_owned(), id.to_string()), ("ovirt/type".to_owned(), kind.to_owned())];
            state.annotations.insert(AnnotatedObject::Vm(vm), own.into());
            inventory.record(&before, &state, seq, 0);
        }
        let row = VmTemplateRow { vm: vm.to_string(), seq: 7, template: alias.to_string(), name: "base".to_owned() };
        assert_eq!(inventory.templates, [row]);
    }
}
