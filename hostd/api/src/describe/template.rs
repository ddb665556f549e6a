//! Fills in a template. Inserted text is never parsed again.
//!
//! | syntax | result |
//! |---|---|
//! | `{definition.name}` | a field |
//! | `{@host:from}`, `{@vm}` | the name of the host in the field `from`, and of the VM in the field `vm` |
//! | `{FORMAT:FIELD}` | a field in one of the formats of `Renderer::placeholder` |
//! | `{saved}` | `created` or `updated`, or `saved` if the history is too short to know |
//! | `{details}` | the lists of a network event |
//! | `[: {why}]` | nothing if a placeholder in the brackets has no value |

use serde_json::Value;
use statemachine::Seq;
use uuid::Uuid;

use super::{NameHistory, SentencePart, network, request};
use crate::event::EventView;

pub(super) const UNKNOWN: &str = "(unknown)";
/// As in `quorate backup list`.
const SHORT_ID_CHARS: usize = 8;

#[derive(Clone, Copy)]
pub(super) struct Renderer<'a> {
    event: &'a EventView,
    names: &'a NameHistory,
    fields: &'a Value,
    /// The fields come from a request, which refers to an object by ID or by name.
    accepts_names: bool,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(event: &'a EventView, names: &'a NameHistory) -> Renderer<'a> {
        Renderer { event, names, fields: &event.data, accepts_names: false }
    }

    pub(super) fn render(&self, template: &str) -> Vec<SentencePart> {
        let mut parts: Vec<SentencePart> = Vec::new();
        for (index, section) in template.split(['[', ']']).enumerate() {
            let pieces = section.split(['{', '}']).enumerate().map(|(index, piece)| match index % 2 {
                0 => Some(vec![SentencePart::plain(piece)]),
                _ => self.placeholder(piece),
            });
            let (pieces, is_optional) = (pieces.collect::<Vec<_>>(), index % 2 == 1);
            if is_optional && pieces.contains(&None) {
                continue;
            }
            for part in pieces.into_iter().flat_map(|it| it.unwrap_or_else(|| vec![SentencePart::plain(UNKNOWN)])) {
                match parts.last_mut() {
                    Some(last) if last.entity.is_none() && part.entity.is_none() => last.text.push_str(&part.text),
                    _ if part.text.is_empty() => {}
                    _ => parts.push(part),
                }
            }
        }
        parts
    }

    fn placeholder(&self, placeholder: &str) -> Option<Vec<SentencePart>> {
        if let Some(reference) = placeholder.strip_prefix('@') {
            let (noun, path) = reference.split_once(':').unwrap_or((reference, reference));
            return Some(vec![self.name(noun, &text_of(field(self.fields, path)))?]);
        }
        let (format, path) = placeholder.split_once(':').unwrap_or(("", placeholder));
        let value = field(self.fields, path);
        let text = text_of(value);
        let text = match (format, path) {
            ("", "saved") => match self.names.is_new(self.event) {
                Some(true) => "created".to_owned(),
                Some(false) => "updated".to_owned(),
                None => "saved".to_owned(),
            },
            ("", "details") => network::details(self.event, self.names)?,
            ("", _) => text,
            ("words", _) => text.replace(['_', '-'], " "),
            ("short", _) => text.chars().take(SHORT_ID_CHARS).collect(),
            ("mib", _) => match value.as_u64()? {
                mib if mib.is_multiple_of(1024) => format!("{} GiB", mib / 1024),
                mib => format!("{mib} MiB"),
            },
            ("former", _) => {
                self.names.known_name(&format!("{path}/{text}"), Seq(self.event.seq.0.checked_sub(1)?))?.to_owned()
            }
            ("object", _) => return Some(self.object(value)),
            ("actor", _) => return Some(self.actor(&text)),
            ("request", _) => {
                let (template, segments) = request::phrase(&text);
                return Some(Renderer { fields: &segments, accepts_names: true, ..*self }.render(template));
            }
            _ => return None,
        };
        (!text.is_empty()).then(|| vec![SentencePart::plain(&text)])
    }

    fn name(&self, noun: &str, id: &str) -> Option<SentencePart> {
        let entity = format!("{noun}/{id}");
        match self.names.name(&entity, self.event.seq) {
            Some(name) => Some(SentencePart { entity: Some(entity), ..SentencePart::plain(name) }),
            None if self.accepts_names && !id.is_empty() && Uuid::parse_str(id).is_err() => {
                Some(SentencePart::plain(id))
            }
            None => None,
        }
    }

    /// A scope, a principal or an owned object, such as `{"vm": ID}`.
    fn object(&self, object: &Value) -> Vec<SentencePart> {
        let template = match text_of(object).as_str() {
            "site" => "the site",
            "vm" => "VM {@vm}",
            "disk" => "disk {@disk}",
            "cluster" => "cluster {@cluster}",
            "data_center" => "data center {@data_center}",
            "project" => "project {@project}",
            "domain" => "storage domain {@domain}",
            "template" => "template {@key:template}",
            "pool" => "pool {@key:pool}",
            "network" => "network {@key:network}",
            "security_group" => "security group {security_group}",
            "floating_ip" => "floating IP {floating_ip}",
            "backup_schedule" => "backup schedule {backup_schedule}",
            "job" => "job[ for {@job}]",
            "backup_task" => "backup task[ for {@backup_task}]",
            "user" => "user {user}",
            "group" => "group {group}",
            _ => UNKNOWN,
        };
        Renderer { fields: object, ..*self }.render(template)
    }

    pub(super) fn actor(&self, actor: &str) -> Vec<SentencePart> {
        let (kind, id) = actor.split_once('/').unwrap_or((actor, actor));
        let template = match kind {
            "root@host" => "root on {@host:id}",
            "duty@host" => "the leader {@host:id}",
            "host" => "host {@host:id}",
            // Notes are optional and not unique, and `quorate token delete` takes the number.
            "token" => "token {id}[ ({@token:id})]",
            "joiner" => "a joining host",
            "anonymous" => "an anonymous client",
            _ => "{id}",
        };
        let fields = serde_json::json!({ "id": id });
        Renderer { fields: &fields, ..*self }.render(template)
    }
}

/// The value at a path such as `definition.name`, or null.
pub(super) fn field<'a>(fields: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(fields, |value, name| &value[name])
}

/// Empty for a value that is not set. An enum variant with data gives its name.
pub(super) fn text_of(value: &Value) -> String {
    match value {
        Value::Null | Value::Bool(false) => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text_of).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => fields.keys().next().cloned().unwrap_or_default(),
        Value::Bool(true) | Value::Number(_) => value.to_string(),
    }
}
