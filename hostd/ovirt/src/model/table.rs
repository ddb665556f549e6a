//! Reads the files in `model/`. `model/common.txt` describes their format.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::{ValueType, is_empty};
use crate::input::LINKS;
use crate::wire::Tree;

const FILES: [&str; 5] = [
    include_str!("../../model/common.txt"),
    include_str!("../../model/vm.txt"),
    include_str!("../../model/disks.txt"),
    include_str!("../../model/infra.txt"),
    include_str!("../../model/admin.txt"),
];

static TYPES: LazyLock<BTreeMap<&str, ObjectType>> =
    LazyLock::new(|| parse().unwrap_or_else(|line| panic!("the table of oVirt's model has an invalid row: {line}")));

#[derive(Debug)]
pub(crate) enum ElementHandling {
    /// With the supported values, if there are others.
    Applied(Option<ValueType>),
    /// An object of the named type.
    Nested(&'static str),
    ReadOnly,
    Link,
    Stored(ValueType),
    Rejected(&'static str),
}

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) handling: ElementHandling,
    /// The default of a stored element, or the accepted values of a rejected one.
    default_values: Option<&'static str>,
}

#[derive(Debug)]
pub(crate) struct ObjectType {
    pub(crate) name: &'static str,
    pub(crate) rows: BTreeMap<&'static str, Row>,
}

/// An element of an object, with all that it contains.
pub(crate) struct Element<'a> {
    /// From the outermost object.
    pub(crate) path: &'a str,
    pub(crate) value: &'a Value,
    /// `None` if the element is unknown.
    pub(crate) row: Option<&'static Row>,
}

fn parse_row(kind: &str, element: &'static str, reason: Option<&'static str>) -> Option<(&'static str, Row)> {
    let (element, default_values) =
        element.split_once('=').map_or((element, None), |(element, it)| (element, Some(it)));
    let (path, value_type) = match element.split_once(':') {
        Some((path, text)) => (path, Some(ValueType::parse(text)?)),
        None => (element, None),
    };
    let (path, handling) = match (kind, path.split_once('>')) {
        ("applied", Some((path, part))) => (path, ElementHandling::Nested(part)),
        ("applied", None) => (path, ElementHandling::Applied(value_type)),
        ("reported", None) => (path, ElementHandling::ReadOnly),
        ("link", None) => (path, ElementHandling::Link),
        ("stored", None) => (path, ElementHandling::Stored(value_type.unwrap_or(ValueType::Text))),
        ("rejected", None) => (path, ElementHandling::Rejected(reason?)),
        _ => return None,
    };
    Some((path, Row { handling, default_values }))
}

/// The error is the invalid line.
fn parse() -> Result<BTreeMap<&'static str, ObjectType>, &'static str> {
    let lines = FILES.iter().flat_map(|file| file.lines()).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parse_header = |line: &'static str| line.strip_circumfix('[', ']');
    let names = lines.clone().filter_map(parse_header).flat_map(str::split_whitespace).filter(|name| *name != "*");
    let mut types: BTreeMap<_, _> = names.map(|name| (name, ObjectType { name, rows: BTreeMap::new() })).collect();
    let mut section = "";
    for line in lines {
        if let Some(names) = parse_header(line) {
            section = names;
            continue;
        }
        let (row, reason) = line.split_once(" -- ").map_or((line, None), |(row, reason)| (row, Some(reason.trim())));
        let (kind, elements) = row.split_once(' ').ok_or(line)?;
        for object_type in types.values_mut().filter(|it| section.split(' ').any(|name| [it.name, "*"].contains(&name)))
        {
            for element in elements.split_whitespace() {
                object_type.rows.extend([parse_row(kind, element, reason).ok_or(line)?]);
            }
        }
    }
    Ok(types)
}

impl Row {
    /// What an object shows if it has no value of its own.
    pub(crate) fn default_value(&self) -> Option<Value> {
        let text = self.default_values?;
        Some(match &self.handling {
            ElementHandling::Stored(value_type) => value_type.decode(text).unwrap_or(text.into()),
            _ => {
                let first = text.split('|').next()?;
                first.parse::<bool>().map_or(first.into(), Value::from)
            }
        })
    }

    /// Whether `value` of a rejected element requests nothing.
    pub(crate) fn is_empty_or_default(&self, value: &Value) -> bool {
        let is_listed = |text: String| {
            self.default_values.unwrap_or("false").split('|').any(|it| it.eq_ignore_ascii_case(text.trim()))
        };
        is_empty(value) || value.scalar().is_some_and(is_listed)
    }
}

impl ObjectType {
    pub(crate) fn find(name: &str) -> Option<&'static ObjectType> {
        TYPES.get(name)
    }

    /// The stored elements, by their paths.
    pub(crate) fn stored_elements(&self) -> impl Iterator<Item = (&'static str, &ValueType)> {
        self.rows.iter().filter_map(|(path, row)| match &row.handling {
            ElementHandling::Stored(value_type) => Some((*path, value_type)),
            _ => None,
        })
    }

    /// The row with the longest path that covers `path`.
    pub(crate) fn row(&self, path: &str) -> Option<&Row> {
        let mut paths = std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0));
        paths.find_map(|path| self.rows.get(path))
    }

    fn has_nested_rows(&self, path: &str) -> bool {
        self.rows.keys().any(|row_path| row_path.strip_prefix(path).is_some_and(|rest| rest.starts_with('/')))
    }

    /// `object` with the elements that `keep` accepts, and without its links.
    pub(crate) fn filter(&'static self, object: &Value, keep: &mut dyn FnMut(Element<'_>) -> bool) -> Value {
        self.filter_subtree("", "", object, keep)
    }

    /// `outer` is the prefix of `tree` in the outermost object, and `inner` that in the object of this type.
    fn filter_subtree(
        &'static self,
        path_prefix: &str,
        row_prefix: &str,
        tree: &Value,
        keep: &mut dyn FnMut(Element<'_>) -> bool,
    ) -> Value {
        static GROUP: Row = Row { handling: ElementHandling::Applied(None), default_values: None };
        let mut filtered = Map::new();
        let members = tree.as_object().into_iter().flatten();
        for (name, value) in members.filter(|(name, value)| !value.is_null() && !LINKS.contains(&name.as_str())) {
            let (path, row_path) = (format!("{path_prefix}{name}"), format!("{row_prefix}{name}"));
            // JSON allows a slash in a name.
            let is_name = !name.contains('/');
            let (row, is_group) = (self.row(&row_path).filter(|_| is_name), is_name && self.has_nested_rows(&row_path));
            let part = match row.map(|row| &row.handling) {
                Some(ElementHandling::Nested(name)) => ObjectType::find(name).map(|part| (part, String::new())),
                _ => is_group.then(|| (self, format!("{row_path}/"))),
            };
            let value = match part.filter(|_| value.is_object()) {
                Some((part, row_prefix)) => Some(part.filter_subtree(&format!("{path}/"), &row_prefix, value, keep))
                    .filter(|it| *it != json!({})),
                None => {
                    keep(Element { path: &path, value, row: row.or(is_group.then_some(&GROUP)) }).then(|| value.clone())
                }
            };
            filtered.extend(value.map(|value| (name.clone(), value)));
        }
        filtered.into()
    }
}
