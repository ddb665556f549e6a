//! The event stream (docs/reference/events.md): `GET /v1/events`, Server-Sent Events.
//!
//! | SSE `event:` | `data:` | `id:` | meaning |
//! |---|---|---|---|
//! | `event` | [`EventView`] | cursor | a decision or an observation |
//! | `state` | [`StateItem`] | none | `from=state`: one entity at the snapshot's seq |
//! | `synced` | [`StreamPosition`] | cursor | `from=state`: the snapshot is complete, live events follow |
//! | `bookmark` | [`StreamPosition`] | cursor | all matching events up to here were sent; at least every 5 s |
//! | `end` | [`StreamPosition`] | cursor | `follow=false`: the head at the time of the request is reached |
//! | `closed` | [`crate::Problem`] | cursor | why the server ends the stream; the cursor resumes it without a gap |
//!
//! A `state` item deliberately has no id: a client that disconnects before `synced` must restart with `from=state`.

use std::net::IpAddr;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statemachine::command::Actor;
use statemachine::entity::EntityKind;
use statemachine::event::{SnapshotDefined, TemplateDefined, VmDefined, VmSpecChanged};
use statemachine::state::{Account, VmSpec};
use statemachine::storage::{Snapshot, Template};
use statemachine::{Batch, Event, HostId, Seq, SiteId, State};
use thiserror::Error;
use utoipa::{IntoParams, ToSchema};

use crate::cursor::Cursor;
use crate::event_schema::{EventData, StateData};
use crate::host::{HostView, SpmView};
use crate::sentence::EventDescription;
use crate::time;
use crate::vm::VmView;

const HASH_BYTES: usize = 32;
const ECHOED_TERM_MAX_CHARS: usize = 80;

/// An idle stream sends a bookmark at least this often.
pub const BOOKMARK_INTERVAL_MS: u64 = 5_000;
/// Event kinds that contain the hash of a secret.
const KINDS_WITH_SECRET_HASH: [&str; 2] = ["TokenCreated", "SignedIn"];
const SECRET_HASH_FIELD: &str = "secret_hash";
/// Maximum number of terms in one filter.
pub const FILTER_TERMS_MAX: usize = 64;

pub const SSE_EVENT: &str = "event";
pub const SSE_STATE: &str = "state";
pub const SSE_SYNCED: &str = "synced";
pub const SSE_BOOKMARK: &str = "bookmark";
pub const SSE_END: &str = "end";
pub const SSE_CLOSED: &str = "closed";

/// Query of `GET /v1/events`. The `Last-Event-ID` header overrides `after`, because a browser repeats its URL when it
/// reconnects. Unknown parameters are rejected.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Resume after this cursor. Cannot be combined with `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Resume after the batch with this seq, or at the oldest retained batch. A seq beyond the newest acts as
    /// `from=now`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<u64>)]
    pub after_seq: Option<Seq>,
    /// Where to start without a cursor. Default: `now`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub from: Option<StartFrom>,
    /// Kinds, separated by commas: `VmPermitGranted,VmObservedExit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Entities, separated by commas: `vm/<id>`, `host/<id>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
    /// Actors, separated by commas: `user/<name>`, `token/<id>`, `root@host/<id>`, `host/<id>`, `duty@host/<id>`, `joiner`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// `false`: end at the head that the log had when the request arrived. Default `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follow: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StartFrom {
    Oldest,
    Now,
    /// Synthetic `state` items for the current state, then live events.
    State,
}

/// One event of one batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// Pass this as `after` to resume after this event.
    #[schema(value_type = String)]
    pub cursor: Cursor,
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// Index of the event in its batch.
    pub position: u32,
    /// Log time, which never runs backwards.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    #[schema(example = "VmPermitGranted")]
    pub kind: String,
    /// The affected entities: `vm/<id>`, `host/<id>`, ...
    pub entities: Vec<String>,
    /// The requester: `user/<name>`, `token/<id>`, `root@host/<id>`, `host/<id>`, `duty@host/<id>`, `joiner`.
    pub actor: String,
    /// The host whose API or agent received the command.
    #[schema(value_type = u64)]
    pub origin: HostId,
    /// The client address of a request that was authenticated with a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "192.0.2.7", nullable = false)]
    pub address: Option<IpAddr>,
    /// The request's idempotency key, chosen by the client or by the receiving host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub request: Option<String>,
    #[schema(value_type = EventData, inline)]
    pub data: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub description: Option<Box<EventDescription>>,
}

impl EventView {
    /// `SEQ.POSITION`, followed by the id of the history once `site` was recovered, because seqs may then repeat.
    pub fn unique_id(&self, site: SiteId) -> String {
        let site_suffix = if self.cursor.site == site { String::new() } else { format!(".{}", self.cursor.site) };
        format!("{}.{}{site_suffix}", self.seq, self.position)
    }

    /// All events of a batch, in order.
    pub fn of_batch(site: SiteId, batch: &Batch) -> Vec<EventView> {
        let seq = batch.seq();
        let actor = actor_name(&batch.actor);
        let views = batch.events.iter().zip(0..).map(|(event, position)| EventView {
            cursor: Cursor { site, seq, position },
            seq,
            position,
            at: time::of_ms(batch.stamp.at_ms),
            kind: event.name().to_owned(),
            entities: event.entities(),
            actor: actor.clone(),
            origin: batch.origin,
            address: batch.actor.address(),
            request: batch.idempotency.as_ref().map(|idempotency| idempotency.key.clone()),
            data: data_of(event),
            description: None,
        });
        views.collect()
    }
}

impl EventView {
    /// Decodes the event, for clients that fold the stream as hosts do. It is complete, except that the hash of a
    /// token's secret is zeroed, encrypted secrets are empty, and user data and unattend files are masked.
    pub fn event(&self) -> Result<Event, serde_json::Error> {
        let mut data = self.data.clone();
        let mut names_nics = false;
        if let Value::Object(fields) = &mut data {
            names_nics = fields.remove(NAMES_NICS_FIELD).is_some();
            if KINDS_WITH_SECRET_HASH.contains(&self.kind.as_str()) {
                fields.insert(SECRET_HASH_FIELD.to_owned(), vec![0u8; HASH_BYTES].into());
            }
        }
        let mut event = serde_json::from_value(Value::Object([(self.kind.clone(), data)].into_iter().collect()))?;
        if let Event::VmDefined(VmDefined { spec, .. })
        | Event::VmSpecChanged(VmSpecChanged { spec, .. })
        | Event::SnapshotDefined(SnapshotDefined { definition: Snapshot { spec, .. }, .. })
        | Event::TemplateDefined(TemplateDefined { definition: Template { spec, .. }, .. }) = &mut event
        {
            Arc::make_mut(spec).names_cards = names_nics;
        }
        Ok(event)
    }
}

/// The actor's name in streams and filters.
pub fn actor_name(actor: &Actor) -> String {
    match actor {
        Actor::Root(host) => format!("root@host/{host}"),
        Actor::Token(token) | Actor::TokenFrom(token, _) => format!("token/{token}"),
        Actor::User { name, .. } => format!("user/{name}"),
        Actor::Host(host) => format!("host/{host}"),
        Actor::LeaderTask(host) => format!("duty@host/{host}"),
        Actor::JoiningHost => "joiner".to_owned(),
    }
}

/// Event field that is present if the spec's `names_cards` is set. The spec's JSON omits the flag, because older
/// readers would reject it.
const NAMES_NICS_FIELD: &str = "names_cards";

fn data_of(event: &Event) -> Value {
    // Externally tagged: {"VmDefined": {...}}; the name is `kind` already. Encoding a plain enum to a value cannot fail.
    let tagged = serde_json::to_value(event.clone().redacted()).unwrap_or_default();
    let Value::Object(fields) = tagged else { return Value::Null };
    let mut data = fields.into_iter().next().map(|(_, data)| data).unwrap_or_default();
    if let Value::Object(fields) = &mut data {
        // Stream clients have no use for the hash.
        fields.remove(SECRET_HASH_FIELD);
        if spec_of(event).is_some_and(|spec| spec.names_cards) {
            fields.insert(NAMES_NICS_FIELD.to_owned(), true.into());
        }
    }
    // This event has no hash, but a WireGuard key and sets of host ids that can look like one.
    if !matches!(event, Event::HostOverlayChanged(_)) {
        hashes_to_hex(&mut data);
    }
    data
}

fn spec_of(event: &Event) -> Option<&VmSpec> {
    match event {
        Event::VmDefined(VmDefined { spec, .. })
        | Event::VmSpecChanged(VmSpecChanged { spec, .. })
        | Event::SnapshotDefined(SnapshotDefined { definition: Snapshot { spec, .. }, .. })
        | Event::TemplateDefined(TemplateDefined { definition: Template { spec, .. }, .. }) => Some(spec),
        _ => None,
    }
}

/// Converts 32-byte hashes, which serde writes as arrays of numbers, to hexadecimal for readability.
fn hashes_to_hex(value: &mut Value) {
    match value {
        Value::Array(items) => match hash_bytes(items) {
            Some(bytes) => *value = Value::String(data_encoding::HEXLOWER.encode(&bytes)),
            None => items.iter_mut().for_each(hashes_to_hex),
        },
        // A list of 32 host ids is not a hash.
        Value::Object(fields) => {
            fields.iter_mut().filter(|(name, _)| *name != "hosts").for_each(|(_, value)| hashes_to_hex(value));
        }
        _ => {}
    }
}

fn hash_bytes(items: &[Value]) -> Option<Vec<u8>> {
    if items.len() != HASH_BYTES {
        return None;
    }
    items.iter().map(|item| item.as_u64().and_then(|number| u8::try_from(number).ok())).collect()
}

/// The current state of one entity, for `from=state`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StateItem {
    /// The snapshot's seq, the same for all of its items.
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// `vm/<id>`, `host/<id>`, `data_center/<id>`.
    pub entity: String,
    /// `HostState`, `SpmState`, `VmState`.
    pub kind: String,
    /// The same as the resource's `GET` response.
    #[schema(value_type = StateData, inline)]
    pub data: Value,
}

impl StateItem {
    /// All items of the state. Hosts come before the VMs that refer to them.
    pub fn all(state: &State, seq: Seq) -> impl Iterator<Item = StateItem> + '_ {
        let item = move |entity: String, kind: &str, data: serde_json::Result<Value>| StateItem {
            seq,
            entity,
            kind: kind.to_owned(),
            data: data.unwrap_or_default(),
        };
        let hosts = state.hosts.iter().map(move |(id, host)| {
            item(format!("host/{id}"), "HostState", serde_json::to_value(HostView::of(state, *id, host)))
        });
        let spm = SpmView::all(state)
            .into_iter()
            .map(move |spm| item(format!("data_center/{}", spm.data_center), "SpmState", serde_json::to_value(&spm)));
        let vms = state
            .vms
            .iter()
            .map(move |(id, vm)| item(format!("vm/{id}"), "VmState", serde_json::to_value(VmView::of(state, *id, vm))));
        hosts.chain(spm).chain(vms)
    }
}

/// The stream position: the body of `synced`, `bookmark` and `end`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Mark)]
pub struct StreamPosition {
    #[schema(value_type = String)]
    pub cursor: Cursor,
    #[schema(value_type = u64)]
    pub seq: Seq,
}

impl StreamPosition {
    pub fn after(site: SiteId, seq: Seq) -> StreamPosition {
        StreamPosition { cursor: Cursor::after_batch(site, seq), seq }
    }
}

/// A client's event filter. An event passes if it matches a term of each list. An empty list matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EventFilter {
    kinds: Vec<String>,
    entities: Vec<String>,
    actors: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FilterError {
    #[error("unknown event kind {0:?}; `GET /v1/openapi.json` and the manual list the kinds")]
    UnknownKind(String),
    #[error(
        "{0:?} is not an entity; write a kind and an ID or a name, such as `vm/<id>` or `network/<name>`; the kinds are {kinds}",
        kinds = entity_prefixes().join(", ")
    )]
    NotAnEntity(String),
    #[error(
        "{0:?} is not an actor; write `root@host/<id>`, `user/<name>`, `token/<id>`, `host/<id>`, `duty@host/<id>` or `joiner`"
    )]
    NotAnActor(String),
    #[error("the filter has more than {FILTER_TERMS_MAX} terms; use fewer terms, or filter in the client")]
    TooMany,
}

impl EventFilter {
    pub fn from_query(query: &EventsQuery) -> Result<EventFilter, FilterError> {
        let filter = EventFilter {
            kinds: parse_terms(&query.kind)?,
            entities: parse_terms(&query.entity)?,
            actors: parse_terms(&query.actor)?,
        };
        let is_known_kind = |kind: &String| Event::KINDS.iter().any(|(_, name)| name == kind);
        if let Some(kind) = filter.kinds.iter().find(|kind| !is_known_kind(kind)) {
            return Err(FilterError::UnknownKind(truncate_term(kind)));
        }
        let entity_kinds = entity_prefixes();
        if let Some(entity) = filter.entities.iter().find(|term| !is_term_of(term, &entity_kinds)) {
            return Err(FilterError::NotAnEntity(truncate_term(entity)));
        }
        let actor_kinds = ["root@host", "user", "token", "host", "duty@host"];
        if let Some(actor) = filter.actors.iter().find(|term| *term != "joiner" && !is_term_of(term, &actor_kinds)) {
            return Err(FilterError::NotAnActor(truncate_term(actor)));
        }
        Ok(filter)
    }

    pub fn matches_everything(&self) -> bool {
        self.kinds.is_empty() && self.entities.is_empty() && self.actors.is_empty()
    }

    pub fn matches(&self, event: &EventView) -> bool {
        let accepts = |filter_terms: &[String], term: &String| filter_terms.is_empty() || filter_terms.contains(term);
        accepts(&self.kinds, &event.kind)
            && accepts(&self.actors, &event.actor)
            && (self.entities.is_empty() || event.entities.iter().any(|entity| self.entities.contains(entity)))
    }

    /// State items have no actor or event kind, so only the entity filter applies.
    pub fn matches_state(&self, item: &StateItem) -> bool {
        self.entities.is_empty() || self.entities.contains(&item.entity)
    }
}

fn parse_terms(list: &Option<String>) -> Result<Vec<String>, FilterError> {
    let Some(list) = list else { return Ok(Vec::new()) };
    let terms: Vec<String> = list
        .split(',')
        .map(str::trim)
        .filter(|term| !term.is_empty())
        .take(FILTER_TERMS_MAX + 1)
        .map(normalize_term)
        .collect();
    match terms.len() > FILTER_TERMS_MAX {
        true => Err(FilterError::TooMany),
        false => Ok(terms),
    }
}

/// Normalizes a user term: `user/Alice` becomes `user/alice@local`.
fn normalize_term(term: &str) -> String {
    let user = term.strip_prefix("user/").and_then(|name| Account::user(name).ok());
    user.map_or_else(|| term.to_owned(), |name| format!("user/{name}"))
}

fn entity_prefixes() -> Vec<&'static str> {
    EntityKind::event_subject_kinds().map(EntityKind::prefix).collect()
}

fn is_term_of(term: &str, prefixes: &[&str]) -> bool {
    term.split_once('/').is_some_and(|(prefix, id)| prefixes.contains(&prefix) && !id.is_empty())
}

fn truncate_term(term: &str) -> String {
    term.chars().take(ECHOED_TERM_MAX_CHARS).collect()
}

#[cfg(test)]
#[path = "event_tests.rs"]
mod tests;
