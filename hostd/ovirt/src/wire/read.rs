//! Parses a request body.

use serde_json::{Map, Value};

use crate::fault::shortened;
use crate::{BODY_BYTES_MAX, Fault, Result};

const DEPTH_MAX: usize = 32;
const NODES_MAX: u32 = 20_000;
/// roxmltree compares each attribute of an element with all earlier ones. Each has an equals sign.
const EQUALS_SIGNS_MAX: usize = 4096;
/// roxmltree's errors repeat names of any length.
const CAUSE_CHARS_MAX: usize = 400;

/// The content of the element `root`. The format is detected from the body, as many clients send a wrong type.
pub(crate) fn parse(body: &[u8], root: &str) -> Result<Value> {
    if body.len() > BODY_BYTES_MAX {
        return Err(Fault::new(413, format!("the request body has more than {BODY_BYTES_MAX} bytes")));
    }
    let text = textfile::decode(body).map_err(invalid)?;
    let text = text.trim();
    let mut tree = match text.chars().next() {
        None => Ok(Map::new().into()),
        Some('{') => serde_json::from_str(text).map_err(invalid),
        Some(_) => parse_xml(text, root),
    }?;
    add_ids(&mut tree);
    Ok(tree)
}

/// The content of the root element of an engine's XML response, which can be much larger than a request.
pub fn parse_response(body: &[u8]) -> Result<Value> {
    let invalid = |reason: String| Fault::new(502, format!("the response is not valid XML: {}", shortened(&reason)));
    let text = textfile::decode(body).map_err(|error| invalid(error.to_string()))?;
    if text.trim().is_empty() {
        return Ok(Map::new().into());
    }
    let options = roxmltree::ParsingOptions { allow_dtd: false, ..Default::default() };
    let document = roxmltree::Document::parse_with_options(text.trim(), options);
    let document = document.map_err(|error| invalid(error.to_string()))?;
    match parse_element(document.root_element(), 0).map_err(|fault| invalid(fault.detail))? {
        Value::String(_) => Ok(Map::new().into()),
        members => Ok(members),
    }
}

/// Links are not read, so a reference that has only its `href` would be ignored.
fn add_ids(tree: &mut Value) {
    let id = tree["href"]
        .as_str()
        .and_then(|href| href.trim_end_matches('/').rsplit('/').next()?.parse::<uuid::Uuid>().ok());
    match tree {
        Value::Array(items) => items.iter_mut().for_each(add_ids),
        Value::Object(members) => {
            members.values_mut().for_each(add_ids);
            if let Some(id) = id {
                members.entry("id").or_insert(id.to_string().into());
            }
        }
        _ => {}
    }
}

fn invalid(reason: impl ToString) -> Fault {
    let reason: String = reason.to_string().chars().take(CAUSE_CHARS_MAX).collect();
    Fault::bad_request(format!("cannot read the request body: {reason}"))
}

fn parse_xml(text: &str, root: &str) -> Result<Value> {
    if text.matches('=').count() > EQUALS_SIGNS_MAX {
        return Err(invalid(format!("it has more than {EQUALS_SIGNS_MAX} attributes or equals signs")));
    }
    // Without a DTD there are no entities to expand.
    let options = roxmltree::ParsingOptions { allow_dtd: false, nodes_limit: NODES_MAX, ..Default::default() };
    let document = roxmltree::Document::parse_with_options(text, options).map_err(invalid)?;
    let root_name = document.root_element().tag_name().name();
    if root_name != root {
        return Err(invalid(format!("expected the element <{root}>, but found <{}>", shortened(root_name))));
    }
    match parse_element(document.root_element(), 0)? {
        Value::String(text) if text.trim().is_empty() => Ok(Map::new().into()),
        Value::String(_) => Err(invalid(format!("<{root}> must contain elements, not text"))),
        members => Ok(members),
    }
}

fn parse_element(node: roxmltree::Node<'_, '_>, depth: usize) -> Result<Value> {
    if depth > DEPTH_MAX {
        return Err(invalid(format!("it has more than {DEPTH_MAX} levels")));
    }
    let attributes = node.attributes().filter(|it| it.namespace().is_none());
    let mut members: Map<_, _> = attributes.map(|it| (it.name().to_owned(), it.value().into())).collect();
    for child in node.children().filter(|child| child.is_element()) {
        let value = parse_element(child, depth + 1)?;
        match members.entry(child.tag_name().name()).or_insert(Value::Null) {
            vacant @ Value::Null => *vacant = value,
            Value::Array(items) => items.push(value),
            single => *single = Value::Array(vec![single.take(), value]),
        }
    }
    let text: String = node.children().filter(|child| child.is_text()).filter_map(|child| child.text()).collect();
    match (members.is_empty(), text.trim().is_empty()) {
        (true, _) => Ok(text.into()),
        (false, true) => Ok(members.into()),
        (false, false) => Err(invalid(format!("<{}> has both text and elements", shortened(node.tag_name().name())))),
    }
}
