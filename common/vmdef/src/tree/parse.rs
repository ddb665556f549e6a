//! Builds trees from XML and YAML.

use std::cell::Cell;

use serde::Deserialize;
use serde::de::{self, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess};
use serde_norway::Value;

use super::Node;
use super::limits::{BYTES_PER_NODE, MAX_NAME_BYTES, check_markup};
use crate::error::{Error, Result};

/// Bounds the recursion of everything that walks a tree. A libvirt backing chain nests one level per image.
const MAX_DEPTH: usize = 128;
/// Bounds the memory of a tree. hostd parses OVFs of any size from a storage domain.
const MAX_XML_NODES: u32 = 1_000_000;
/// Bounds the expansion of YAML aliases, in units of one node or [`BYTES_PER_NODE`] of text.
const MAX_YAML_NODES: usize = 200_000;
/// The YAML scanner's time per token grows with the open brackets, and it reports its depth limit only at their end.
const MAX_OPEN_BRACKETS: usize = 1000;

/// Names have no namespace, because products disagree about namespaces but not about names.
pub(crate) fn xml(text: &str) -> Result<Node> {
    let damaged = |cause: String| Error::Syntax { format: "XML", cause };
    check_markup(text).map_err(damaged)?;
    let options = roxmltree::ParsingOptions { nodes_limit: MAX_XML_NODES, ..roxmltree::ParsingOptions::default() };
    let document =
        roxmltree::Document::parse_with_options(text, options).map_err(|error| damaged(error.to_string()))?;
    let root = element(document.root_element(), 0);
    root.ok_or_else(|| damaged(format!("it has more than {MAX_DEPTH} levels")))?.within_limits("XML")
}

fn element(source: roxmltree::Node<'_, '_>, depth: usize) -> Option<Node> {
    if depth > MAX_DEPTH {
        return None;
    }
    let attributes = source.attributes().map(|it| Some(Node::new(format!("@{}", it.name()), it.value(), Vec::new())));
    let elements = source.children().filter(|child| child.is_element()).map(|child| element(child, depth + 1));
    // A comment splits the text of an element.
    let text: String = source.children().filter(|child| child.is_text()).filter_map(|child| child.text()).collect();
    Some(Node::new(source.tag_name().name(), &text, attributes.chain(elements).collect::<Option<_>>()?))
}

/// Returns one node per document. The items of a list become sibling nodes with the list's name, as in XML.
pub(crate) fn yaml(text: &str) -> Result<Vec<Node>> {
    let damaged = |error: serde_norway::Error| Error::Syntax { format: "YAML", cause: error.to_string() };
    if open_brackets(text).any(|open| open > MAX_OPEN_BRACKETS) {
        let cause = format!("it has more than {MAX_OPEN_BRACKETS} nested brackets");
        return Err(Error::Syntax { format: "YAML", cause });
    }
    let remaining = Cell::new(MAX_YAML_NODES);
    for document in serde_norway::Deserializer::from_str(text) {
        NodeBudget(&remaining).deserialize(document).map_err(damaged)?;
    }
    let mut documents = Vec::new();
    for document in serde_norway::Deserializer::from_str(text) {
        let mut value = Value::deserialize(document).map_err(damaged)?;
        value.apply_merge().map_err(damaged)?;
        documents.extend(nodes("", &value));
    }
    Ok(Node::new("", "", documents).within_limits("YAML")?.children)
}

/// The number of open brackets after each byte, including those in strings and comments.
fn open_brackets(text: &str) -> impl Iterator<Item = usize> {
    text.bytes().scan(0_usize, |open, byte| {
        *open = (*open + usize::from(b"[{".contains(&byte))).saturating_sub(usize::from(b"]}".contains(&byte)));
        Some(*open)
    })
}

fn nodes(name: &str, value: &Value) -> Vec<Node> {
    match value {
        // Kubernetes treats null like an absent key.
        Value::Null => Vec::new(),
        // The name is rejected later, and must not be copied for each item of a list first.
        _ if name.len() > MAX_NAME_BYTES => vec![Node::new(name, "", Vec::new())],
        Value::Sequence(items) => items.iter().flat_map(|item| nodes(name, item)).collect(),
        Value::Mapping(entries) => {
            vec![Node::new(name, "", entries.iter().flat_map(|(key, value)| nodes(&scalar(key), value)).collect())]
        }
        Value::Tagged(tagged) => nodes(name, &tagged.value),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => vec![Node::new(name, &scalar(value), Vec::new())],
    }
}

fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}

/// Walks a YAML document without storing it, and fails when the nodes exceed the budget. The parser limits only the
/// number of aliases, not the size of what they refer to.
#[derive(Clone, Copy)]
struct NodeBudget<'a>(&'a Cell<usize>);

impl NodeBudget<'_> {
    fn spend<E: de::Error>(self, nodes: usize) -> std::result::Result<(), E> {
        let remaining = self.0.get().checked_sub(nodes);
        self.0.set(remaining.ok_or_else(|| E::custom(format!("it expands to more than {MAX_YAML_NODES} values")))?);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for NodeBudget<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> std::result::Result<(), D::Error> {
        self.spend::<D::Error>(1)?;
        deserializer.deserialize_any(self)
    }
}

macro_rules! accept_scalars {
    ($($method:ident($($kind:ty)?))*) => {
        $(fn $method<E: de::Error>(self $(, _: $kind)?) -> std::result::Result<(), E> {
            Ok(())
        })*
    };
}

impl<'de> de::Visitor<'de> for NodeBudget<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a YAML value")
    }

    accept_scalars!(visit_unit() visit_none() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64));

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<(), E> {
        self.spend(text.len() / BYTES_PER_NODE)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> std::result::Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> std::result::Result<(), A::Error> {
        while entries.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> std::result::Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}
