//! Resolves the names in `--entity` and `--actor` to IDs, also those of deleted and renamed objects.
//!
//! An unknown name is only a warning, because scripts rely on exit code 0.

use std::collections::BTreeSet;

use hostd_api::describe::NameHistory;
use hostd_api::event::{EventsQuery, FILTER_TERMS_MAX, StartFrom};
use hostd_client::client::events::StreamItem;
use hostd_client::client::{Client, ClientError};
use serde_json::Value;
use statemachine::state::Account;
use statemachine::{VmId, names};

use super::lines::EntityNames;
use crate::common::collection::Collection;
use crate::output;

/// The entities that events identify by ID: the noun, its list unless [`EntityNames`] has it, and the events with its
/// names.
const ENTITY_KINDS: [(&str, Option<Collection>, &str); 10] = [
    ("vm", None, "VmDefined,VmRenamed,VmDeleted"),
    ("host", None, "HostJoined,HostRenamed,HostRemoved"),
    ("cluster", None, "ClusterCreated,ClusterChanged,ClusterRemoved"),
    ("project", None, "ProjectDefined,ProjectRemoved"),
    ("data_center", Some(Collection::DataCenters), "DataCenterCreated,DataCenterChanged,DataCenterRemoved"),
    ("disk", Some(Collection::Disks), "DiskDefined,DiskRemoved"),
    ("domain", Some(Collection::Domains), "DomainDefined,DomainRemoved"),
    ("template", Some(Collection::Templates), "TemplateDefined,TemplateRemoved"),
    ("lun", Some(Collection::Luns), "LunDefined,LunRemoved"),
    ("affinity_group", Some(Collection::AffinityGroups), "AffinityGroupDefined,AffinityGroupRemoved"),
];

pub(super) async fn resolve_terms(client: &Client, names: &EntityNames, input_terms: &[String]) -> Vec<String> {
    let mut terms = Vec::new();
    for term in input_terms {
        let actor_prefix =
            ["root@", "duty@"].into_iter().find(|actor_prefix| term.starts_with(*actor_prefix)).unwrap_or_default();
        let entity = &term[actor_prefix.len()..];
        let mut entities = match names.resolve_name(entity) {
            current if current != entity => vec![current.to_owned()],
            _ => find_entities(client, entity).await.unwrap_or_else(|| vec![entity.to_owned()]),
        };
        let limit = (FILTER_TERMS_MAX / input_terms.len()).max(1);
        if entities.len() > limit {
            output::warn(&format!("warning: {term} matches {} objects; showing the last {limit}", entities.len()));
            entities = entities.split_off(entities.len() - limit);
        }
        terms.extend(entities.iter().map(|entity| format!("{actor_prefix}{entity}")));
    }
    terms
}

/// The existing objects with this name, or else those that once had it. `None` leaves the term as it was typed.
async fn find_entities(client: &Client, entity: &str) -> Option<Vec<String>> {
    let (entity_kind, name) = entity.split_once('/')?;
    if entity_kind == "user" {
        let user = Account::user(name).ok()?.to_string();
        if list_by_name(client, Collection::Users, &user).await?.is_empty() {
            output::warn(&format!("warning: user {user} does not exist now; see `quorate user list`"));
        }
        return None;
    }
    let (_, collection, kinds) = ENTITY_KINDS.into_iter().find(|(kind, ..)| *kind == entity_kind)?;
    let is_id = match entity_kind {
        "vm" | "disk" | "domain" | "template" | "lun" => name.parse::<VmId>().is_ok(),
        _ => name.parse::<u64>().is_ok(),
    };
    if is_id {
        return None;
    }
    let (name, version) = match name.split_once('@').map(|(name, version)| (name, version.parse::<u64>())) {
        Some((name, Ok(version))) if entity_kind == "template" => (name, Some(version)),
        _ => (name, None),
    };
    let name = names::to_nfc(name);
    if let Some(collection) = collection
        && let Some(mut items) = list_by_name(client, collection, &name).await
    {
        items.retain(|item| has_version(item, version));
        if !items.is_empty() {
            return Some(
                items
                    .iter()
                    .map(|item| format!("{entity_kind}/{}", hostd_api::report::format_cell(&item["id"])))
                    .collect(),
            );
        }
    }
    let why = match find_by_former_name(client, entity_kind, &name, version, kinds).await {
        Ok(entities) if !entities.is_empty() => return Some(entities),
        Ok(_) => "no object that you can see has this name, or had it in the retained events".to_owned(),
        Err(error) => error.to_string(),
    };
    output::warn(&format!("warning: cannot find {entity}: {why}"));
    None
}

fn has_version(template: &Value, version: Option<u64>) -> bool {
    version.is_none_or(|version| template["version"] == version)
}

/// `None` if the caller cannot read the list.
async fn list_by_name(client: &Client, collection: Collection, name: &str) -> Option<Vec<Value>> {
    let list = client.call(collection.list::<Value>()).await.ok()?;
    Some(list.items.into_iter().filter(|item| item["name"] == name).collect())
}

/// Oldest first.
async fn find_by_former_name(
    client: &Client,
    entity_kind: &str,
    name: &str,
    version: Option<u64>,
    kinds: &str,
) -> Result<Vec<String>, ClientError> {
    let (from, kind) = (Some(StartFrom::Oldest), Some(kinds.to_owned()));
    let mut stream = client.events(EventsQuery { from, kind, follow: Some(false), ..EventsQuery::default() }).await?;
    let (mut entities, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some(item) = stream.next().await? {
        let StreamItem::Event(event) = item else { continue };
        if !has_version(&event.data["definition"], version) {
            continue;
        }
        let mut history = NameHistory::default();
        history.record(&event);
        for entity in event.entities.iter().filter(|entity| entity.starts_with(entity_kind)) {
            if history.known_name(entity, event.seq) == Some(name) && seen.insert(entity.clone()) {
                entities.push(entity.clone());
            }
        }
    }
    Ok(entities)
}
