//! Writes a response body.

use serde_json::Value;

use super::{Format, Tree};

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"yes\"?>\n";
const ATTRIBUTES: [&str; 3] = ["href", "id", "rel"];

impl Format {
    pub(crate) fn document(self, name: &str, tree: &Value) -> String {
        let mut out = String::new();
        match self {
            Format::Xml => {
                out.push_str(DECLARATION);
                write_xml(&mut out, name, tree, 0);
            }
            Format::Json => write_json(&mut out, tree),
        }
        out
    }

    /// What precedes and what follows the items of a list.
    pub(crate) fn list_delimiters(self, plural: &str, singular: &str) -> (String, String) {
        match self {
            Format::Xml => (format!("{DECLARATION}<{plural}>\n"), format!("</{plural}>\n")),
            Format::Json => (format!("{{\"{singular}\":["), "]}".to_owned()),
        }
    }

    pub(crate) fn write_list_item(self, out: &mut String, name: &str, item: &Value, is_first: bool) {
        match self {
            Format::Xml => write_xml(out, name, item, 1),
            Format::Json => {
                out.extend((!is_first).then_some(','));
                write_json(out, item);
            }
        }
    }
}

fn public_members(tree: &Value) -> impl Iterator<Item = (&str, &Value)> + Clone {
    let entries = tree.as_object().into_iter().flatten();
    entries
        .map(|(name, value)| (name.as_str(), value))
        .filter(|(name, value)| !name.starts_with('_') && !value.is_null())
}

/// `fence_rhevm` reads this with regular expressions. It needs each element on its own line, and a VM's own `name` and
/// `status` before any nested ones.
fn write_xml(out: &mut String, name: &str, tree: &Value, depth: usize) {
    if let Value::Array(items) = tree {
        return items.iter().for_each(|item| write_xml(out, name, item, depth));
    }
    out.extend(std::iter::repeat_n("  ", depth).chain(["<", name]));
    let time = || jiff::Timestamp::from_millisecond(tree.time_ms()?).ok().map(|at| format!("{at:.3}"));
    if let Some(text) = tree.scalar().or_else(time) {
        // Also for empty text: the Python SDK reads `<description/>` as `None`.
        out.push('>');
        escape(out, &text);
        return out.extend(["</", name, ">\n"]);
    }
    for (name, value) in ATTRIBUTES.iter().filter_map(|name| Some((*name, tree[name].scalar()?))) {
        out.extend([" ", name, "=\""]);
        escape(out, &value);
        out.push('"');
    }
    let mut children: Vec<_> = public_members(tree).filter(|(name, _)| !ATTRIBUTES.contains(name)).collect();
    if children.is_empty() {
        return out.push_str("/>\n");
    }
    out.push_str(">\n");
    children.sort_by_key(|(_, value)| value.is_object() || value.is_array());
    children.into_iter().for_each(|(name, value)| write_xml(out, name, value, depth + 1));
    out.extend(std::iter::repeat_n("  ", depth).chain(["</", name, ">\n"]));
}

pub(crate) fn escape(out: &mut String, text: &str) {
    for character in text.chars() {
        match character {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&quot;"),
            '\r' => out.push_str("&#13;"),
            '\n' | '\t' => out.push(character),
            // XML cannot express these, and one of them would make the whole list unreadable.
            '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => out.push(char::REPLACEMENT_CHARACTER),
            _ => out.push(character),
        }
    }
}

/// As in oVirt, numbers and booleans are strings, except for times and the values of statistics.
fn write_json(out: &mut String, tree: &Value) {
    if let Some(value) = tree.scalar().map(Value::from).or_else(|| tree.time_ms().map(Value::from)) {
        out.push_str(&value.to_string());
    } else if let Value::Array(items) = tree {
        out.push('[');
        items.iter().enumerate().for_each(|(index, item)| Format::Json.write_list_item(out, "", item, index == 0));
        out.push(']');
    } else {
        out.push('{');
        for (index, (name, value)) in public_members(tree).enumerate() {
            out.extend([if index == 0 { "\"" } else { ",\"" }, name, "\":"]);
            if name == "datum" { out.push_str(&value.to_string()) } else { write_json(out, value) }
        }
        out.push('}');
    }
}
