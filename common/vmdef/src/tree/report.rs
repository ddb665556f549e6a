//! Describes the nodes that no reader has consumed.

use super::pattern::{IgnoreRule, Match, Patterns};
use super::{Node, VisitState};

const MAX_DETAIL_CHARS: usize = 160;
/// Notices end up in logs, so they hide the values below nodes with these words in their names.
const SECRET_WORDS: [&str; 10] = [
    "passw",
    "secret",
    "token",
    "userdata",
    "guestinfo",
    "cookie",
    "keysafe",
    "encryption.data",
    "keystore",
    "payload",
];

impl Node {
    /// One notice for each unconsumed subtree or value that `irrelevant` does not list.
    pub(crate) fn unconsumed_notices(&self, irrelevant: &[&[IgnoreRule]]) -> Vec<String> {
        let mut walk = NoticeCollector { patterns: Patterns::new(irrelevant), path: Vec::new(), notices: Vec::new() };
        if !self.value.is_empty() && self.state.get() < VisitState::ValueRead {
            walk.notices.push(format!("{}: {}", self.name, shorten(&self.value)));
        }
        walk.visit_children(self);
        walk.notices
    }

    /// Consumes the subtree and returns its values, for a notice that the reader words itself.
    pub(crate) fn take_summary(&self) -> String {
        let details =
            NoticeCollector { patterns: Patterns::new(&[]), path: vec![self], notices: Vec::new() }.details(self);
        self.mark(VisitState::Finished);
        details
    }
}

struct NoticeCollector<'a> {
    patterns: Patterns,
    path: Vec<&'a Node>,
    notices: Vec<String>,
}

impl<'a> NoticeCollector<'a> {
    fn visit_children(&mut self, parent: &'a Node) {
        for node in parent.peek_children() {
            self.path.push(node);
            self.visit(node);
            self.path.pop();
        }
    }

    fn visit(&mut self, node: &'a Node) {
        let state = match (node.state.get(), node.children.is_empty()) {
            (VisitState::ValueRead, true) => return,
            (state, _) => match self.patterns.classify(&self.path) {
                Match::Subtree => return,
                Match::Value => VisitState::ValueRead,
                // A reader labels a device that it does not import, to get one notice for all of it.
                Match::Container if node.set_label.get().is_none() => state.max(VisitState::Entered),
                Match::Container | Match::None => state,
            },
        };
        if state == VisitState::Unvisited {
            let details = self.details(node);
            return self.add_notice(&details);
        }
        if state == VisitState::Entered && !node.value.is_empty() {
            self.add_notice(&shorten(self.redacted_value(node)));
        }
        self.visit_children(node);
    }

    /// Names the current node by its path from the nearest labeled ancestor.
    fn add_notice(&mut self, details: &str) {
        let labeled_index = self.path.iter().rposition(|node| node.set_label.get().is_some());
        let label = labeled_index.and_then(|index| self.path[index].set_label.get()).map_or("", String::as_str);
        let path_after_label = &self.path[labeled_index.map_or(0, |index| index + 1)..];
        let names: Vec<&str> = path_after_label.iter().map(|node| node.name.trim_start_matches('@')).collect();
        let subject = format!("{label} {}", shorten(&names.join("/")));
        let separator = if details.is_empty() { "" } else { ": " };
        self.notices.push(format!("{}{separator}{details}", subject.trim()));
    }

    fn redacted_value(&self, node: &'a Node) -> &'a str {
        let is_secret = |node: &&Node| SECRET_WORDS.iter().any(|word| node.name.to_lowercase().contains(word));
        if self.path.iter().any(is_secret) && !node.value.is_empty() { "(hidden)" } else { &node.value }
    }

    /// The value of the current node, and those of its relevant descendants.
    fn details(&mut self, node: &'a Node) -> String {
        let mut parts = vec![self.redacted_value(node).to_owned()];
        self.collect_details(node, "", &mut parts);
        shorten(&parts.join(" "))
    }

    fn collect_details(&mut self, parent: &'a Node, prefix: &str, parts: &mut Vec<String>) {
        for node in parent.peek_children() {
            self.path.push(node);
            if self.patterns.classify(&self.path) != Match::Subtree {
                let name = format!("{prefix}{}", node.name.trim_start_matches('@'));
                match (self.redacted_value(node), node.children.is_empty()) {
                    ("", true) => parts.push(name.clone()),
                    ("", false) => {}
                    (value, _) => parts.push(format!("{name}={value}")),
                }
                self.collect_details(node, &format!("{name}."), parts);
            }
            self.path.pop();
        }
    }
}

pub(super) fn shorten(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(MAX_DETAIL_CHARS) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}
