//! The plan as a file.

use std::collections::BTreeSet;

use hostd_api::site_import::SiteImportPlan;

use super::MAPPED_KINDS;
use crate::{Error, Result};

const HEADER: &str = "\
# The plan of an import. You may edit enable_incremental_backup, the two assumed values, the `target` of a mapping and
# the `skip` of an object. Then run `plan` again with this file: it keeps your edits, and shows their effects.
";

/// The parser quotes an unexpected value, which can be the whole file.
const CAUSE_MAX_CHARS: usize = 1000;

pub fn write_plan(plan: &SiteImportPlan) -> String {
    // JSON is YAML too.
    HEADER.to_owned() + &serde_norway::to_string(plan).unwrap_or_else(|_| serde_json::json!(plan).to_string())
}

/// Reads YAML or JSON. The caller adds the name of the file to an error.
pub fn read_plan(bytes: &[u8]) -> Result<SiteImportPlan> {
    let invalid = Error::Failed;
    let text = textfile::decode(bytes).map_err(|error| invalid(error.to_string()))?;
    if text.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#')) {
        return Err(invalid("the file is empty; delete it, and run `plan`".to_owned()));
    }
    // YAML does not allow all of JSON, such as indentation by tabs.
    let parsed = serde_json::from_str(&text).or_else(|_| vmdef::yaml::from_str(&text));
    let plan = parsed.map_err(|error| invalid(error.to_string().chars().take(CAUSE_MAX_CHARS).collect()))?;
    check(&plan).map(|()| plan)
}

/// Also for a plan that does not come from a file.
pub(crate) fn check(plan: &SiteImportPlan) -> Result {
    let invalid = |why: String| Err(Error::failed(format!("the plan is invalid: {why}")));
    if plan.assumed_rate_mib == 0 || plan.assumed_change_percent > 100 {
        return invalid("assumed_rate_mib must be at least 1, and assumed_change_percent at most 100".to_owned());
    }
    let mut seen = BTreeSet::new();
    for it in &plan.mappings {
        if !MAPPED_KINDS.contains(&&*it.kind) {
            return invalid(format!(
                "the mapping of {} must have one of the kinds {}",
                it.name,
                MAPPED_KINDS.join(", ")
            ));
        }
        if !seen.insert((&it.kind, &it.id)) {
            return invalid(format!("{} {} has two mappings; remove one", it.kind, it.name));
        }
    }
    seen.clear();
    match plan.objects.iter().find(|it| !seen.insert((&it.kind, &it.id))) {
        Some(it) => invalid(format!("{} {} is listed twice; remove one", it.kind, it.name)),
        None => Ok(()),
    }
}
