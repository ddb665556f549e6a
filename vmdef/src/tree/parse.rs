//! Builds trees from XML and YAML.

use serde::Deserialize;
use serde_norway::Value;

use super::Node;
use crate::error::{Error, Result};

/// Bounds the recursion of everything that walks a tree. A libvirt backing chain nests one level per image.
const MAX_DEPTH: usize = 128;

/// Names have no namespace, because products disagree about namespaces but not about names.
pub(crate) fn xml(text: &str) -> Result<Node> {
    let damaged = |cause: String| Error::Syntax { format: "XML", cause };
    let document = roxmltree::Document::parse(text).map_err(|error| damaged(error.to_string()))?;
    element(document.root_element(), 0).ok_or_else(|| damaged(format!("it has more than {MAX_DEPTH} levels")))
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
    let mut documents = Vec::new();
    for document in serde_norway::Deserializer::from_str(text) {
        let mut value = Value::deserialize(document).map_err(damaged)?;
        value.apply_merge().map_err(damaged)?;
        documents.extend(nodes("", &value));
    }
    Ok(documents)
}

fn nodes(name: &str, value: &Value) -> Vec<Node> {
    match value {
        // Kubernetes treats null like an absent key.
        Value::Null => Vec::new(),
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
