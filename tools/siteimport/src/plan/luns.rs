//! Direct LUNs. They are registered and not copied, so both sites reach the same data. The import record keeps the VM
//! here from starting until the cutover has stopped it on the source and deactivated its disks there.

use hostd_api::site_import::PlanResult;
use ovirt::Tree;
use serde_json::{Value, json};

use super::draft::{Action, Creation, Draft};
use super::planner::{Planner, RuleResult};
use super::site::name_of;

pub(super) fn is_lun(disk: &Value) -> bool {
    !disk["lun_storage"].is_null()
}

/// The logical unit, whose id is the WWID.
pub(super) fn logical_unit(disk: &Value) -> &Value {
    let storage = &disk["lun_storage"];
    storage.at("logical_units/logical_unit").elements().first().unwrap_or(storage)
}

/// The request that registers a LUN. It has no iSCSI connection: the engine does not reveal whether one needs CHAP, and
/// a repeated request must not conflict with the connection that the operator has set.
pub(super) fn plan_disk(
    planner: &mut Planner<'_>,
    draft: &mut Draft,
    prefix: &str,
    object: &Value,
) -> RuleResult<Value> {
    let (name, unit) = (name_of("disk", object), logical_unit(object));
    let wwid = unit.id();
    if wwid.is_empty() {
        return Err(format!("the source does not report the WWID of disk {name}"));
    }
    let has_same_wwid = |site_disk: &Value| site_disk.text("lun_storage/id").eq_ignore_ascii_case(wwid);
    if let Some(site_disk) =
        planner.site.objects_of_kind("disk").iter().find(|it| has_same_wwid(it) != (it.id() == object.id()))
    {
        let site_disk = name_of("disk", site_disk);
        return Err(format!("disk {site_disk} here has the id or the WWID of LUN {name}; delete it, or skip this"));
    }
    let target = unit.text("target");
    if !target.is_empty() {
        let why = "the source reveals neither all portals of the target nor its CHAP login";
        draft.note_dropped(&format!("{prefix}lun_storage/target"), target, why);
    }
    // The engine's list of disks omits the target of an iSCSI LUN.
    if object.text("lun_storage/type") != "fcp" {
        planner.add_manual_step(format!(
            "Before the cutover, give LUN {name} its connection if it uses iSCSI: `quorate lun set {wwid} --iscsi \
             ADDRESS --target IQN`, with `--user` and `--password-file` for CHAP."
        ));
    }
    if object["propagate_errors"] == "true" {
        draft.note_dropped(&format!("{prefix}propagate_errors"), "true", "a guest is paused after an I/O error");
    }
    match object.text("sgio") {
        "" | "disabled" => {}
        "filtered" => {
            draft.note_changed(&format!("{prefix}sgio"), "filtered", "the guest sees an emulated disk, with another id")
        }
        _ => draft.warn(
            PlanResult::Dropped,
            &format!("{prefix}sgio"),
            "only an attachment with `uses_scsi_reservation` passes SCSI commands, and only those of reservations",
        ),
    }
    planner.add_manual_step(format!("Before the cutover, map LUN {name} ({wwid}) to the hosts of this site."));
    Ok(json!({
        "id": object.id(), "name": name, "description": object.text("description"), "comment": object.text("comment"),
        "shareable": object["shareable"] == "true", "lun_storage": {"logical_units": {"logical_unit": [{"id": wwid}]}},
    }))
}

pub(super) fn plan_unattached(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let body = plan_disk(planner, draft, "", object)?;
    let existing_id = planner.site.by_id("disk", object.id()).map(|it| it.id().to_owned());
    let digest = planner.stored_digest(draft).filter(|_| existing_id.is_some());
    planner.bind(draft, object.id(), true);
    draft.action =
        Action::Create(Creation { collection: "disks".to_owned(), body, existing_id, digest, ..Default::default() });
    Ok(())
}
