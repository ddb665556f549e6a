//! The changes that users made.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, future};
use hostd_api::report::ReportSeries;
use jiff::Timestamp;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, query_as};
use statemachine::state::{PoolKey, TemplateKey};

use super::sentences::EventDescriptions;
use super::{Period, Report};
use crate::database::Database;
use crate::scope::ReportScope;
use crate::series;
use crate::table::from_columns;

/// The SQL condition for the events that users caused.
pub(super) const BY_USER_SQL: &str = "(actor LIKE 'root@%' OR actor LIKE 'token/%' OR actor LIKE 'user/%')";

/// Details that the kind and the entities of an event do not show. `names` has the templates and pools by their keys.
fn change_detail(kind: &str, data: &str, names: &BTreeMap<String, String>) -> Option<String> {
    let data: Value = serde_json::from_str(data).ok()?;
    let definition = &data["definition"];
    match kind {
        "UserDefined" => definition["disabled"].as_bool()?.then(|| "disabled".to_owned()),
        "JobOrdered" => Some(format!("{} {}", definition["kind"].as_str()?, definition["subject"].as_str()?)),
        _ => {
            let (principal_kind, account) = data["principal"].as_object()?.iter().next()?;
            // The other scopes are entities of the event.
            let scope = ["template", "pool"].into_iter().find_map(|scope_kind| {
                let key = data["scope"][scope_kind].as_str()?;
                Some(format!(
                    " on {scope_kind} {}",
                    names.get(&format!("{scope_kind}/{key}")).map_or(key, String::as_str)
                ))
            });
            let scope = scope.unwrap_or_default();
            Some(format!("{principal_kind} {}, role {}{scope}", account.as_str()?, data["role"].as_str()?))
        }
    }
}

/// The key by which a role refers to the template or pool of an event, and its name.
fn scope_name(kind: &str, data: &str) -> Option<(String, String)> {
    let data: Value = serde_json::from_str(data).ok()?;
    let name = data["name"].as_str().or_else(|| data["definition"]["name"].as_str())?;
    let key = match kind.starts_with("Pool") {
        true => format!("pool/{}", PoolKey::from_name(name).0),
        false => format!("template/{}", TemplateKey::from_name(name).0),
    };
    Some((key, name.to_owned()))
}

impl Database {
    /// Reports the changes made by users, oldest first.
    pub async fn report_changes(&self, period: Period) -> anyhow::Result<Report> {
        Ok(self.changes_report(&ReportScope::default(), period).await?.0)
    }

    pub(crate) async fn changes_report(
        &self,
        scope: &ReportScope,
        period: Period,
    ) -> anyhow::Result<(Report, ReportSeries)> {
        from_columns! {
            struct Event {
                seq: i64,
                position: i64,
                at_ms: i64,
                kind: String,
                actor: String,
                address: Option<String>,
                entities: String,
                /// Empty unless [`change_detail`] reads it.
                data: String,
            }
        }
        // These can name another tenant, as the caller or as the subject of a job.
        let is_site_only = |event: &Event| matches!(event.kind.as_str(), "RequestFailed" | "JobOrdered");
        let is_shown = |it: &Event| scope.is_site() || !is_site_only(it) && scope.has_event(&it.entities, it.seq);
        let events: Vec<Event> = query_as::<_, Event>(AssertSqlSafe(format!(
            "SELECT seq, position, at_ms, kind, actor, address, entities, \
                    CASE WHEN kind IN ('RoleGranted', 'RoleRevoked', 'UserDefined', 'JobOrdered') THEN data ELSE '' END AS data \
             FROM event WHERE at_ms >= $1 AND at_ms < $2 AND {BY_USER_SQL} \
             ORDER BY seq, position"
        )))
        .bind(period.from_ms)
        .bind(period.to_ms)
        .fetch(self.pool())
        .try_filter(|event| future::ready(is_shown(event)))
        .take(scope.row_limit())
        .try_collect()
        .await?;
        let mut descriptions: EventDescriptions =
            events.iter().map(|event| ((event.seq, event.position), None)).collect();
        self.describe_events(scope, &mut descriptions).await?;
        let counts = series::change_count_series(events.iter().map(|event| event.at_ms), period);
        let names_sql = "SELECT 'host/' || host_id AS id, name FROM v1_host_names \
                     UNION ALL SELECT 'project/' || project_id, name FROM v1_projects WHERE to_ms IS NULL";
        let names: Vec<(String, String)> = query_as(names_sql).fetch_all(self.pool()).await?;
        let mut names: BTreeMap<String, String> = names.into_iter().collect();
        names.extend(
            scope.vm_names(self).await?.into_iter().map(|(id, display_name)| (format!("vm/{id}"), display_name)),
        );
        let scopes = "SELECT kind, data FROM event WHERE kind IN ('TemplateDefined', 'TemplateRemoved', 'PoolDefined', 'PoolRemoved')";
        let scopes: Vec<(String, String)> = query_as(scopes).fetch_all(self.pool()).await?;
        let scopes: BTreeMap<String, String> =
            scopes.iter().filter_map(|(kind, data)| scope_name(kind, data)).collect();
        let display_name = |entity: &str| match (names.get(entity), entity.split_once('/')) {
            (Some(display_name), Some((kind, _))) => format!("{kind} {display_name}"),
            _ => entity.replace('/', " "),
        };
        let rows = events.into_iter().zip(descriptions.into_values()).map(|(event, description)| {
            let at = Timestamp::from_millisecond(event.at_ms).map(|at| at.to_string()).unwrap_or_default();
            let mut entities = crate::entity_list::split(&event.entities);
            entities.retain(|entity| scope.has_entity(entity, event.seq));
            let subjects: Vec<String> = entities.iter().map(String::as_str).map(display_name).collect();
            let (subjects, detail) = (subjects.join(", "), change_detail(&event.kind, &event.data, &scopes));
            vec![
                json!(at),
                json!(event.actor),
                json!(event.kind),
                json!(subjects),
                json!(event.address),
                json!(detail),
                json!(description),
            ]
        });
        let titles = vec!["at", "who", "what", "about", "address", "detail", "description"];
        Ok((Report { titles, rows: rows.collect() }, counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_on_a_template_or_pool_names_its_scope() {
        let names: BTreeMap<String, String> = [
            scope_name("TemplateDefined", r#"{"definition": {"name": "base"}}"#).unwrap(),
            scope_name("PoolDefined", r#"{"name": "lab"}"#).unwrap(),
        ]
        .into();
        let detail = |scope: statemachine::state::Scope| {
            let data = json!({"principal": {"user": "ann@local"}, "role": "admin", "scope": scope});
            change_detail("RoleRevoked", &data.to_string(), &names).unwrap()
        };
        use statemachine::state::Scope::{Pool, Site, Template};
        assert_eq!(detail(Template(TemplateKey::from_name("base"))), "user ann@local, role admin on template base");
        assert_eq!(detail(Pool(PoolKey::from_name("lab"))), "user ann@local, role admin on pool lab");
        assert_eq!(detail(Site), "user ann@local, role admin");
    }
}
