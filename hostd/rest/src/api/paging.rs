//! Filters, sorts and pages a list (ADR 66). It gets only the views that the operation returns to this caller, so neither
//! a total nor an order can reveal anything else.

use std::cmp::Ordering;

use hostd_api::problem::Code;
use hostd_api::{Problem, natural};
use serde_json::{Value, json};

use super::paging_fields::{Getter, Pageable};

const ID_CHARS_MIN: usize = 32;

pub(super) const PARAMETERS: [&str; 5] = ["limit", "offset", "sort", "filter", "q"];
const LIMIT_MAX: usize = 1000;
/// Of sort fields, filter values and search words together. Each is evaluated for every item.
const TERMS_MAX: usize = 32;
/// A shorter word would match ids by chance.
const ID_PREFIX_MIN: usize = 8;
/// Their values are keywords, which some views capitalize. Names that differ in case are different objects.
const KEYWORD_FIELDS: [&str; 8] =
    ["consistency", "content", "coverage", "kind", "protocol", "scope", "state", "status"];

pub(super) struct Paging<T> {
    /// Without any parameter, the response is the whole list without a total.
    pub(super) is_requested: bool,
    limit: Option<usize>,
    offset: Option<usize>,
    order: Vec<SortField<T>>,
    conditions: Vec<Condition<T>>,
    /// In lower case.
    search_terms: Vec<String>,
}

struct SortField<T> {
    get: Getter<T>,
    is_descending: bool,
}

struct Condition<T> {
    get: Getter<T>,
    values: Vec<String>,
    is_negated: bool,
    ignores_case: bool,
}

impl<T: Pageable> Paging<T> {
    /// Ignores the parameters that are not in [`PARAMETERS`].
    pub(super) fn parse(query: &[(String, String)]) -> Result<Paging<T>, Problem> {
        let (mut limit, mut offset) = (None, None);
        let (mut order, mut conditions, mut search_terms) = (Vec::new(), Vec::new(), Vec::new());
        for (name, value) in query {
            match name.as_str() {
                "limit" => set_number(&mut limit, name, value, LIMIT_MAX)?,
                "offset" => set_number(&mut offset, name, value, u32::MAX as usize)?,
                "sort" => {
                    for term in value.split(',') {
                        let get = field_getter::<T>(term.strip_prefix('-').unwrap_or(term))?;
                        order.push(SortField { get, is_descending: term.starts_with('-') });
                    }
                }
                "filter" => {
                    for term in value.split(',') {
                        conditions.push(Condition::<T>::parse(term)?);
                    }
                }
                "q" => search_terms.extend(value.split_whitespace().map(str::to_lowercase)),
                _ => {}
            }
        }
        if order.len() + search_terms.len() + conditions.iter().map(|it| it.values.len()).sum::<usize>() > TERMS_MAX {
            return Err(invalid(format!("sort, filter and q have more than {TERMS_MAX} terms together")));
        }
        if !order.is_empty() {
            order.push(SortField { get: T::FIELDS[0].1, is_descending: false });
        }
        let is_requested = query.iter().any(|(name, _)| PARAMETERS.contains(&name.as_str()));
        Ok(Paging { is_requested, limit, offset, order, conditions, search_terms })
    }

    /// The items of the page, and the number of matches on all pages.
    pub(super) fn select(&self, items: impl Iterator<Item = T>) -> (Vec<T>, usize) {
        let keys = |item: &T| self.order.iter().map(|it| (it.get)(item)).collect::<Vec<_>>();
        // Boxed, because sorting moves the entries.
        let matches = items.filter(|item| self.matches(item)).enumerate();
        let mut entries: Vec<_> = matches.map(|(index, item)| (keys(&item), index, Box::new(item))).collect();
        let (total, offset) = (entries.len(), self.offset.unwrap_or(0));
        // The index makes the order total, so that equal items do not repeat on the next page.
        let compare = |a: &(Vec<Value>, usize, Box<T>), b: &(Vec<Value>, usize, Box<T>)| {
            self.compare_keys(&a.0, &b.0).then(a.1.cmp(&b.1))
        };
        if let Some(end) = self.limit.map(|limit| offset + limit).filter(|end| *end < total) {
            entries.select_nth_unstable_by(end, compare);
            entries.truncate(end);
        }
        entries.sort_unstable_by(compare);
        (entries.into_iter().skip(offset).map(|(_, _, item)| *item).collect(), total)
    }

    fn matches(&self, item: &T) -> bool {
        self.conditions.iter().all(|condition| condition.matches(item))
            && self.search_terms.iter().all(|word| T::FIELDS.iter().any(|(_, get)| contains_word(&get(item), word)))
    }

    fn compare_keys(&self, left: &[Value], right: &[Value]) -> Ordering {
        let pairs = self.order.iter().zip(left.iter().zip(right));
        let mut results =
            pairs.map(|(sort_field, (a, b))| if sort_field.is_descending { compare(b, a) } else { compare(a, b) });
        results.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl<T: Pageable> Condition<T> {
    fn parse(term: &str) -> Result<Condition<T>, Problem> {
        let Some((name, values)) = term.strip_prefix('!').unwrap_or(term).split_once(':') else {
            return Err(invalid(format!("the filter {term:?} is not of the form FIELD:VALUE")));
        };
        let values = values.split('|').map(str::to_owned).collect();
        Ok(Condition {
            get: field_getter::<T>(name)?,
            values,
            is_negated: term.starts_with('!'),
            ignores_case: KEYWORD_FIELDS.contains(&name),
        })
    }

    fn matches(&self, item: &T) -> bool {
        let actual = (self.get)(item);
        let is_equal = |expected: &String| match &actual {
            Value::String(keyword) if self.ignores_case => keyword.eq_ignore_ascii_case(expected),
            _ => equals(&actual, expected),
        };
        self.values.iter().any(is_equal) != self.is_negated
    }
}

fn invalid(detail: String) -> Problem {
    Problem::new(Code::BadRequest, detail)
}

fn set_number(number: &mut Option<usize>, name: &str, text: &str, max: usize) -> Result<(), Problem> {
    let parsed = text.parse::<usize>().ok().filter(|parsed| *parsed <= max && number.is_none());
    *number = Some(parsed.ok_or_else(|| invalid(format!("the parameter {name} must be one number from 0 to {max}")))?);
    Ok(())
}

fn field_names<T: Pageable>() -> String {
    T::FIELDS.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}

fn field_getter<T: Pageable>(name: &str) -> Result<Getter<T>, Problem> {
    T::FIELDS.iter().find(|(field_name, _)| *field_name == name).map(|(_, get)| *get).ok_or_else(|| {
        invalid(format!("this list cannot be sorted or filtered by {name:?}"))
            .action(format!("use one of {}", field_names::<T>()))
    })
}

fn equals(actual: &Value, expected: &str) -> bool {
    match actual {
        Value::String(text) => text == expected,
        Value::Bool(flag) => expected.parse::<bool>() == Ok(*flag),
        Value::Number(number) => number.to_string() == expected,
        Value::Array(elements) if !elements.is_empty() => elements.iter().any(|it| equals(it, expected)),
        _ => expected.is_empty(),
    }
}

fn contains_word(value: &Value, word: &str) -> bool {
    let is_id =
        |text: &str| text.len() >= ID_CHARS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    match value {
        Value::String(text) if is_id(text) => word.len() >= ID_PREFIX_MIN && text.starts_with(word),
        Value::String(text) => text.to_lowercase().contains(word),
        Value::Array(elements) => elements.iter().any(|it| contains_word(it, word)),
        _ => false,
    }
}

/// The values of one field have the same type, or are null. A list sorts by its first element.
fn compare(left: &Value, right: &Value) -> Ordering {
    match (left, right) {
        (Value::String(a), Value::String(b)) => natural::cmp(a, b),
        (Value::Number(a), Value::Number(b)) => a.as_u64().cmp(&b.as_u64()),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Array(_), Value::Array(_)) => compare(&left[0], &right[0]),
        _ => right.is_null().cmp(&left.is_null()),
    }
}

/// The OpenAPI descriptions of [`PARAMETERS`].
pub(super) fn describe<T: Pageable>() -> Vec<Value> {
    let (number, text) = (json!({"type": "integer", "format": "int32", "minimum": 0}), json!({"type": "string"}));
    let details = [
        (&number, format!("The size of the page, at most {LIMIT_MAX}. Default: all items.")),
        (&number, "The number of items to skip.".to_owned()),
        (&text, format!("Comma-separated fields, with `-` for descending order: {}.", field_names::<T>())),
        (&text, "Comma-separated conditions on the fields of `sort`: `FIELD:A|B`, or `!FIELD:A|B`.".to_owned()),
        (&text, "Words that must all occur in the text fields of `sort`.".to_owned()),
    ];
    let parameters = PARAMETERS.iter().zip(details).map(|(name, (schema, description))| {
        json!({"name": name, "in": "query", "required": false, "description": description, "schema": schema})
    });
    parameters.collect()
}

#[cfg(test)]
#[path = "paging_tests.rs"]
mod tests;
