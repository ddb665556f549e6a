//! The search language of lists (docs/reference/search.md): `name=web* and status=up and not tag=test`.
//!
//! The CLI and the portal send the text to a host, so this is its only implementation. [`parse`] has the grammar, and
//! [`fields`] what VMs and hosts can be searched by.

mod fields;
mod parse;
mod pattern;

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use statemachine::{HostId, Rejection, Seq, State, VmId};
use utoipa::IntoParams;

use self::pattern::Pattern;
use crate::read::{At, Consistency, ReadQuery};

/// A [`ReadQuery`] with a search.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SearchQuery {
    /// Only the items that match, such as `name=web* and status=up`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// Wait until this seq is applied here: read your own writes.
    #[param(value_type = Option<u64>)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_seq: Option<Seq>,
    /// `linearizable`: the read sees every write that completed before it started (ReadIndex).
    #[param(value_type = Option<String>)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// Read the state as of a seq, or of a time like `2026-12-01T08:30:00Z`.
    #[param(value_type = Option<String>)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<At>,
}

impl SearchQuery {
    pub fn read_query(&self) -> ReadQuery {
        ReadQuery { min_seq: self.min_seq, consistency: self.consistency, at: self.at }
    }

    pub fn parse_for_vms(&self) -> Result<Search<VmId>, Rejection> {
        self.parse(&fields::VMS)
    }

    pub fn parse_for_hosts(&self) -> Result<Search<HostId>, Rejection> {
        self.parse(&fields::HOSTS)
    }

    fn parse<T>(&self, schema: &'static Schema<T>) -> Result<Search<T>, Rejection> {
        let parsed = parse::parse(self.search.as_deref().unwrap_or_default(), schema);
        parsed.map(Search).map_err(|why| Rejection::Invalid { field: "search".to_owned(), why })
    }
}

/// A parsed search for the entities with ids of type `T`.
pub struct Search<T>(Condition<T>);

impl<T: Copy> Search<T> {
    pub fn matches(&self, state: &State, id: T) -> bool {
        self.0.evaluate(state, id)
    }
}

type TextGetter<T> = fn(&State, T) -> Vec<String>;
type NumberGetter<T> = fn(&State, T) -> Option<u64>;

struct Schema<T: 'static> {
    /// The word with which oVirt's searches for these entities begin. It is accepted and has no effect.
    prefix: &'static str,
    fields: &'static [(&'static str, Field<T>)],
    /// The texts in which a word without a field is searched.
    any_text: TextGetter<T>,
}

enum Field<T> {
    Text(TextGetter<T>),
    /// A value that is not in the list is an error, because it would silently match nothing.
    Choice(&'static [&'static str], TextGetter<T>),
    Count(NumberGetter<T>),
    Mib(NumberGetter<T>),
}

enum Condition<T> {
    All(Vec<Condition<T>>),
    Any(Vec<Condition<T>>),
    Not(Box<Condition<T>>),
    /// One of the texts matches.
    Matches(TextGetter<T>, Pattern),
    /// The number compares to the constant in one of these ways.
    Compares(NumberGetter<T>, &'static [Ordering], u64),
}

impl<T: Copy> Condition<T> {
    fn evaluate(&self, state: &State, id: T) -> bool {
        match self {
            Condition::All(parts) => parts.iter().all(|part| part.evaluate(state, id)),
            Condition::Any(parts) => parts.iter().any(|part| part.evaluate(state, id)),
            Condition::Not(part) => !part.evaluate(state, id),
            Condition::Matches(texts, pattern) => texts(state, id).into_iter().any(|text| pattern.matches(text)),
            Condition::Compares(number, accepted_orderings, constant) => {
                number(state, id).is_some_and(|number| accepted_orderings.contains(&number.cmp(constant)))
            }
        }
    }
}

#[cfg(test)]
mod tests;
