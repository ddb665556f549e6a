//! The rows of projects and of the objects that they own, and the report of usage by project.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use sqlx::query_as;
use statemachine::State;
use statemachine::project::{OwnedObject, ProjectId};

use crate::database::Database;
use crate::follow::now_ms;
use crate::history::saturating_i64;
use crate::report::{Period, Report};
use crate::scope::ReportScope;
use crate::table::{from_columns, rows};

const MS_PER_HOUR: f64 = 3_600_000.0;
const MIB_PER_GIB: f64 = 1024.0;

rows! {
    ProjectRow in "project" by { project: i64, seq: i64, } with {
        at_ms: i64,
        name: String,
        vcpus_limit: Option<i64>,
        memory_mib_limit: Option<i64>,
        storage_bytes_limit: Option<i64>,
        removed: i64,
    }

    OwnerRow in "project_object" by { kind: String, object_id: String, seq: i64, } with {
        at_ms: i64,
        project: i64,
        removed: i64,
    }
}

pub(crate) fn project_row(state: &State, id: ProjectId, seq: i64, at_ms: i64) -> Option<ProjectRow> {
    let project = state.projects.get(&id)?;
    Some(ProjectRow {
        project: saturating_i64(id.0),
        seq,
        at_ms,
        name: project.name.clone(),
        vcpus_limit: project.quota.vcpus.map(saturating_i64),
        memory_mib_limit: project.quota.memory_mib.map(saturating_i64),
        storage_bytes_limit: project.quota.storage_bytes.map(saturating_i64),
        removed: 0,
    })
}

pub(crate) fn owner_row(state: &State, object: &OwnedObject, seq: i64, at_ms: i64) -> Option<OwnerRow> {
    let project = state.recorded_owner(object).filter(|project| state.projects.contains(project))?;
    let (kind, object_id) = match object {
        OwnedObject::Vm(id) => ("vm", id.to_string()),
        OwnedObject::Disk(id) => ("disk", id.to_string()),
        OwnedObject::Template(_) => ("template", object.name(state)?),
        OwnedObject::Pool(_) => ("pool", object.name(state)?),
        OwnedObject::Network(_) => ("network", object.name(state)?),
        OwnedObject::SecurityGroup(name) => ("security_group", name.clone()),
        OwnedObject::FloatingIp(ip) => ("floating_ip", ip.to_string()),
        OwnedObject::BackupSchedule(name) => ("backup_schedule", name.clone()),
        OwnedObject::Job(_) | OwnedObject::BackupTask(_) => return None,
    };
    Some(OwnerRow { kind: kind.to_owned(), object_id, seq, at_ms, project: saturating_i64(project.0), removed: 0 })
}

from_columns! {
    /// One size of a VM or a disk, and one period in which a project owned it. The two periods may not overlap.
    struct Allocation {
        project_id: i64,
        object_id: String,
        owned_from_ms: i64,
        owned_to_ms: i64,
        from_ms: i64,
        to_ms: i64,
        /// 0 for a disk.
        vcpus: i64,
        mib: i64,
    }
}

const ALLOCATIONS_SQL: &str = "SELECT o.project_id, o.object_id, o.from_ms AS owned_from_ms, \
            COALESCE(o.to_ms, $2) AS owned_to_ms, s.from_ms, COALESCE(s.to_ms, $2) AS to_ms, s.vcpus, s.mib \
     FROM v1_project_objects AS o \
     JOIN (SELECT 'vm' AS kind, vm_id AS id, vcpus, memory_mib AS mib, from_ms, to_ms FROM v1_vms WHERE removed = 0 \
           UNION ALL SELECT 'disk', disk_id, 0, COALESCE(size_mib, 0), from_ms, to_ms FROM v1_disks WHERE removed = 0) \
          AS s ON s.kind = o.kind AND s.id = o.object_id \
     WHERE s.from_ms < $2 AND COALESCE(s.to_ms, $2) > $1";

/// The last name of each project that existed in the period.
const PROJECT_NAMES_SQL: &str = "SELECT project_id, name FROM v1_projects WHERE to_ms IS NULL AND (removed = 0 OR from_ms > $1) \
     AND project_id IN (SELECT project FROM project WHERE at_ms < $2) ORDER BY name, project_id";

#[derive(Default)]
struct Usage {
    vms: BTreeSet<String>,
    vcpu_hours: f64,
    memory_gib_hours: f64,
    disk_gib_hours: f64,
}

impl Database {
    /// Reports the size of each project's VMs and disks, multiplied by the time for which it owned them. Stopped VMs
    /// count, as they do for a quota.
    pub async fn report_projects(&self, period: Period) -> anyhow::Result<Report> {
        self.projects_report(&ReportScope::default(), period).await
    }

    pub(crate) async fn projects_report(&self, scope: &ReportScope, period: Period) -> anyhow::Result<Report> {
        let (from_ms, to_ms) = (period.from_ms, period.to_ms.min(now_ms()));
        let allocations: Vec<Allocation> =
            query_as(ALLOCATIONS_SQL).bind(from_ms).bind(to_ms).fetch_all(self.pool()).await?;
        let mut totals: BTreeMap<i64, Usage> = BTreeMap::new();
        for allocation in allocations {
            let overlap_ms = to_ms.min(allocation.to_ms).min(allocation.owned_to_ms)
                - from_ms.max(allocation.from_ms).max(allocation.owned_from_ms);
            if overlap_ms <= 0 {
                continue;
            }
            let (usage, hours) = (totals.entry(allocation.project_id).or_default(), overlap_ms as f64 / MS_PER_HOUR);
            let gib_hours = allocation.mib as f64 / MIB_PER_GIB * hours;
            if allocation.vcpus == 0 {
                usage.disk_gib_hours += gib_hours;
            } else {
                usage.vcpu_hours += allocation.vcpus as f64 * hours;
                usage.memory_gib_hours += gib_hours;
                usage.vms.insert(allocation.object_id);
            }
        }
        let names: Vec<(i64, String)> =
            query_as(PROJECT_NAMES_SQL).bind(from_ms).bind(to_ms).fetch_all(self.pool()).await?;
        let rows = names.into_iter().filter(|(id, _)| scope.has_project(*id)).map(|(id, name)| {
            let Usage { vms, vcpu_hours, memory_gib_hours, disk_gib_hours } = totals.remove(&id).unwrap_or_default();
            vec![json!(name), json!(vms.len()), json!(vcpu_hours), json!(memory_gib_hours), json!(disk_gib_hours)]
        });
        let titles = vec!["project", "vms", "vcpu_hours", "memory_gib_hours", "disk_gib_hours"];
        Ok(Report { titles, rows: rows.collect() })
    }
}
