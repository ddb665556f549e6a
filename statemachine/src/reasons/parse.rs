//! Recovers the code and the parameters of a reason from its text.
//!
//! A template must match whole clauses, which `; ` separates. A parameter ends at the first occurrence of the literal
//! that follows it, outside of double quotes. Nothing backtracks and the searches are counted, so the time is linear.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{Definition, ParameterKind, definitions};

const SEPARATOR: &str = "; ";
const TEXT_BYTES_MAX: usize = 4096;
/// Searches of the table for one text. This also bounds the recursion.
const SEARCHES_MAX: usize = 96;

/// The most specific template is first. The fixed start counts most, because no parameter can alter it.
static TEMPLATES: LazyLock<Vec<Template>> = LazyLock::new(|| {
    let mut templates: Vec<_> =
        definitions().flat_map(|it| it.templates().map(move |template| Template::new(it, template))).collect();
    templates
        .sort_by_key(|it| Reverse((it.prefix.len(), it.placeholders.iter().map(|it| it.suffix.len()).sum::<usize>())));
    templates
});

struct Template {
    definition: &'static Definition,
    prefix: &'static str,
    placeholders: Vec<Placeholder>,
}

struct Placeholder {
    name: &'static str,
    kind: ParameterKind,
    /// The literal up to the next placeholder. Only the last one may be empty.
    suffix: &'static str,
}

impl Template {
    fn new(definition: &'static Definition, template: &'static str) -> Template {
        let mut parts = template.split('{');
        let prefix = parts.next().unwrap_or_default();
        let placeholders = parts.filter_map(|part| {
            let (name, suffix) = part.split_once('}')?;
            let (_, kind) = definition.parameters.iter().find(|(declared, _)| *declared == name)?;
            Some(Placeholder { name, kind: *kind, suffix })
        });
        Template { definition, prefix, placeholders: placeholders.collect() }
    }
}

/// A part of the text, with its definition and parameters if it is a reason.
struct Span<'a> {
    text: &'a str,
    definition: Option<&'static Definition>,
    parameters: BTreeMap<&'static str, Span<'a>>,
}

impl<'a> Span<'a> {
    fn verbatim(text: &'a str) -> Span<'a> {
        Span { text, definition: None, parameters: BTreeMap::new() }
    }

    fn flatten(&self, key: &str, params: &mut BTreeMap<String, String>) {
        params.insert(key.to_owned(), self.text.to_owned());
        params.extend(self.definition.map(|it| (format!("{key}.code"), it.code())));
        for (name, value) in &self.parameters {
            value.flatten(&format!("{key}.{name}"), params);
        }
    }
}

/// Returns `text` under the key `why`. If it is a reason, `why.code` is its code and `why.NAME` a parameter, which may
/// be a reason in turn. Several clauses have the code `list` and the parameters `0`, `1` and so on.
pub fn params(text: &str) -> BTreeMap<String, String> {
    let mut params = BTreeMap::from([("why".to_owned(), text.to_owned())]);
    let mut parser = Parser { searches_left: SEARCHES_MAX };
    let mut clauses = Vec::new();
    let mut remainder = (text.len() <= TEXT_BYTES_MAX).then_some(text);
    while let Some(rest) = remainder {
        let clause = parser.parse_reason(rest).unwrap_or_else(|| Span::verbatim(text_before(rest, SEPARATOR)));
        remainder = rest[clause.text.len()..].strip_prefix(SEPARATOR);
        clauses.push(clause);
    }
    if let [clause] = &clauses[..] {
        clause.flatten("why", &mut params);
    } else if clauses.iter().any(|clause| clause.definition.is_some()) {
        params.insert("why.code".to_owned(), "list".to_owned());
        for (index, clause) in clauses.iter().enumerate() {
            clause.flatten(&format!("why.{index}"), &mut params);
        }
    }
    params
}

struct Parser {
    searches_left: usize,
}

impl Parser {
    /// The reason at the start of `text`.
    fn parse_reason<'a>(&mut self, text: &'a str) -> Option<Span<'a>> {
        self.searches_left = self.searches_left.checked_sub(1)?;
        TEMPLATES.iter().find_map(|template| self.match_template(template, text))
    }

    fn match_template<'a>(&mut self, template: &Template, text: &'a str) -> Option<Span<'a>> {
        let mut rest = text.strip_prefix(template.prefix)?;
        let mut parameters = BTreeMap::new();
        for placeholder in &template.placeholders {
            let value = self.parse_parameter(placeholder, rest)?;
            let value_text = value.text;
            // Without a fixed start, a template could take the subject of an enclosing reason for its parameter.
            let includes_subject = rest.len() == text.len() && text_before(value_text, ": ") != value_text;
            let earlier = parameters.insert(placeholder.name, value);
            if includes_subject || earlier.is_some_and(|earlier| earlier.text != value_text) {
                return None;
            }
            rest = rest[value_text.len()..].strip_prefix(placeholder.suffix)?;
        }
        let span = Span { text: &text[..text.len() - rest.len()], definition: Some(template.definition), parameters };
        (rest.is_empty() || rest.starts_with(SEPARATOR)).then_some(span)
    }

    fn parse_parameter<'a>(&mut self, placeholder: &Placeholder, rest: &'a str) -> Option<Span<'a>> {
        let ends_template = placeholder.suffix.is_empty();
        let value = text_before(rest, if ends_template { SEPARATOR } else { placeholder.suffix });
        if !rest[value.len()..].starts_with(placeholder.suffix) {
            return None;
        }
        // A reason at the end may have several clauses of its own.
        let nested = if ends_template { rest } else { value };
        match placeholder.kind {
            ParameterKind::Word => (!value.contains(' ')).then(|| Span::verbatim(value)),
            ParameterKind::Text => Some(Span::verbatim(value)),
            ParameterKind::Reason => self.parse_reason(nested),
            ParameterKind::Cause => self.parse_reason(nested).or_else(|| Some(Span::verbatim(value))),
        }
    }
}

/// The text before `literal` or the end of the clause. Strings in the quotes of `{:?}` are skipped.
fn text_before<'a>(text: &'a str, literal: &str) -> &'a str {
    let (mut is_quoted, mut is_escaped) = (false, false);
    for (offset, character) in text.char_indices() {
        let (before, rest) = text.split_at(offset);
        if !is_quoted && (rest.starts_with(literal) || rest.starts_with(SEPARATOR)) {
            return before;
        }
        if character == '"' && !is_escaped {
            // `'"'` is a character, and opens no string.
            is_quoted = !is_quoted && !before.ends_with('\'');
        }
        is_escaped = is_quoted && !is_escaped && character == '\\';
    }
    text
}
