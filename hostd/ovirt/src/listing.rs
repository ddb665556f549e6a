//! Searches, sorts, pages and streams a list.

use futures::StreamExt;
use serde_json::Value;

use crate::call::Call;
use crate::collection::Collection;
use crate::follow::{self, Follow};
use crate::input::Input;
use crate::request::Url;
use crate::search::{Field, Search};
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Format, Reply, Result};

const CHUNK_BYTES: usize = 256 << 10;
/// The boolean parameters that only some collections have, by the end of their paths.
const FLAG_PARAMETERS: [(&str, &str); 6] = [
    ("storagedomains/*/vms", "unregistered"),
    ("storagedomains/*/templates", "unregistered"),
    ("storagedomains/*/disks", "unregistered"),
    ("storagedomains/*/files", "refresh"),
    ("disksnapshots", "include_active"),
    ("disksnapshots", "include_template"),
];

/// The parameters of a read.
#[derive(Default)]
pub(crate) struct Query {
    pub(crate) search: Search,
    pub(crate) is_case_sensitive: bool,
    pub(crate) max: Option<usize>,
    /// For events: the last index that the client has.
    pub(crate) from: Option<u64>,
    /// For options: the only version whose values are wanted.
    pub(crate) version: Option<String>,
    pub(crate) follow: Follow,
    pub(crate) all_content: bool,
    /// Those of [`FLAG_PARAMETERS`] that are set.
    pub(crate) flags: Vec<&'static str>,
}

impl Query {
    pub(crate) fn parse(url: &Url, collection: &Collection, now: jiff::Timestamp) -> Result<Query> {
        let parameters = url.parameters.iter().filter_map(|(name, value)| match (name.as_str(), value.as_str()) {
            ("search" | "max" | "follow" | "from", "") => None,
            (_, value) => Some((format!("?{name}"), if value.is_empty() { "true" } else { value })),
        });
        let input = Input::new(parameters.collect());
        input.ignore_elements(&["?filter", "?next_run", "?current", "?correlation_id"]);
        let mut flags = Vec::new();
        for (_, name) in FLAG_PARAMETERS.into_iter().filter(|(path, _)| collection.path.ends_with(path)) {
            flags.extend(input.is_set(&format!("?{name}"))?.then_some(name));
        }
        let query = Query {
            flags,
            all_content: input.is_set("?all_content")?,
            search: Search::parse_for(&input.text("?search")?.unwrap_or_default(), collection, now)?,
            is_case_sensitive: input.is_set("?case_sensitive")?,
            // A negative limit is none.
            max: input.number::<i64>("?max")?.and_then(|max| max.try_into().ok()),
            from: if collection.path == "events" { input.number("?from")? } else { None },
            version: if collection.path == "options" { input.trimmed_text("?version")? } else { None },
            follow: Follow::parse(&input.text("?follow")?.unwrap_or_default())?,
        };
        input.reject_unread(&Value::Null).map(|()| query)
    }
}

pub(crate) fn stale_state_fault() -> Fault {
    Fault::new(503, "this host cannot reach the leader, so it cannot tell that the object does not exist; try again")
}

/// An item with what the parameters add to it.
pub(crate) async fn expand_item(call: &Call, mut item: Value, query: &Query) -> Result<Value> {
    if let Some(version) = &query.version {
        crate::resources::system_options::select_version(&mut item, version);
    }
    if query.all_content {
        item = crate::resources::with_configuration(call, item).await?;
    }
    follow::expand(item, call, &query.follow).await
}

/// `None` if the item was deleted after the list was read.
async fn resolve_stub(call: &Call, item: Value) -> Result<Option<Value>> {
    if item["_stub"].is_null() { Ok(Some(item)) } else { if_visible(call.find_item(item.id()).await) }
}

async fn select_items(call: &Call) -> Result<Vec<Value>> {
    let (mut items, Query { search, is_case_sensitive, max, .. }) = (call.items().await?, &*call.query);
    if search.needs_items() {
        let (field, is_descending) = search.sort_by.unwrap_or((Field::Text("name"), false));
        let mut matches = Vec::new();
        for listed_item in items {
            let Some(item) = resolve_stub(call, listed_item.clone()).await? else { continue };
            let item = crate::search::related::add_related_fields(call, item).await?;
            if !search.matches(&item, *is_case_sensitive) {
                continue;
            }
            // Clients take the first result, and both `web` and `Web` may exist.
            let differs_in_case = search.sort_by.is_none() && !search.matches(&item, true);
            matches.push(((differs_in_case, field.sort_key(&item)), listed_item));
        }
        if matches.is_empty() && !call.environment.is_state_current {
            return Err(stale_state_fault());
        }
        matches.sort_by(|(a, _), (b, _)| if is_descending { b.cmp(a) } else { a.cmp(b) });
        items = matches.into_iter().map(|(_, item)| item).collect();
    }
    let page_size = max.unwrap_or(usize::MAX);
    Ok(items.into_iter().skip(page_size.saturating_mul(search.page.unwrap_or(1) - 1)).take(page_size).collect())
}

struct ListWriter {
    call: Call,
    format: Format,
    items: std::vec::IntoIter<Value>,
    is_first: bool,
    /// `None` once it is written.
    closing_text: Option<String>,
}

impl ListWriter {
    async fn next_chunk(&mut self) -> Result<String> {
        let mut out = String::new();
        while out.len() < CHUNK_BYTES {
            let Some(item) = self.items.next() else { return Ok(out + &self.closing_text.take().unwrap_or_default()) };
            let Some(item) = resolve_stub(&self.call, item).await? else { continue };
            let mut item = expand_item(&self.call, item, &self.call.query).await?;
            self.call.aliases().await?.to_public.translate_tree(self.call.collection.singular, &mut item);
            self.format.write_list_item(
                &mut out,
                self.call.collection.singular,
                &item,
                std::mem::take(&mut self.is_first),
            );
        }
        Ok(out)
    }
}

/// The first chunk is complete before the status is sent, so that an error in it is still a fault.
pub(crate) async fn reply(call: Call, format: Format) -> Result<Reply> {
    let (start, end) = format.list_delimiters(&call.collection.plural(), call.collection.singular);
    let items = select_items(&call).await?.into_iter();
    let mut writer = ListWriter { call, format, items, is_first: true, closing_text: Some(end) };
    let reply = Reply::new(200, format, start + &writer.next_chunk().await?);
    let next_chunk = |mut writer: ListWriter| async {
        Ok(if writer.closing_text.is_some() { Some((writer.next_chunk().await?, writer)) } else { None })
    };
    Ok(Reply {
        remaining_chunks: writer
            .closing_text
            .is_some()
            .then(|| futures::stream::try_unfold(writer, next_chunk).boxed()),
        ..reply
    })
}
