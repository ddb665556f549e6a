//! The body and the parameters of a write. Reading an element consumes it, and what is left over is a fault, so that no
//! part of a request is ignored. A parameter has the path `?name`.

use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use crate::fault::shortened;
use crate::model::{self, ElementHandling, ObjectType};
use crate::wire::Tree;
use crate::{Fault, Result};

/// Clients send these back with an object that they have read.
pub(crate) const LINKS: [&str; 3] = ["href", "link", "actions"];

#[derive(Clone, Default)]
pub(crate) struct Input {
    tree: Arc<Mutex<Value>>,
    /// The JSON pointer of the part that this value reads.
    prefix: String,
    /// The type of the whole tree, whose rows decide about unread elements.
    object_type: Option<&'static ObjectType>,
}

impl Input {
    pub(crate) fn new(tree: Value) -> Input {
        Input { tree: Arc::new(Mutex::new(tree)), prefix: String::new(), object_type: None }
    }

    pub(crate) fn for_type(type_name: &str, tree: Value) -> Input {
        Input { object_type: ObjectType::find(type_name), ..Input::new(tree) }
    }

    /// Adds the elements of `defaults` that the request does not have.
    pub(crate) fn add_defaults(&self, defaults: Value) {
        fn fill(tree: &mut Value, defaults: Value) {
            match (tree, defaults) {
                (Value::Object(members), Value::Object(defaults)) => {
                    defaults.into_iter().for_each(|(name, it)| fill(members.entry(name).or_insert(Value::Null), it));
                }
                (absent @ Value::Null, defaults) => *absent = defaults,
                _ => {}
            }
        }
        self.with_tree(|tree| fill(tree, defaults));
    }

    pub(crate) fn part(&self, path: &str) -> Input {
        Input { prefix: format!("{}/{path}", self.prefix), ..self.clone() }
    }

    fn with_tree<T>(&self, read: impl FnOnce(&mut Value) -> T) -> T {
        let mut tree = self.tree.lock().unwrap_or_else(PoisonError::into_inner);
        read(tree.pointer_mut(&self.prefix).unwrap_or(&mut Value::Null))
    }

    pub(crate) fn peek(&self, path: &str) -> Value {
        self.part(path).with_tree(|node| node.clone())
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.part(path).with_tree(|node| !node.is_null())
    }

    /// Consumes an element with all that it contains.
    pub(crate) fn take(&self, path: &str) -> Value {
        self.part(path).with_tree(Value::take)
    }

    /// Consumes all that is left, for a handler that passes it on in another request.
    pub(crate) fn take_all(&self) -> Value {
        self.with_tree(Value::take)
    }

    /// Consumes elements that cannot change the result. docs/reference/ovirt-api.md lists them.
    pub(crate) fn ignore_elements(&self, paths: &[&str]) {
        paths.iter().for_each(|path| drop(self.take(path)));
    }

    pub(crate) fn invalid(&self, path: &str, why: &str) -> Fault {
        Fault::bad_request(format!("{} {why}", describe_pointer(&self.part(path).prefix)))
    }

    pub(crate) fn missing(&self, path: &str) -> Fault {
        self.invalid(path, "is required")
    }

    pub(crate) fn text(&self, path: &str) -> Result<Option<String>> {
        match self.take(path) {
            Value::Null => Ok(None),
            value => value.scalar().map(Some).ok_or_else(|| self.invalid(path, "must be text, and appear once")),
        }
    }

    /// Text without surrounding white space. An empty element counts as absent.
    pub(crate) fn trimmed_text(&self, path: &str) -> Result<Option<String>> {
        Ok(self.text(path)?.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
    }

    pub(crate) fn required(&self, path: &str) -> Result<String> {
        self.trimmed_text(path)?.ok_or_else(|| self.missing(path))
    }

    /// `what` completes "must be".
    pub(crate) fn parsed<T: FromStr>(&self, path: &str, expected: &str) -> Result<Option<T>> {
        let parse = |text: String| text.trim().parse().map_err(|_| self.invalid(path, &format!("must be {expected}")));
        self.text(path)?.map(parse).transpose()
    }

    pub(crate) fn number<T: FromStr>(&self, path: &str) -> Result<Option<T>> {
        self.parsed(path, "a number within its range, without a unit")
    }

    pub(crate) fn uuid(&self, path: &str) -> Result<Option<uuid::Uuid>> {
        self.parsed(path, "a UUID")
    }

    pub(crate) fn flag(&self, path: &str) -> Result<Option<bool>> {
        self.choice(path, &[("true", true), ("false", false), ("1", true), ("0", false)])
    }

    pub(crate) fn is_set(&self, path: &str) -> Result<bool> {
        Ok(self.flag(path)?.unwrap_or(false))
    }

    pub(crate) fn choice<T: Copy>(&self, path: &str, options: &[(&str, T)]) -> Result<Option<T>> {
        let Some(text) = self.text(path)? else { return Ok(None) };
        let matching_option = options.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
        matching_option.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let names: Vec<_> = options.iter().map(|(name, _)| *name).collect();
            self.invalid(path, &format!("cannot be {:?}; use one of: {}", shortened(&text), names.join(", ")))
        })
    }

    /// The path of each occurrence of an element.
    pub(crate) fn element_paths(&self, path: &str) -> Vec<String> {
        self.part(path).with_tree(|node| match node {
            Value::Array(items) => (0..items.len()).map(|index| format!("{path}/{index}")).collect(),
            Value::Null => Vec::new(),
            _ => vec![path.to_owned()],
        })
    }

    /// Consumes the elements that `current` already has, so that an object can be read, edited and sent back.
    pub(crate) fn drop_unchanged(&self, current: &Value) {
        self.with_tree(|tree| {
            for (name, value) in tree.as_object_mut().into_iter().flatten() {
                if current
                    .get(name)
                    .is_some_and(|current_value| first_differing_path(value, current_value, true).is_none())
                {
                    value.take();
                }
            }
        });
    }

    /// The unread elements of this part that the handler had to read, and the paths of the unknown ones.
    fn unread_elements(&self, current: &Value) -> Result<(Value, Vec<String>)> {
        let Some(object_type) = self.object_type else { return Ok((self.with_tree(|tree| tree.clone()), Vec::new())) };
        let tree = self.tree.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut fault, mut unknown_paths) = (None, Vec::new());
        let unread_tree = object_type.filter(&tree, &mut |element| {
            let pointer = format!("/{}", element.path);
            let Some(relative_pointer) = pointer.strip_prefix(&self.prefix).filter(|it| it.starts_with('/')) else {
                return true;
            };
            let (value, current_value) = (element.value, current.pointer(relative_pointer).unwrap_or(&Value::Null));
            let Some(row) = element.row else {
                // The table has no rows for parameters and for the members of actions.
                let is_member =
                    element.path.starts_with('?') || object_type.name == "action" && !element.path.contains('/');
                unknown_paths.extend((!is_member).then(|| relative_pointer.to_owned()));
                return true;
            };
            let (name, differs) =
                (describe_pointer(&pointer), first_differing_path(value, current_value, true).is_some());
            let why = match row.handling {
                ElementHandling::Rejected(reason) if differs && !row.is_empty_or_default(value) => {
                    Some(format!("Quorate does not support {name}: {reason}"))
                }
                ElementHandling::Link if differs && !model::is_empty(value) && !has_only_linked_items(value) => {
                    Some(format!("{name} is a collection; omit it, and send each item to its own route"))
                }
                ElementHandling::Applied(_) => emptied_list_path(value, current_value)
                    .map(|it| format!("{} cannot be emptied; omit it", describe_pointer(&format!("{pointer}{it}")))),
                _ => None,
            };
            fault = fault.take().or(why);
            matches!(row.handling, ElementHandling::Applied(_) | ElementHandling::Nested(_))
        });
        let unread_tree = unread_tree.pointer(&self.prefix).cloned().unwrap_or_default();
        fault.map_or(Ok((unread_tree, unknown_paths)), |why| Err(Fault::bad_request(why)))
    }

    /// Fails for an unread element, unless it requests what `current` has anyway.
    pub(crate) fn reject_unread(&self, current: &Value) -> Result {
        let (unread, unknown_paths) = self.unread_elements(current)?;
        let Some(path) = first_differing_path(&unread, current, false) else { return Ok(()) };
        if let Some(path) = unknown_paths.iter().find(|it| format!("{path}/").starts_with(&format!("{it}/"))) {
            return Err(self.invalid(&path[1..], "is unknown; correct its name, or omit it"));
        }
        let hint = match current.pointer(&path).and_then(Tree::scalar) {
            Some(value) => format!("; omit it, or use {:?}", shortened(&value)),
            None => "; omit it".to_owned(),
        };
        let name = describe_pointer(&(self.prefix.clone() + &path));
        if let Some(members) = current.pointer(&path).and_then(Value::as_object) {
            let names: Vec<_> = members.keys().map(String::as_str).filter(|it| !it.starts_with('_')).collect();
            return Err(Fault::bad_request(format!(
                "{name} must appear once, and contain one of: {}",
                names.join(", ")
            )));
        }
        Err(Fault::bad_request(format!("Quorate does not support {name} in this request{hint}")))
    }
}

/// Whether a list has only items that `follow` has added.
fn has_only_linked_items(list: &Value) -> bool {
    let members = list.as_object().into_iter().flatten().filter(|(name, _)| !LINKS.contains(&name.as_str()));
    list.is_object() && members.flat_map(|(_, items)| items.elements()).all(|item| item["href"].is_string())
}

/// The pointer to a list that is empty in `wanted`, but not in `current`.
fn emptied_list_path(requested: &Value, current: &Value) -> Option<String> {
    let is_literally_empty = |it: &Value| match it {
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        _ => it.as_str().is_some_and(|text| text.trim().is_empty()),
    };
    let has_items = |it: &Value| it.as_array().is_some_and(|items| !items.is_empty());
    let is_list =
        has_items(current) || current.as_object().is_some_and(|it| it.len() == 1 && it.values().all(has_items));
    if is_list && is_literally_empty(requested) {
        return Some(String::new());
    }
    requested
        .as_object()?
        .iter()
        .find_map(|(name, it)| Some(format!("/{name}{}", emptied_list_path(it, &current[name])?)))
}

fn describe_pointer(pointer: &str) -> String {
    let path: Vec<_> = pointer.split('/').skip(1).filter(|name| name.parse::<usize>().is_err()).collect();
    match shortened(&path.join("/")) {
        path if path.starts_with('?') => format!("the parameter `{}`", &path[1..]),
        path => format!("the element `{path}`"),
    }
}

/// The pointer to the first part of `wanted` that `current` lacks. With `whole_lists`, a shorter list differs too.
fn first_differing_path(requested: &Value, current: &Value, is_exact: bool) -> Option<String> {
    let difference_unless = |is_same: bool| (!is_same).then(String::new);
    match (requested, current) {
        (Value::Null, _) => None,
        // Times are read-only, and clients reformat them.
        _ if current.time_ms().is_some() => None,
        (Value::Array(_), _) | (_, Value::Array(_)) => {
            let (requested, current) = (requested.elements(), current.elements());
            let mut pairs = requested.iter().zip(current.iter().chain(std::iter::repeat(&Value::Null)));
            let first_difference =
                pairs.find_map(|(requested, current)| first_differing_path(requested, current, is_exact));
            first_difference.or_else(|| difference_unless(!is_exact || requested.len() == current.len()))
        }
        (Value::Object(members), _) if members.is_empty() => difference_unless(!is_exact || is_empty(current)),
        (Value::Object(members), _) => {
            let mut members = members.iter().filter(|(name, _)| !LINKS.contains(&name.as_str()));
            members
                .find_map(|(name, it)| Some(format!("/{name}{}", first_differing_path(it, &current[name], is_exact)?)))
        }
        _ => {
            let text = requested.scalar().unwrap_or_default();
            difference_unless(match current.scalar() {
                Some(current_text) => {
                    current_text == text || !is_exact && current_text.eq_ignore_ascii_case(text.trim())
                }
                None if text.trim().is_empty() => !is_exact || is_empty(current),
                // A feature that Quorate lacks is off.
                None => !is_exact && text == "false",
            })
        }
    }
}

fn is_empty(tree: &Value) -> bool {
    tree.as_object().map_or(tree.elements().is_empty(), |members| members.values().all(is_empty))
}
