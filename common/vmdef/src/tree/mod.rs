//! The input as a tree that records what a reader has consumed.
//!
//! XML elements and attributes (`@name`), YAML keys and the settings of key-value files are all nodes. A path is node
//! names with `/` between them, and the empty path is the node itself. There are three ways to use a node:
//!
//! - `peek` methods consume nothing;
//! - [`Node::child`] and [`Node::children`] consume the existence of a node, but not its value or its children;
//! - [`Node::take`] and the methods built on it consume a value, and only if the reader understands that value.
//!
//! [`Node::unconsumed_notices`] then describes everything else, except for the matches of a table of [`IgnoreRule`]
//! settings.

mod limits;
mod parse;
mod pattern;
mod report;

use std::cell::{Cell, OnceCell};

pub(crate) use limits::MAX_CHILDREN;
use limits::MAX_VALUE_BYTES;
pub(crate) use parse::{xml, yaml};
pub(crate) use pattern::IgnoreRule;

use crate::error::{Error, Result};
use crate::values;

const MAX_QUOTED_CHARS: usize = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum VisitState {
    #[default]
    Unvisited,
    Entered,
    ValueRead,
    /// The node and all its descendants are accounted for.
    Finished,
}

#[derive(Debug, Default)]
pub(crate) struct Node {
    name: String,
    value: String,
    children: Vec<Node>,
    state: Cell<VisitState>,
    /// Replaces the node's path in notices.
    set_label: OnceCell<String>,
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

impl Node {
    pub(crate) fn new(name: impl Into<String>, value: &str, children: Vec<Node>) -> Node {
        Node { name: name.into(), value: value.trim().to_owned(), children, ..Node::default() }
    }

    /// The root of a key-value file. If a key repeats, the last value counts, and the others are left unconsumed.
    pub(crate) fn from_settings(mut settings: Vec<Node>) -> Node {
        let mut seen = std::collections::BTreeSet::new();
        for setting in settings.iter_mut().rev().filter(|setting| !seen.insert(setting.name.clone())) {
            setting.name = format!("overridden {}", setting.name);
        }
        Node::new("", "", settings)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn rename(&mut self, name: impl Into<String>) {
        self.name = name.into();
    }

    /// For normalizing a tree before it is read.
    pub(crate) fn children_mut(&mut self) -> &mut Vec<Node> {
        &mut self.children
    }

    pub(crate) fn set_label(&self, label: impl Into<String>) {
        self.set_label.get_or_init(|| report::shorten(&label.into()));
    }

    fn mark(&self, state: VisitState) {
        self.state.set(self.state.get().max(state));
    }

    pub(crate) fn is_entered(&self) -> bool {
        self.state.get() >= VisitState::Entered
    }

    fn is_finished(&self) -> bool {
        self.state.get() == VisitState::Finished
    }

    pub(crate) fn peek_children(&self) -> impl Iterator<Item = &Node> {
        self.children.iter().filter(|child| !child.is_finished())
    }

    pub(crate) fn peek_all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Node> {
        self.peek_children().filter(move |child| child.name == name)
    }

    pub(crate) fn peek_node(&self, path: &str) -> Option<&Node> {
        segments(path).try_fold(self, |node, name| node.peek_children().find(|child| child.name == name))
    }

    /// The value at `path`, unless it is empty or longer than [`MAX_VALUE_BYTES`].
    pub(crate) fn peek(&self, path: &str) -> Option<&str> {
        self.peek_long(path).filter(|value| value.len() <= MAX_VALUE_BYTES)
    }

    /// Like [`Node::peek`], for a value of any length that is read only once.
    pub(crate) fn peek_long(&self, path: &str) -> Option<&str> {
        self.peek_node(path).map(|node| node.value.as_str()).filter(|value| !value.is_empty())
    }

    pub(crate) fn enter(&self) -> &Node {
        self.mark(VisitState::Entered);
        self
    }

    /// Enters the nodes along `path`, if all of them exist.
    pub(crate) fn child(&self, path: &str) -> Option<&Node> {
        self.peek_node(path)?;
        segments(path).try_fold(self.enter(), |node, name| node.peek_node(name).map(Node::enter))
    }

    /// Enters all nodes at `path`, whose last segment may repeat.
    pub(crate) fn children<'a>(&'a self, path: &'a str) -> Vec<&'a Node> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        self.child(parent).into_iter().flat_map(|parent| parent.peek_all(name)).map(Node::enter).collect()
    }

    /// Consumes the value at `path` if `parse` accepts it. Any other value remains, and is reported, as does one that
    /// is longer than [`MAX_VALUE_BYTES`].
    pub(crate) fn take<'a, T>(&'a self, path: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let parsed = parse(&self.peek_node(path).filter(|node| node.value.len() <= MAX_VALUE_BYTES)?.value)?;
        self.child(path)?.mark(VisitState::ValueRead);
        Some(parsed)
    }

    /// Consumes the value at `path` if it is `expected`.
    pub(crate) fn take_if_equal(&self, path: &str, expected: &str) -> bool {
        self.take(path, |value| value.eq_ignore_ascii_case(expected).then_some(())).is_some()
    }

    /// Consumes any value at `path`, and returns it unless it is empty.
    pub(crate) fn take_text(&self, path: &str) -> Option<&str> {
        self.take(path, Some).filter(|value| !value.is_empty())
    }

    /// Like [`Node::take_text`], for a value of any length that is read only once.
    pub(crate) fn take_long_text(&self, path: &str) -> Option<&str> {
        self.child(path)?.mark(VisitState::ValueRead);
        self.peek_long(path)
    }

    /// Like [`Node::take`], for settings that are too important to skip: a value that `parse` rejects is an error.
    pub(crate) fn take_strict<'a, T>(
        &'a self,
        path: &str,
        expected: &'static str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(node) = self.peek_node(path) else { return Ok(None) };
        self.take(path, parse).map(Some).ok_or_else(|| {
            let owner = self.set_label.get().unwrap_or(&self.name);
            let setting = format!("{owner} {path}").trim().to_owned();
            Error::Invalid { setting, value: node.value.chars().take(MAX_QUOTED_CHARS).collect(), expected }
        })
    }

    pub(crate) fn take_bool(&self, path: &str) -> Result<Option<bool>> {
        self.take_strict(path, "a Boolean value", values::boolean)
    }

    pub(crate) fn take_positive(&self, path: &str) -> Result<Option<u32>> {
        self.take_strict(path, "a number above 0", values::positive)
    }

    /// Accounts for a whole subtree whose relevance depends on other settings, which a table cannot express. The
    /// reason is for the reader of the code.
    pub(crate) fn ignore(&self, _reason: &'static str) {
        self.mark(VisitState::Finished);
    }
}
