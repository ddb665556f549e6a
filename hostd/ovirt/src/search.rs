//! oVirt's search language: `name=web* and status=up sortby name desc page 2`.
//!
//! Whatever is not understood is an error. Ansible acts on the first result, so a list that is too long can cost a VM.

mod dates;
pub(crate) mod related;
#[cfg(test)]
mod tests;

use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::ops::Range;

use jiff::Timestamp;
use serde_json::Value;
use statemachine::reasons;

use crate::collection::Collection;
use crate::fault::shortened;
use crate::wire::Tree;
use crate::{Fault, Result};

const QUERY_BYTES_MAX: usize = 2048;
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("!=", &[Less, Greater]),
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

/// The type of a field, and its path in an item.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Field {
    Text(&'static str),
    Number(&'static str),
    /// With the values, separated by spaces. Case and underscores do not matter.
    Choice(&'static str, &'static str),
    /// A choice whose values are in ascending order.
    OrderedChoice(&'static str, &'static str),
    Time(&'static str),
}

pub(crate) type Fields = &'static [(&'static str, Field)];

const COMMON_FIELDS: Fields = &[
    ("name", Field::Text("name")),
    ("id", Field::Text("id")),
    ("description", Field::Text("description")),
    ("comment", Field::Text("comment")),
];

#[derive(Debug, Default)]
pub(crate) struct Search {
    condition: Group,
    /// With whether the order is descending.
    pub(crate) sort_by: Option<(Field, bool)>,
    pub(crate) page: Option<usize>,
}

#[derive(Debug, Default)]
struct Group {
    terms: Vec<Term>,
    /// In parentheses.
    groups: Vec<Group>,
    /// The parts are joined by `or`.
    is_disjunction: bool,
}

#[derive(Debug)]
struct Term {
    /// `None` for free text.
    field: Option<(&'static str, Field)>,
    accepted_orderings: &'static [Ordering],
    value: String,
    /// What `=` matches in a field that has an order.
    equal_range: Range<i64>,
}

#[derive(Debug, PartialEq)]
enum Token<'a> {
    Word(&'a str),
    Quoted(&'a str),
    Operator(&'static [Ordering]),
    Open,
    Close,
}

fn invalid(reason: impl AsRef<str>) -> Fault {
    Fault::bad_request(format!("the search is invalid: {}", reason.as_ref()))
}

fn tokenize(mut text: &str) -> Result<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.trim_start().chars().next() {
        text = text.trim_start();
        let (token, rest) = if let Some((sign, accepted)) = OPERATORS.iter().find(|(sign, _)| text.starts_with(sign)) {
            (Token::Operator(accepted), &text[sign.len()..])
        } else if "()".contains(first) {
            (if first == '(' { Token::Open } else { Token::Close }, &text[1..])
        } else if first == '"' {
            let (quoted, rest) = text[1..].split_once('"').ok_or_else(|| invalid(reasons::SEARCH_UNCLOSED_QUOTE))?;
            (Token::Quoted(quoted), rest)
        } else {
            let is_end = |it: char| it.is_whitespace() || "=<>!\"'()&|~\u{201c}\u{201d}".contains(it);
            match text.split_at(text.find(is_end).unwrap_or(text.len())) {
                ("", _) => return Err(invalid(format!("unexpected {first:?}; put such a value in double quotes"))),
                // Ansible's role `infra` sends `name=HOSTname=`, because its regular expression matches twice.
                (word, rest)
                    if word.ends_with("name")
                        && matches!(tokens.last(), Some(Token::Operator(_)))
                        && rest.starts_with("= ") =>
                {
                    (Token::Word(&text[..=word.len()]), &rest[1..])
                }
                (word, rest) => (Token::Word(word), rest),
            }
        };
        tokens.push(token);
        text = rest;
    }
    Ok(tokens)
}

/// What the words of a search mean.
#[derive(Clone, Copy)]
struct ParseContext {
    fields: [Fields; 2],
    now: Timestamp,
}

impl ParseContext {
    /// `Clusters.name`, `cluster.name` and `cluster` are the same field.
    fn field(self, text: &str) -> Result<(&'static str, Field)> {
        let lower = text.to_lowercase().replace("s.", ".");
        let name = lower.strip_suffix(".name").unwrap_or(&lower);
        let all_fields = || self.fields.into_iter().flatten().chain(COMMON_FIELDS);
        all_fields().find(|(field_name, _)| *field_name == name).copied().ok_or_else(|| {
            let names: Vec<_> = all_fields().map(|(name, _)| *name).collect();
            invalid(format!("unknown field `{}`; use one of: {}", shortened(text), names.join(", ")))
        })
    }
}

/// A search that is copied from oVirt's portal starts with the kind of its results, as in `Vms: status=up`.
fn without_prefix<'a>(text: &'a str, collection: &str) -> &'a str {
    let Some((prefix, rest)) = text.split_once(':') else { return text };
    let names_collection = match prefix.trim().to_lowercase().trim_end_matches('s') {
        "storage" => collection == "storagedomains",
        "pool" => collection == "vmpools",
        kind => collection.strip_suffix('s') == Some(kind),
    };
    if names_collection { rest } else { text }
}

fn normalize_choice(choice: &str) -> String {
    choice.to_lowercase().replace('_', "")
}

impl Search {
    pub(crate) fn parse_for(text: &str, collection: &Collection, now: Timestamp) -> Result<Search> {
        let fields = [collection.search_fields, related::fields(&collection.path)];
        Search::parse_with(without_prefix(text, &collection.path), ParseContext { fields, now })
    }

    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn parse(text: &str, fields: Fields) -> Result<Search> {
        Search::parse_with(text, ParseContext { fields: [fields, &[]], now: Timestamp::UNIX_EPOCH })
    }

    fn parse_with(text: &str, context: ParseContext) -> Result<Search> {
        use Token::Word;
        if text.len() > QUERY_BYTES_MAX {
            return Err(invalid(reasons::search_too_long(&QUERY_BYTES_MAX)));
        }
        let (tokens, mut search) = (tokenize(text)?, Search::default());
        let mut rest = &tokens[..];
        if let [head @ .., Word(page), Word(number)] = rest
            && matches_keyword(page, "page")
        {
            let number = number.parse().ok().filter(|number| *number > 0);
            (search.page, rest) = (Some(number.ok_or_else(|| invalid("pages are numbered from 1"))?), head);
        }
        match rest {
            [head @ .., Word(keyword), Word(name), Word(direction)]
                if matches_keyword(keyword, "sortby")
                    && (matches_keyword(direction, "asc") || matches_keyword(direction, "desc")) =>
            {
                (search.sort_by, rest) = (Some((context.field(name)?.1, matches_keyword(direction, "desc"))), head);
            }
            [head @ .., Word(keyword), Word(name)] if matches_keyword(keyword, "sortby") => {
                (search.sort_by, rest) = (Some((context.field(name)?.1, false)), head);
            }
            _ => {}
        }
        Ok(Search { condition: Group::parse(rest, context)?, ..search })
    }

    pub(crate) fn needs_items(&self) -> bool {
        self.condition.len() > 0 || self.sort_by.is_some()
    }

    pub(crate) fn matches(&self, item: &Value, is_case_sensitive: bool) -> bool {
        self.condition.matches(item, is_case_sensitive)
    }

    /// What the field is compared with, so that a list can compute an expensive field only where it matters.
    pub(crate) fn values_of(&self, name: &str) -> Vec<&str> {
        let terms =
            self.condition.all_terms().into_iter().filter(|term| term.field.is_some_and(|(field, _)| field == name));
        terms.map(|term| term.value.as_str()).collect()
    }

    /// The paths in an item that the search reads.
    fn paths(&self) -> Vec<&'static str> {
        let fields = self.condition.all_terms().into_iter().filter_map(|term| Some(term.field?.1));
        fields.chain(self.sort_by.map(|(field, _)| field)).map(Field::path).collect()
    }

    /// The fields and patterns that every result matches.
    pub(crate) fn required_equalities(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let equalities = self
            .condition
            .terms
            .iter()
            .filter(|term| !self.condition.is_disjunction && term.accepted_orderings == [Equal]);
        equalities.filter_map(|term| Some((term.field?.0, term.value.as_str())))
    }
}

fn matches_keyword(word: &str, keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword)
}

impl Group {
    fn len(&self) -> usize {
        self.terms.len() + self.groups.len()
    }

    fn all_terms(&self) -> Vec<&Term> {
        self.terms.iter().chain(self.groups.iter().flat_map(Group::all_terms)).collect()
    }

    /// Parts that are joined in the same way are merged, so that [`Search::required_equalities`] finds their terms.
    fn from_parts(parts: Vec<Group>, is_any: bool) -> Group {
        let mut group = Group { is_disjunction: is_any && parts.len() > 1, ..Group::default() };
        for part in parts {
            if part.is_disjunction == group.is_disjunction || part.len() == 1 && part.groups.is_empty() {
                group.terms.extend(part.terms);
                group.groups.extend(part.groups);
            } else {
                group.groups.push(part);
            }
        }
        group
    }

    /// As in oVirt, `and` binds tightest, then `or`, and last the implicit `and` between adjacent conditions.
    fn parse(mut rest: &[Token<'_>], context: ParseContext) -> Result<Group> {
        let (mut adjacent, mut alternatives, mut factors) = (Vec::new(), Vec::new(), Vec::new());
        let mut has_more = !rest.is_empty();
        while has_more {
            let (factor, after) = Group::parse_factor(rest, context)?;
            factors.push(factor);
            let follows = |keyword| matches!(after.first(), Some(Token::Word(word)) if matches_keyword(word, keyword));
            let (is_and, is_or) = (follows("and"), follows("or"));
            if !is_and {
                alternatives.push(Group::from_parts(std::mem::take(&mut factors), false));
            }
            if !is_and && !is_or {
                adjacent.push(Group::from_parts(std::mem::take(&mut alternatives), true));
            }
            (rest, has_more) = (&after[usize::from(is_and || is_or)..], !after.is_empty());
        }
        Ok(Group::from_parts(adjacent, false))
    }

    fn parse_factor<'a, 'b>(tokens: &'a [Token<'b>], context: ParseContext) -> Result<(Group, &'a [Token<'b>])> {
        use Token::{Close, Open, Operator, Quoted, Word};
        let is_keyword =
            |word| ["and", "or", "not", "sortby", "page"].iter().any(|keyword| matches_keyword(word, keyword));
        let (term, rest) = match tokens {
            [Word(_), Operator(_), Word(word), _, ..] | [Word(word), ..] if is_keyword(word) => {
                return Err(invalid(format!("unexpected `{word}`")));
            }
            [Open, inner @ ..] => {
                let end = inner.iter().position(|token| *token == Close).filter(|end| *end > 0);
                let end = end.ok_or_else(|| invalid("parentheses are empty, nested or not closed"))?;
                return Ok((Group::parse(&inner[..end], context)?, &inner[end + 1..]));
            }
            [Word(name), Operator(accepted), Word(value) | Quoted(value), rest @ ..] => {
                (Term::new(context.field(name)?, accepted, value, context.now)?, rest)
            }
            [Word(text) | Quoted(text), rest @ ..] if !text.is_empty() && !text.contains(':') => (
                Term { field: None, accepted_orderings: &[Equal], value: format!("*{text}*"), equal_range: 0..0 },
                rest,
            ),
            _ => return Err(invalid("expected FIELD=VALUE")),
        };
        Ok((Group { terms: vec![term], ..Group::default() }, rest))
    }

    fn matches(&self, item: &Value, is_case_sensitive: bool) -> bool {
        let terms = self.terms.iter().map(|term| term.matches(item, is_case_sensitive));
        let mut parts = terms.chain(self.groups.iter().map(|group| group.matches(item, is_case_sensitive)));
        if self.is_disjunction { parts.any(|holds| holds) } else { parts.all(|holds| holds) }
    }
}

fn choice_index(values: &str, value: &str) -> Option<i64> {
    values.split(' ').position(|choice| normalize_choice(choice) == normalize_choice(value)).map(|index| index as i64)
}

impl Field {
    fn path(self) -> &'static str {
        let (Field::Text(path)
        | Field::Number(path)
        | Field::Time(path)
        | Field::Choice(path, _)
        | Field::OrderedChoice(path, _)) = self;
        path
    }

    fn number(self, item: &Value) -> Option<i64> {
        let value = item.at(self.path());
        match self {
            Field::Time(_) => value.time_ms(),
            Field::OrderedChoice(_, values) => choice_index(values, value.as_str()?),
            _ => value.as_i64(),
        }
    }

    pub(crate) fn sort_key(self, item: &Value) -> (i64, String) {
        (self.number(item).unwrap_or(0), item.text(self.path()).to_lowercase())
    }
}

impl Term {
    fn new(
        (name, field): (&'static str, Field),
        accepted_orderings: &'static [Ordering],
        value: &str,
        now: Timestamp,
    ) -> Result<Term> {
        let single_value_range = |number: i64| number..number.saturating_add(1);
        let range = match field {
            Field::Text(_) | Field::Choice(..)
                if accepted_orderings.contains(&Less) != accepted_orderings.contains(&Greater) =>
            {
                Err(format!("`{name}` can only be compared with = and !="))
            }
            Field::Text(_) => Ok(0..0),
            Field::Number(_) => {
                value.parse().map(single_value_range).map_err(|_| format!("`{name}` needs a whole number"))
            }
            Field::Choice(_, values) | Field::OrderedChoice(_, values) => choice_index(values, value)
                .map(single_value_range)
                .ok_or_else(|| format!("`{name}` must be one of: {values}")),
            Field::Time(_) => dates::parse(value, now)
                .ok_or_else(|| format!("`{name}` needs `today`, `yesterday`, a weekday, or a date such as 2026-12-31")),
        };
        Ok(Term {
            field: Some((name, field)),
            accepted_orderings,
            value: value.to_owned(),
            equal_range: range.map_err(invalid)?,
        })
    }

    fn matches(&self, item: &Value, is_case_sensitive: bool) -> bool {
        let normalize = |text: &str| {
            statemachine::names::to_nfc(&if is_case_sensitive { text.to_owned() } else { text.to_lowercase() })
        };
        let matches_at = |path| {
            let mut texts = item.at(path).elements().iter().filter_map(Value::as_str);
            texts.any(|text| matches_pattern(&normalize(&self.value), &normalize(text)))
        };
        let is_equal = match self.field.map(|(_, field)| field) {
            None => ["name", "description", "comment"].into_iter().any(matches_at),
            Some(Field::Text(path)) => matches_at(path),
            Some(Field::Choice(path, _)) => {
                item.at(path).scalar().is_some_and(|it| normalize_choice(&it) == normalize_choice(&self.value))
            }
            Some(ordered) => match ordered.number(item) {
                None => return false,
                Some(number)
                    if self.accepted_orderings.contains(&Less) == self.accepted_orderings.contains(&Greater) =>
                {
                    self.equal_range.contains(&number)
                }
                Some(number) => return self.accepted_orderings.contains(&number.cmp(&self.equal_range.start)),
            },
        };
        is_equal == self.accepted_orderings.contains(&Equal)
    }
}

/// Each part between two `*` is taken at its first occurrence, so no pattern causes backtracking.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_circumfix(first, last);
    inner.and_then(|inner| middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}
