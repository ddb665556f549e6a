//! The objects of a source, as trees in oVirt's model. A source of another product translates its objects into these.

use std::collections::BTreeMap;

use ovirt::Tree;
use serde_json::Value;

/// The template `Blank`, the root tag and a VM's CD-ROM drive.
pub(crate) const ZERO_ID: &str = "00000000-0000-0000-0000-000000000000";

#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// By their paths in oVirt's API, such as `vms/ID/nics`. Every scalar is text.
    pub(crate) collections: BTreeMap<String, Vec<Value>>,
    /// Why the source has not listed a collection, by a path such as `vms/*/nics`.
    pub(crate) read_errors: BTreeMap<String, String>,
    /// The [`crate::source::SourceVm::definition_digest`] of each VM as it was read.
    pub(crate) definition_digests: BTreeMap<String, String>,
    /// How many VMs have each disk.
    pub(crate) attachment_counts: BTreeMap<String, usize>,
}

impl Inventory {
    pub(crate) fn list(&self, path: &str) -> &[Value] {
        self.collections.get(path).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn is_read(&self, path: &str) -> bool {
        self.collections.contains_key(path)
    }

    pub(crate) fn subcollection(&self, collection: &str, id: &str, name: &str) -> &[Value] {
        self.list(&format!("{collection}/{id}/{name}"))
    }

    /// `null` if there is no such object. Each collection at the top is sorted by id.
    pub(crate) fn find(&self, collection: &str, id: &str) -> &Value {
        let items = self.list(collection);
        items.binary_search_by(|it| it.id().cmp(id)).map_or(&Value::Null, |index| &items[index])
    }

    pub(crate) fn insert(&mut self, path: String, mut items: Vec<Value>) {
        if !path.contains('/') {
            items.sort_by(|a, b| a.id().cmp(b.id()));
        }
        if path.starts_with("vms/") && path.ends_with("/diskattachments") {
            items.iter().for_each(|it| *self.attachment_counts.entry(it.id().to_owned()).or_default() += 1);
        }
        self.collections.insert(path, items);
    }
}

/// The items in the tree of a list, whatever their element is called.
pub(crate) fn items(list: Value) -> Vec<Value> {
    let Value::Object(members) = list else { return Vec::new() };
    let elements = members.into_iter().flat_map(|(_, it)| if let Value::Array(items) = it { items } else { vec![it] });
    elements.filter(|it| !it.id().is_empty()).collect()
}

pub(crate) fn number_at(tree: &Value, path: &str) -> Option<u64> {
    tree.text(path).trim().parse().ok()
}

/// Unlike [`Tree::set`], it also replaces text on the path, as which an empty element is read.
pub(crate) fn put(tree: &mut Value, path: &str, value: impl Into<Value>) {
    let mut node = tree;
    for name in path.split('/') {
        if !node.is_object() {
            *node = Value::Null;
        }
        node = &mut node[name];
    }
    *node = value.into();
}

/// Removes an element, and the parents that this leaves empty.
pub(crate) fn take(tree: &mut Value, path: &str) -> Value {
    let Some(members) = tree.as_object_mut() else { return Value::Null };
    let Some((first, rest)) = path.split_once('/') else { return members.remove(path).unwrap_or_default() };
    let taken = members.get_mut(first).map(|it| take(it, rest)).unwrap_or_default();
    if !taken.is_null() && members[first].as_object().is_some_and(|it| it.is_empty()) {
        members.remove(first);
    }
    taken
}
