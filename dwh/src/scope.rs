//! Limits a report to the objects of some projects, for the time in which they owned them.

use std::collections::BTreeMap;

use sqlx::{AssertSqlSafe, query_as};
use statemachine::ProjectId;

use crate::database::Database;
use crate::history::saturating_i64;
use crate::table::from_columns;

/// Keeps the SQL `IN` list from being empty.
const NO_PROJECT_ID: i64 = -1;

from_columns! {
    /// A period in which one of the projects owned an object. Both ends are inclusive, so that it has the deletion.
    pub(crate) struct Ownership {
        kind: String,
        object_id: String,
        from_seq: i64,
        to_seq: i64,
        pub(crate) from_ms: i64,
        pub(crate) to_ms: i64,
    }
}

/// The default is the whole site, with any number of rows.
#[derive(Default)]
pub(crate) struct ReportScope {
    projects: Option<Vec<i64>>,
    /// By entity, such as `vm/ID`.
    ownerships: BTreeMap<String, Vec<Ownership>>,
    row_limit: Option<usize>,
}

impl ReportScope {
    pub(crate) async fn load(
        database: &Database,
        projects: Option<&[ProjectId]>,
        row_limit: Option<usize>,
    ) -> anyhow::Result<ReportScope> {
        let projects = projects.map(|ids| ids.iter().map(|id| saturating_i64(id.0)).collect());
        let mut scope = ReportScope { projects, ownerships: BTreeMap::new(), row_limit };
        if let Some(sql) = scope.ownerships_sql() {
            let ownerships: Vec<Ownership> = query_as(AssertSqlSafe(sql)).fetch_all(database.pool()).await?;
            for ownership in ownerships {
                scope
                    .ownerships
                    .entry(format!("{}/{}", ownership.kind, ownership.object_id))
                    .or_default()
                    .push(ownership);
            }
        }
        Ok(scope)
    }

    pub(crate) fn is_site(&self) -> bool {
        self.projects.is_none()
    }

    /// A report of events stops reading after this many.
    pub(crate) fn row_limit(&self) -> usize {
        self.row_limit.unwrap_or(usize::MAX)
    }

    pub(crate) fn has_project(&self, project: i64) -> bool {
        self.projects.as_ref().is_none_or(|projects| projects.contains(&project))
    }

    /// Whether an entity of an event in batch `seq` is in the scope.
    pub(crate) fn has_entity(&self, entity: &str, seq: i64) -> bool {
        self.is_site()
            || entity.strip_prefix("project/").and_then(|id| id.parse().ok()).is_some_and(|id| self.has_project(id))
            || self.ownerships_of(entity).iter().any(|it| (it.from_seq..=it.to_seq).contains(&seq))
    }

    /// `entities` is the column of the `event` table.
    pub(crate) fn has_event(&self, entities: &str, seq: i64) -> bool {
        self.is_site() || crate::entity_list::split(entities).iter().any(|entity| self.has_entity(entity, seq))
    }

    pub(crate) fn ownerships_of(&self, entity: &str) -> &[Ownership] {
        self.ownerships.get(entity).map(Vec::as_slice).unwrap_or_default()
    }

    /// A query with the columns of [`Ownership`]. `None` for the whole site.
    pub(crate) fn ownerships_sql(&self) -> Option<String> {
        // No project has the id -1, and SQL has no empty list.
        let ids: Vec<String> = self.projects.as_ref()?.iter().chain(&[NO_PROJECT_ID]).map(i64::to_string).collect();
        let (ids, open_end) = (ids.join(", "), i64::MAX);
        Some(format!(
            "SELECT * FROM (SELECT project, kind, object_id, removed, seq AS from_seq, at_ms AS from_ms, \
                    COALESCE(LEAD(seq) OVER (PARTITION BY kind, object_id ORDER BY seq), {open_end}) AS to_seq, \
                    COALESCE(LEAD(at_ms) OVER (PARTITION BY kind, object_id ORDER BY seq), {open_end}) AS to_ms \
                FROM project_object) AS periods WHERE removed = 0 AND project IN ({ids})"
        ))
    }

    /// A table like `v1_vm_names`. It omits the names that a VM got after it had left the projects.
    pub(crate) fn vm_names_sql(&self) -> String {
        let Some(ownerships) = self.ownerships_sql() else { return "v1_vm_names".to_owned() };
        format!(
            "(SELECT vm_id, name FROM \
                (SELECT vm.vm AS vm_id, vm.name, ROW_NUMBER() OVER (PARTITION BY vm.vm ORDER BY vm.seq DESC) AS age \
                 FROM vm JOIN ({ownerships}) AS owned ON owned.kind = 'vm' AND owned.object_id = vm.vm \
                 WHERE vm.seq < owned.to_seq) AS named WHERE age = 1)"
        )
    }

    /// By the id of the VM.
    pub(crate) async fn vm_names(&self, database: &Database) -> anyhow::Result<BTreeMap<String, String>> {
        let sql = format!("SELECT vm_id, name FROM {} AS names", self.vm_names_sql());
        let names: Vec<(String, String)> = query_as(AssertSqlSafe(sql)).fetch_all(database.pool()).await?;
        Ok(names.into_iter().collect())
    }
}
