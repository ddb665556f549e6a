//! oVirt's search language: `name=web* and status=up sortby name desc page 2`.
//!
//! Whatever is not understood is an error. Ansible acts on the first result, so a list that is too long can cost a VM.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::Value;
use statemachine::reasons;

use crate::fault::shortened;
use crate::wire::Tree;
use crate::{Fault, Result};

const BYTES_MAX: usize = 2048;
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
}

pub(crate) type Fields = &'static [(&'static str, Field)];

const COMMON: Fields = &[
    ("name", Field::Text("name")),
    ("id", Field::Text("id")),
    ("description", Field::Text("description")),
    ("comment", Field::Text("comment")),
];

#[derive(Debug, Default)]
pub(crate) struct Search {
    condition: Group,
    /// With whether the order is descending.
    pub(crate) order: Option<(Field, bool)>,
    pub(crate) page: Option<usize>,
}

#[derive(Debug, Default)]
struct Group {
    terms: Vec<Term>,
    /// In parentheses.
    groups: Vec<Group>,
    /// The parts are joined by `or`.
    is_any: bool,
}

#[derive(Debug)]
struct Term {
    /// `None` for free text.
    field: Option<(&'static str, Field)>,
    accepted: &'static [Ordering],
    value: String,
}

#[derive(Debug, PartialEq)]
enum Token<'a> {
    Word(&'a str),
    Quoted(&'a str),
    Operator(&'static [Ordering]),
    Open,
    Close,
}

fn invalid(why: impl AsRef<str>) -> Fault {
    Fault::bad_request(format!("the search is invalid: {}", why.as_ref()))
}

fn tokens(mut text: &str) -> Result<Vec<Token<'_>>> {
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
                (word, rest) => (Token::Word(word), rest),
            }
        };
        tokens.push(token);
        text = rest;
    }
    Ok(tokens)
}

/// `Clusters.name`, `cluster.name` and `cluster` are the same field.
fn field(typed: &str, fields: Fields) -> Result<(&'static str, Field)> {
    let lower = typed.to_lowercase().replace("s.", ".");
    let name = lower.strip_suffix(".name").unwrap_or(&lower);
    let all = || fields.iter().chain(COMMON);
    all().find(|(known, _)| *known == name).copied().ok_or_else(|| {
        let names: Vec<_> = all().map(|(name, _)| *name).collect();
        invalid(format!("unknown field `{}`; use one of: {}", shortened(typed), names.join(", ")))
    })
}

fn plain(choice: &str) -> String {
    choice.to_lowercase().replace('_', "")
}

impl Search {
    pub(crate) fn parse(text: &str, fields: Fields) -> Result<Search> {
        use Token::Word;
        if text.len() > BYTES_MAX {
            return Err(invalid(reasons::search_too_long(&BYTES_MAX)));
        }
        let (tokens, mut search) = (tokens(text)?, Search::default());
        let mut rest = &tokens[..];
        if let [before @ .., Word(page), Word(number)] = rest
            && is(page, "page")
        {
            let number = number.parse().ok().filter(|number| *number > 0);
            (search.page, rest) = (Some(number.ok_or_else(|| invalid("pages are numbered from 1"))?), before);
        }
        match rest {
            [before @ .., Word(by), Word(name), Word(way)]
                if is(by, "sortby") && (is(way, "asc") || is(way, "desc")) =>
            {
                (search.order, rest) = (Some((field(name, fields)?.1, is(way, "desc"))), before);
            }
            [before @ .., Word(by), Word(name)] if is(by, "sortby") => {
                (search.order, rest) = (Some((field(name, fields)?.1, false)), before);
            }
            _ => {}
        }
        Ok(Search { condition: Group::parse(rest, fields)?, ..search })
    }

    pub(crate) fn needs_items(&self) -> bool {
        self.condition.len() > 0 || self.order.is_some()
    }

    pub(crate) fn matches(&self, item: &Value, is_case_sensitive: bool) -> bool {
        self.condition.holds(item, is_case_sensitive)
    }

    /// What the field is compared with, so that a list can compute an expensive field only where it matters.
    pub(crate) fn values_of(&self, name: &str) -> Vec<&str> {
        let terms = self.condition.groups.iter().chain([&self.condition]).flat_map(|group| &group.terms);
        let terms = terms.filter(|term| term.field.is_some_and(|(field, _)| field == name));
        terms.map(|term| term.value.as_str()).collect()
    }

    /// The fields and patterns that every result matches.
    pub(crate) fn required(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let equalities = self.condition.terms.iter().filter(|term| !self.condition.is_any && term.accepted == [Equal]);
        equalities.filter_map(|term| Some((term.field?.0, term.value.as_str())))
    }
}

fn is(word: &str, keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword)
}

impl Group {
    fn len(&self) -> usize {
        self.terms.len() + self.groups.len()
    }

    fn parse(mut rest: &[Token<'_>], fields: Fields) -> Result<Group> {
        use Token::{Close, Open, Operator, Quoted, Word};
        let is_keyword = |word| ["and", "or", "not", "sortby", "page"].iter().any(|keyword| is(word, keyword));
        let mut group = Group::default();
        while !rest.is_empty() {
            if group.len() > 0 {
                let is_or = matches!(rest[0], Word(word) if is(word, "or"));
                if is_or || matches!(rest[0], Word(word) if is(word, "and")) {
                    rest = &rest[1..];
                }
                if std::mem::replace(&mut group.is_any, is_or) != is_or && group.len() > 1 {
                    return Err(invalid("it mixes `and` and `or`; add parentheses"));
                }
            }
            rest = match rest {
                [Word(_), Operator(_), Word(word), _, ..] | [Word(word), ..] if is_keyword(word) => {
                    return Err(invalid(format!("unexpected `{word}`")));
                }
                [Open, inner @ ..] => {
                    let end = inner.iter().position(|token| *token == Close).filter(|end| *end > 0);
                    let end = end.ok_or_else(|| invalid("parentheses are empty, nested or not closed"))?;
                    group.groups.push(Group::parse(&inner[..end], fields)?);
                    &inner[end + 1..]
                }
                [Word(name), Operator(accepted), Word(value) | Quoted(value), rest @ ..] => {
                    group.terms.push(Term::new(field(name, fields)?, accepted, value)?);
                    rest
                }
                [Word(text) | Quoted(text), rest @ ..] if !text.is_empty() && !text.contains(':') => {
                    group.terms.push(Term { field: None, accepted: &[Equal], value: format!("*{text}*") });
                    rest
                }
                _ => return Err(invalid("expected FIELD=VALUE")),
            };
        }
        Ok(group)
    }

    fn holds(&self, item: &Value, is_case_sensitive: bool) -> bool {
        let terms = self.terms.iter().map(|term| term.holds(item, is_case_sensitive));
        let mut parts = terms.chain(self.groups.iter().map(|group| group.holds(item, is_case_sensitive)));
        if self.is_any { parts.any(|holds| holds) } else { parts.all(|holds| holds) }
    }
}

impl Field {
    pub(crate) fn sort_key(self, item: &Value) -> (i64, String) {
        let (Field::Text(path) | Field::Number(path) | Field::Choice(path, _)) = self;
        (item.at(path).as_i64().unwrap_or(0), item.text(path).to_lowercase())
    }
}

impl Term {
    fn new((name, field): (&'static str, Field), accepted: &'static [Ordering], value: &str) -> Result<Term> {
        match field {
            Field::Number(_) if value.parse::<i64>().is_err() => Err(invalid(format!("`{name}` needs a whole number"))),
            Field::Text(_) | Field::Choice(..) if accepted.contains(&Less) != accepted.contains(&Greater) => {
                Err(invalid(format!("`{name}` can only be compared with = and !=")))
            }
            Field::Choice(_, values) if !values.split(' ').any(|known| plain(known) == plain(value)) => {
                Err(invalid(format!("`{name}` must be one of: {values}")))
            }
            _ => Ok(Term { field: Some((name, field)), accepted, value: value.to_owned() }),
        }
    }

    fn holds(&self, item: &Value, is_case_sensitive: bool) -> bool {
        let fold = |text: &str| {
            statemachine::names::normal(&if is_case_sensitive { text.to_owned() } else { text.to_lowercase() })
        };
        let has = |path| {
            let mut texts = item.at(path).elements().iter().filter_map(Value::as_str);
            texts.any(|text| matches_pattern(&fold(&self.value), &fold(text)))
        };
        let is_equal = match self.field.map(|(_, field)| field) {
            None => ["name", "description", "comment"].into_iter().any(has),
            Some(Field::Text(path)) => has(path),
            Some(Field::Choice(path, _)) => item.at(path).scalar().is_some_and(|it| plain(&it) == plain(&self.value)),
            Some(Field::Number(path)) => {
                let both = item.at(path).as_i64().zip(self.value.parse().ok());
                return both.is_some_and(|(number, value)| self.accepted.contains(&number.cmp(&value)));
            }
        };
        is_equal == self.accepted.contains(&Equal)
    }
}

/// Each part between two `*` is taken at its first occurrence, so no pattern causes backtracking.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    inner.and_then(|inner| middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}
