//! The YAML reader for all input: definitions, cloud-init user data and import plans.
//!
//! serde_norway scans a whole document before it applies its depth limit, which takes quadratic time for nested
//! brackets. It also limits only the number of aliases, not the size of what they refer to. So `scan` first checks the
//! nesting, and `budget` the expanded size.

mod budget;
mod scan;
#[cfg(test)]
mod tests;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_norway::{Deserializer, Result, Value};

/// Bounds the expansion of aliases.
const MAX_NODES: usize = 200_000;

/// Reads a single document. The limit on its nodes grows with the text, because the plan of a large site has many.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T> {
    scan::check_limits(text)?;
    budget::check_expansion(text, MAX_NODES.max(text.len()))?;
    serde_norway::from_str(text)
}

/// Checks the syntax of a single document that another program interprets. Tags and aliases are not resolved.
pub fn check_syntax(text: &str) -> Result<()> {
    scan::check_limits(text)?;
    serde_norway::from_str::<IgnoredAny>(text).map(|_| ())
}

/// Reads all documents, and applies their merge keys.
pub(crate) fn documents(text: &str) -> Result<Vec<Value>> {
    scan::check_limits(text)?;
    budget::check_expansion(text, MAX_NODES)?;
    let mut documents = Vec::new();
    for document in Deserializer::from_str(text) {
        let mut value = Value::deserialize(document)?;
        value.apply_merge()?;
        documents.push(value);
    }
    Ok(documents)
}
