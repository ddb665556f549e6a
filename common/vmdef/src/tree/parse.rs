//! Builds trees from XML and YAML.

use serde_norway::Value;

use super::Node;
use super::limits::{MAX_NAME_BYTES, check_markup};
use crate::error::{Error, Result};

/// Bounds the recursion of everything that walks a tree. A libvirt backing chain nests one level per image.
const MAX_DEPTH: usize = 128;
/// Bounds the memory of a tree. hostd parses OVFs of any size from a storage domain.
const MAX_XML_NODES: u32 = 1_000_000;

/// Names have no namespace, because products disagree about namespaces but not about names.
pub(crate) fn xml(text: &str) -> Result<Node> {
    let syntax_error = |cause: String| Error::Syntax { format: "XML", cause };
    check_markup(text).map_err(syntax_error)?;
    let options = roxmltree::ParsingOptions { nodes_limit: MAX_XML_NODES, ..roxmltree::ParsingOptions::default() };
    let document =
        roxmltree::Document::parse_with_options(text, options).map_err(|error| syntax_error(error.to_string()))?;
    let root = convert_element(document.root_element(), 0);
    root.ok_or_else(|| syntax_error(format!("it has more than {MAX_DEPTH} levels")))?.enforce_limits("XML")
}

fn convert_element(source: roxmltree::Node<'_, '_>, depth: usize) -> Option<Node> {
    if depth > MAX_DEPTH {
        return None;
    }
    let attributes = source.attributes().map(|it| Some(Node::new(format!("@{}", it.name()), it.value(), Vec::new())));
    let elements = source.children().filter(|child| child.is_element()).map(|child| convert_element(child, depth + 1));
    // A comment splits the text of an element.
    let text: String = source.children().filter(|child| child.is_text()).filter_map(|child| child.text()).collect();
    Some(Node::new(source.tag_name().name(), &text, attributes.chain(elements).collect::<Option<_>>()?))
}

/// Returns one node per document. The items of a list become sibling nodes with the list's name, as in XML.
pub(crate) fn yaml(text: &str) -> Result<Vec<Node>> {
    let documents =
        crate::yaml::documents(text).map_err(|error| Error::Syntax { format: "YAML", cause: error.to_string() })?;
    let documents = documents.iter().flat_map(|document| convert_yaml_value("", document)).collect();
    Ok(Node::new("", "", documents).enforce_limits("YAML")?.children)
}

fn convert_yaml_value(name: &str, value: &Value) -> Vec<Node> {
    match value {
        // Kubernetes treats null like an absent key.
        Value::Null => Vec::new(),
        // The name is rejected later, and must not be copied for each item of a list first.
        _ if name.len() > MAX_NAME_BYTES => vec![Node::new(name, "", Vec::new())],
        Value::Sequence(items) => items.iter().flat_map(|item| convert_yaml_value(name, item)).collect(),
        Value::Mapping(entries) => {
            vec![Node::new(
                name,
                "",
                entries.iter().flat_map(|(key, value)| convert_yaml_value(&scalar_text(key), value)).collect(),
            )]
        }
        Value::Tagged(tagged) => convert_yaml_value(name, &tagged.value),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => vec![Node::new(name, &scalar_text(value), Vec::new())],
    }
}

fn scalar_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}
