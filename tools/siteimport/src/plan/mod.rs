//! The step `plan`. [`draft_all`] is a pure function that yields both the plan and the requests of `apply`, so the two
//! cannot differ.
//!
//! - `planner`: what all kinds share. `draft`: the result for one object. `site`: what this site has. `file`: YAML.
//! - `infrastructure`, `networks`, `groups`, `access`, `vms`, `templates`, `settings`, `devices`: the rules.

mod access;
mod devices;
pub(crate) mod draft;
mod file;
mod groups;
mod infrastructure;
mod luns;
mod networks;
mod planner;
mod settings;
pub(crate) mod site;
mod templates;
#[cfg(test)]
mod tests;
mod vms;

use hostd_api::site_import::SiteImportPlan;

use self::draft::Draft;
pub(crate) use self::file::check;
pub use self::file::{read_plan, write_plan};
use self::planner::Planner;
pub(crate) use self::planner::kind_label;
use self::site::TargetSite;
pub(crate) use self::templates::staging_id;
use crate::inventory::Inventory;
use crate::{Error, Reporter, Result, Source, Target};

const DIGEST_BYTES: usize = 8;

const MAPPED_KINDS: [&str; 3] = ["cluster", "network", "storage_domain"];
/// About one gigabit link.
const DEFAULT_RATE_MIB: u64 = 100;
const DEFAULT_CHANGE_PERCENT: u64 = 1;

/// Only reads, on both sides. The mappings, options and `skip` of `previous` stay.
pub async fn plan(
    source: &impl Source,
    target: &Target,
    previous: Option<&SiteImportPlan>,
    reporter: &Reporter,
) -> Result<SiteImportPlan> {
    let initial = initial_plan(source.name());
    let (mut plan, drafts) = read_and_draft(source, target, previous.unwrap_or(&initial), reporter).await?;
    plan.objects = drafts.into_iter().map(|it| it.object).collect();
    Ok(plan)
}

fn initial_plan(source: &str) -> SiteImportPlan {
    SiteImportPlan {
        source: source.to_owned(),
        assumed_rate_mib: DEFAULT_RATE_MIB,
        assumed_change_percent: DEFAULT_CHANGE_PERCENT,
        ..Default::default()
    }
}

/// The plan is without its objects, which are in the drafts.
pub(crate) async fn read_and_draft(
    source: &impl Source,
    target: &Target,
    previous: &SiteImportPlan,
    reporter: &Reporter,
) -> Result<(SiteImportPlan, Vec<Draft>)> {
    if previous.source != source.name() {
        let (planned_source, name) = (&previous.source, source.name());
        return Err(Error::failed(format!(
            "the plan is for {planned_source}, not for {name}; use that URL, or another file"
        )));
    }
    check(previous)?;
    // In this order, a VM whose cutover begins meanwhile is seen as past it, and not with its devices unplugged.
    let inventory = source.inventory(reporter).await?;
    let site = TargetSite::read(target).await?;
    Ok(draft_all(&inventory, site, previous, &|enables_tracking| source.describe_changes(enables_tracking)))
}

/// Each draft follows those that it refers to.
fn draft_all(
    inventory: &Inventory,
    site: TargetSite,
    previous: &SiteImportPlan,
    changes: &dyn Fn(bool) -> Vec<String>,
) -> (SiteImportPlan, Vec<Draft>) {
    let mut planner = Planner::new(inventory, site, previous);
    for (pattern, why) in &inventory.read_errors {
        let reason = format!("{why}, so nothing that it may contain is imported");
        planner.plan_object(Draft::new("collection", pattern, pattern), |_, _| Err(reason));
    }
    groups::plan_tags(&mut planner);
    infrastructure::plan_infrastructure(&mut planner);
    networks::plan_networks(&mut planner);
    access::plan_principals(&mut planner);
    groups::plan_labels_and_quotas(&mut planner);
    vms::plan_unattached_disks(&mut planner);
    templates::plan_templates(&mut planner);
    vms::plan_vms(&mut planner, changes);
    groups::plan_vm_groups(&mut planner);
    access::plan_permissions(&mut planner);
    infrastructure::report_space(&mut planner);
    (planner.plan, planner.drafts)
}

fn sha256(text: &str) -> aws_lc_rs::digest::Digest {
    aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes())
}

pub(crate) fn digest(text: &str) -> String {
    data_encoding::HEXLOWER.encode(&sha256(text).as_ref()[..DIGEST_BYTES])
}
