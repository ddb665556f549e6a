//! Aliases: ids that clients chose for objects whose native id is fixed (ADR 82).
//!
//! `dispatch` translates requests and responses, so handlers see only native ids. An alias applies to one type, because
//! some objects share their native id. Aliases are annotations of the site, so only its admins can record one.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};
use statemachine::state::Annotations;

use crate::call::Call;
use crate::collection::Collection;
use crate::fault::shortened;
use crate::resources::ZERO_ID;
use crate::site::uuid_from_name;
use crate::stored::{self, site_prefix};
use crate::wire::Tree;
use crate::{Fault, ROOT, Result, Site};

/// Ends the key of an alias. The value is the type and the alias.
const KEY_SUFFIX: &str = "@alias";
/// Elements whose name differs from the type of the object that has their id.
const ELEMENT_TYPES: [(&str, &str); 7] = [
    ("base_template", "template"),
    ("disk_attachment", "disk"),
    ("failover", "vnic_profile"),
    ("management_network", "network"),
    ("original_template", "template"),
    ("owner", "user"),
    ("parent", "tag"),
];

/// One direction of the translation: by id and then by type.
#[derive(Default)]
pub(crate) struct IdMap {
    by_id: HashMap<String, HashMap<String, String>>,
}

#[derive(Default)]
pub(crate) struct Aliases {
    pub(crate) to_native: IdMap,
    pub(crate) to_public: IdMap,
}

impl IdMap {
    /// `name` is that of a type or an element.
    fn get(&self, name: &str, id: &str) -> Option<&str> {
        let type_name = ELEMENT_TYPES.iter().find(|(element, _)| *element == name).map_or(name, |(_, it)| it);
        self.by_id.get(id)?.get(type_name).map(String::as_str)
    }

    /// The segments of a path below the root.
    pub(crate) fn translate_segments(&self, segments: &mut [String]) {
        for index in (1..segments.len()).step_by(2) {
            if !self.by_id.contains_key(&segments[index]) {
                continue;
            }
            let collection = Collection::find(&crate::dispatch::route_pattern(&segments[..index]));
            if let Some(id) = collection.and_then(|it| self.get(it.singular, &segments[index])) {
                segments[index] = id.to_owned();
            }
        }
    }

    /// Each `id` and `href` in the element `name`.
    pub(crate) fn translate_tree(&self, name: &str, tree: &mut Value) {
        if self.by_id.is_empty() {
            return;
        }
        if let Value::Array(items) = tree {
            return items.iter_mut().for_each(|item| self.translate_tree(name, item));
        }
        let mut id = self.get(name, &tree.id().to_lowercase()).map(str::to_owned);
        if let Some(path) = tree.text("href").strip_prefix(ROOT).and_then(|path| path.strip_prefix('/')) {
            let mut segments: Vec<_> = path.split('/').map(str::to_owned).collect();
            let ends_with_id = segments.last().is_some_and(|last| last == tree.id());
            self.translate_segments(&mut segments);
            id = segments.last().filter(|last| ends_with_id && *last != tree.id()).cloned().or(id);
            tree["href"] = format!("{ROOT}/{}", segments.join("/")).into();
        }
        if let Some(id) = id {
            tree["id"] = id.into();
        }
        let members = tree.as_object_mut().into_iter().flatten();
        members.filter(|(name, _)| !name.starts_with('_')).for_each(|(name, member)| self.translate_tree(name, member));
    }

    /// Each id in a search or another parameter. One of `type_name` is preferred.
    pub(crate) fn translate_text(&self, type_name: &str, text: &str) -> String {
        let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '-';
        let words = text.split_inclusive(is_separator).map(|piece| {
            let word = piece.trim_end_matches(is_separator);
            let by_type = self.by_id.get(&word.to_lowercase());
            let id = by_type.and_then(|ids_by_type| ids_by_type.get(type_name).or(ids_by_type.values().min()));
            format!("{}{}", id.map_or(word, String::as_str), &piece[word.len()..])
        });
        words.collect()
    }
}

impl Aliases {
    pub(crate) fn from_annotations(annotations: &Annotations) -> Aliases {
        let recorded = annotations.iter().filter(|(key, _)| key.ends_with(KEY_SUFFIX));
        let recorded = recorded.filter_map(|(key, value)| Some((stored::id_in_key(key)?, value.split_once(' ')?)));
        let mut aliases = Aliases::default();
        recorded.clone().for_each(|(native, (type_name, alias))| aliases.insert(type_name, native, alias));
        // After a rename, a new object with the old name has the alias as its native id. It needs another one.
        for (_, (type_name, alias)) in recorded {
            if aliases.to_public.get(type_name, alias).is_none() {
                aliases.insert(type_name, alias, &uuid_from_name(format!("shadowed/{alias}")));
            }
        }
        aliases
    }

    fn insert(&mut self, type_name: &str, native: &str, alias: &str) {
        for (translation, from, to) in [(&mut self.to_native, alias, native), (&mut self.to_public, native, alias)] {
            translation.by_id.entry(from.to_owned()).or_default().insert(type_name.to_owned(), to.to_owned());
        }
    }

    pub(crate) fn public_id<'a>(&'a self, type_name: &str, native: &'a str) -> &'a str {
        self.to_public.get(type_name, native).unwrap_or(native)
    }

    pub(crate) fn native_id<'a>(&'a self, type_name: &str, shown: &'a str) -> &'a str {
        self.to_native.get(type_name, shown).unwrap_or(shown)
    }
}

fn key(type_name: &str, native: &str) -> String {
    site_prefix(type_name, native) + KEY_SUFFIX
}

/// Gives `alias` to the object `native`. It takes the alias from an object that was deleted through `/v1`.
pub(crate) async fn record(call: &Call, type_name: &str, native: &str, alias: &str, dry_run: bool) -> Result {
    let aliases = call.aliases().await?;
    let holder = aliases.native_id(type_name, alias);
    if !dry_run && holder == native {
        return Ok(());
    }
    if alias == ZERO_ID || call.exists(type_name, holder).await? || call.exists(type_name, alias).await? {
        return Err(Fault::conflict(format!(
            "a {type_name} with the id {alias} exists; omit the id, or choose another"
        )));
    }
    let values = json!({key(type_name, holder): "", key(type_name, native): format!("{type_name} {alias}")});
    let result = call.send("PATCH", "annotations", Some(json!({"values": values, "dry_run": dry_run}))).await;
    result.map(drop).map_err(|it| Fault { detail: format!("cannot record the id {alias}: {}", it.detail), ..it })
}

/// Keeps the shown id and the stored elements of `call.item`, whose native id has become `to`.
pub(crate) async fn follow_rename(call: &Call, new_id: &str) -> Result {
    let (type_name, old_id, aliases) = (call.collection.singular, call.item.id(), call.aliases().await?);
    let (mut values, shown_id) =
        (stored::rekey_patch(call, type_name, old_id, new_id).await?, aliases.public_id(type_name, old_id));
    values.insert(
        key(type_name, new_id),
        if shown_id == new_id { String::new() } else { format!("{type_name} {shown_id}") },
    );
    call.annotate_site(json!(values)).await
}

/// Makes the API show the existing object `id` with the id `alias`. `type_name` is the name of its element.
pub async fn set_alias(site: &Arc<Site>, type_name: &str, id: &str, alias: &str) -> Result {
    let invalid = |_| Fault::bad_request(format!("the id {} is not a UUID", shortened(alias)));
    let (alias, call) = (alias.parse::<uuid::Uuid>().map_err(invalid)?, Call::new(site, "vms", Arc::default())?);
    let aliases = site.aliases().await?;
    let native = aliases.native_id(type_name, id);
    if type_name == "vm" || native == ZERO_ID {
        return Err(Fault::bad_request(format!("the id of {type_name} {native} cannot have an alias")));
    }
    if !call.exists(type_name, native).await? {
        return Err(Fault::not_found(type_name, id));
    }
    record(&call, type_name, native, &alias.to_string(), false).await
}
