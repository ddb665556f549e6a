//! Formats events as lines. Events are streamed, so the columns have fixed widths.

use std::collections::BTreeMap;

use hostd_api::describe::{EventDescription, NameHistory};
use hostd_api::display::{format_local_time, printable};
use hostd_api::event::{EventView, StateItem};
use serde::Serialize;
use serde_json::Value;
use statemachine::{Seq, names};

use crate::args::Format;
use crate::exit::Failure;
use crate::output::shows_internals;
use crate::output::yaml::to_string;

/// Maps entity IDs to names: `vm/<id>` to `vm/web1`.
#[derive(Debug, Default)]
pub(crate) struct EntityNames {
    names_by_entity: BTreeMap<String, String>,
}

impl EntityNames {
    pub(crate) fn insert(&mut self, entity: String, name: &str) {
        let Some((kind, _)) = entity.split_once('/') else { return };
        let named_entity = format!("{kind}/{name}");
        self.names_by_entity.insert(entity, named_entity);
    }

    /// Resolves user input, `vm/web1` or `vm/<id>`, to the ID form.
    pub(crate) fn resolve_name<'a>(&'a self, input: &'a str) -> &'a str {
        let normalized = names::to_nfc(input);
        let ignores_case = normalized.starts_with("host/") || normalized.starts_with("cluster/");
        let is_match = |named_entity: &str| {
            named_entity == normalized || ignores_case && named_entity.eq_ignore_ascii_case(&normalized)
        };
        self.names_by_entity.iter().find(|(_, named_entity)| is_match(named_entity)).map_or(input, |(entity, _)| entity)
    }

    fn display_name<'a>(&'a self, entity: &'a str) -> &'a str {
        self.names_by_entity.get(entity).map_or(entity, String::as_str)
    }

    /// `root@host/7` as `root@n2`.
    pub(crate) fn display_actor(&self, actor: &str) -> String {
        // A user's name may contain `@host/`, and without that part it could be another user's name.
        let (actor_prefix, entity) = match actor.split_once('@').filter(|_| !actor.starts_with("user/")) {
            Some((actor_prefix, entity)) => (format!("{actor_prefix}@"), entity),
            None => (String::new(), actor),
        };
        let named_entity = self.display_name(entity);
        match actor_prefix.is_empty() {
            true => named_entity.to_owned(),
            false => format!("{actor_prefix}{}", named_entity.strip_prefix("host/").unwrap_or(named_entity)),
        }
    }

    /// Records the name from an event that creates or renames an entity.
    fn record_event(&mut self, event: &EventView) {
        let name = match event.kind.as_str() {
            "SiteInitialised" | "DataCenterCreated" | "DataCenterChanged" | "ClusterCreated" | "ClusterChanged"
            | "VmDefined" | "VmRenamed" => event.data.get("name"),
            "HostJoined" => event.data.get("candidate").and_then(|candidate| candidate.get("name")),
            _ => None,
        };
        if let (Some(Value::String(name)), Some(entity)) = (name, event.entities.first()) {
            self.insert(entity.clone(), name);
        }
    }
}

/// Formats the items of an event stream.
pub(crate) struct EventFormatter {
    format: Format,
    names: EntityNames,
    /// For the events that come without a sentence, such as those of a dry run.
    history: NameHistory,
    needs_header: bool,
}

impl EventFormatter {
    pub(crate) fn new(format: Format, names: EntityNames) -> EventFormatter {
        let mut history = NameHistory::default();
        for (entity, named_entity) in &names.names_by_entity {
            if let Some(((noun, id), (_, name))) = entity.split_once('/').zip(named_entity.split_once('/')) {
                history.insert(noun, id, Seq::ZERO, name);
            }
        }
        EventFormatter { format, names, history, needs_header: format == Format::Table }
    }

    /// Records the names of the objects that the events create or rename.
    pub(crate) fn record_events(&mut self, events: &[EventView]) {
        events.iter().for_each(|event| self.history.record(event));
    }

    pub(crate) fn format_event(&mut self, event: &EventView) -> Result<String, Failure> {
        match self.format {
            Format::Table => {
                self.names.record_event(event);
                // The host's sentence also has the names of deleted objects.
                let description_text =
                    event.description.as_ref().map(|description| description.text.clone()).unwrap_or_else(|| {
                        self.history.record(event);
                        EventDescription::of(event, &self.history).text
                    });
                let actor = self.names.display_actor(&event.actor);
                let entities =
                    event.entities.iter().map(|entity| self.names.display_name(entity)).collect::<Vec<_>>().join(",");
                let line = format_line(
                    &event.seq.to_string(),
                    &format_local_time(event.at),
                    &event.kind,
                    &entities,
                    &actor,
                    &description_text,
                );
                Ok(self.with_header(line))
            }
            format => serialize_record(format, event),
        }
    }

    pub(crate) fn format_state(&mut self, item: &StateItem) -> Result<String, Failure> {
        if let Some(Value::String(name)) = item.data.get("name") {
            self.names.insert(item.entity.clone(), name);
        }
        match self.format {
            Format::Table => {
                let entity = self.names.display_name(&item.entity);
                let line = format_line(&item.seq.to_string(), "state", &item.kind, entity, "-", &describe_state(item));
                Ok(self.with_header(line))
            }
            format => serialize_record(format, item),
        }
    }

    fn with_header(&mut self, text: String) -> String {
        match std::mem::take(&mut self.needs_header) {
            true => format_line("SEQ", "TIME", "KIND", "ABOUT", "ACTOR", "WHAT") + &text,
            false => text,
        }
    }
}

fn describe_state(item: &StateItem) -> String {
    let text = |field: &str| item.data[field].as_str().unwrap_or_default();
    match (item.kind.as_str(), text("host_name")) {
        ("HostState", _) => format!("Host {} is {}", text("name"), text("status")),
        ("VmState", "") => format!("VM {} is {}", text("name"), text("status")),
        ("VmState", host) => format!("VM {} is {} on host {host}", text("name"), text("status")),
        ("SpmState", "") => format!("Data center {} has no SPM", text("data_center_name")),
        ("SpmState", host) => format!("Host {host} is the SPM of data center {}", text("data_center_name")),
        _ => item.entity.clone(),
    }
}

fn format_line(seq: &str, time: &str, kind: &str, entities: &str, actor: &str, description: &str) -> String {
    let line = match shows_internals() {
        true => format!("{seq:<7} {time:<19} {kind:<22} {entities:<24} {actor:<14} {description}"),
        false => format!("{seq:<7} {time:<19} {actor:<16} {description}"),
    };
    format!("{}\n", printable(line.trim_end()))
}

/// One document per record: JSON Lines, or a YAML stream.
fn serialize_record(format: Format, value: &impl Serialize) -> Result<String, Failure> {
    let text = match format {
        Format::Yaml => to_string(value).map(|text| format!("---\n{text}")).map_err(|e| e.to_string()),
        _ => serde_json::to_string(value).map(|text| text + "\n").map_err(|e| e.to_string()),
    };
    text.map_err(|why| Failure::Local(format!("cannot serialize the event: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_user_is_shown_unchanged() {
        let mut names = EntityNames::default();
        names.insert("host/7".to_owned(), "n2");
        assert_eq!(names.display_actor("root@host/7"), "root@n2");
        assert_eq!(names.display_actor("user/ann@host/example.com@sso"), "user/ann@host/example.com@sso");
    }
}
