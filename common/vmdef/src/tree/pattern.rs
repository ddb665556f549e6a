//! The tables of irrelevant settings, and their patterns.

use super::Node;

/// Settings that need no notice.
///
/// `patterns` are separated by whitespace. Each is a path from the root, or from any node if it starts with `**/`:
///
/// | segment | matches |
/// |---|---|
/// | `name` | the node with everything below it |
/// | `name=a,b` | the node's value, if it is `a` or `b`; `name=` matches an empty value |
/// | `name[child=a,b]` | the node with everything below it, if that child has one of the values |
///
/// In names and values, `*` matches any text and `#` a number, and case is ignored. A pattern also accounts for the
/// existence of the nodes that it passes through, but not for their other children.
pub(crate) struct IgnoreRule {
    /// Documents the entry. No message shows it.
    #[expect(dead_code)]
    pub(crate) reason: &'static str,
    pub(crate) patterns: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    None,
    /// A pattern passes through the node.
    Container,
    Value,
    Subtree,
}

struct Segment {
    name: &'static str,
    /// A child's name, or the empty path for the node itself, and the accepted values.
    condition: Option<(&'static str, &'static str)>,
}

struct Pattern {
    is_anchored: bool,
    segments: Vec<Segment>,
}

pub(super) struct Patterns(Vec<Pattern>);

impl Patterns {
    pub(super) fn new(tables: &[&[IgnoreRule]]) -> Patterns {
        let texts = tables.iter().copied().flatten().flat_map(|entry| entry.patterns.split_whitespace());
        let pattern = |text: &'static str| Pattern {
            is_anchored: !text.starts_with("**/"),
            segments: text.trim_start_matches("**/").split('/').map(Segment::new).collect(),
        };
        Patterns(texts.map(pattern).collect())
    }

    /// The strongest match for the last node of `path`, which starts below the root.
    pub(super) fn classify(&self, path: &[&Node]) -> Match {
        self.0.iter().map(|pattern| pattern.classify(path)).max().unwrap_or(Match::None)
    }
}

impl Pattern {
    fn classify(&self, path: &[&Node]) -> Match {
        let matches_tail = |count: &usize| {
            let Some(start) = path.len().checked_sub(*count) else { return false };
            (start == 0 || !self.is_anchored)
                && self.segments.iter().zip(&path[start..]).all(|(segment, node)| segment.matches(node))
        };
        match (1..=self.segments.len()).rev().find(matches_tail) {
            None => Match::None,
            Some(count) if count < self.segments.len() => Match::Container,
            Some(count) if matches!(self.segments[count - 1].condition, Some(("", _))) => Match::Value,
            Some(_) => Match::Subtree,
        }
    }
}

impl Segment {
    fn new(text: &'static str) -> Segment {
        match (text.strip_suffix(']').and_then(|text| text.split_once('[')), text.split_once('=')) {
            (Some((name, condition)), _) => Segment { name, condition: condition.split_once('=') },
            (None, Some((name, values))) => Segment { name, condition: Some(("", values)) },
            (None, None) => Segment { name: text, condition: None },
        }
    }

    fn matches(&self, node: &Node) -> bool {
        let satisfies_condition = |(path, values): (&str, &str)| {
            let is_listed =
                |it: &Node| values.split(',').any(|value| matches_glob(value.as_bytes(), it.value.as_bytes()));
            node.peek_node(path).is_some_and(is_listed)
        };
        matches_glob(self.name.as_bytes(), node.name.as_bytes()) && self.condition.is_none_or(satisfies_condition)
    }
}

fn matches_glob(pattern: &[u8], text: &[u8]) -> bool {
    match pattern {
        [] => text.is_empty(),
        [b'*', rest @ ..] => (0..=text.len()).rev().any(|skipped| matches_glob(rest, &text[skipped..])),
        [b'#', rest @ ..] => {
            let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
            digits > 0 && matches_glob(rest, &text[digits..])
        }
        [first, rest @ ..] => {
            text.first().is_some_and(|it| it.eq_ignore_ascii_case(first)) && matches_glob(rest, &text[1..])
        }
    }
}
