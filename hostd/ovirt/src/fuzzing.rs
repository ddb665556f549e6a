//! The parsers without a site, for the fuzz targets.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::collection::Collection;
use crate::follow::Follow;
use crate::input::Input;
use crate::request::Url;
use crate::search::Search;
use crate::{Format, Result, wire};

pub fn read_vm(body: &[u8]) -> Result<Value> {
    wire::parse(body, "vm")
}

pub fn write_vm(tree: &Value, format: Format) -> String {
    format.document("vm", tree)
}

/// Fails if an update with the body `wanted` would change `current`.
pub fn check_unchanged(requested: Value, current: &Value) -> Result {
    let input = Input::new(requested);
    input.drop_unchanged(current);
    input.reject_unread(current)
}

/// Returns whether the search finds each VM.
pub fn search_vms(text: &str, vms: &[Value]) -> Result<Vec<bool>> {
    let search = Search::parse(text, Collection::find("vms").expect("the API has VMs").search_fields)?;
    Ok(vms.iter().map(|vm| search.matches(vm, false)).collect())
}

/// Returns the segments and the parameters.
pub fn read_url(target: &str) -> Result<(Vec<String>, BTreeMap<String, String>)> {
    let Url { segments, parameters } = Url::parse(target)?;
    Follow::parse(parameters.get("follow").map_or("", String::as_str))?;
    Ok((segments, parameters))
}
