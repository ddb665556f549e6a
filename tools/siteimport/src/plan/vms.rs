//! VMs, and the disks that belong to none.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::site_import::PlanResult;
use ovirt::Tree;
use serde_json::{Value, json};

use super::devices::{self, DeviceOwner, data_bytes};
use super::draft::{Action, Creation, Draft, VmRequests};
use super::infrastructure::cluster_host_references;
use super::planner::{Planner, RuleResult, name_with_id_suffix};
use super::settings;
use crate::inventory::{ZERO_ID, put, take};
use crate::source::ChangeTracking;
use crate::source::ovirt::change_tracking;

/// What a cutover takes without any data: a backup or download on the source, and the start here.
const CUTOVER_SECONDS: u64 = 10;

/// The VMs and templates of each disk.
type DiskUsers<'a> = BTreeMap<&'a str, Vec<&'a Value>>;

fn disk_users<'a>(planner: &Planner<'a>) -> DiskUsers<'a> {
    let (source, mut users) = (planner.source, DiskUsers::new());
    for collection in ["vms", "templates"] {
        for owner in source.list(collection) {
            for attachment in source.subcollection(collection, owner.id(), "diskattachments") {
                users.entry(attachment.id()).or_default().push(owner);
            }
        }
    }
    users
}

pub(super) fn plan_unattached_disks(planner: &mut Planner<'_>) {
    let (source, users) = (planner.source, disk_users(planner));
    let may_be_attached = ["templates", "templates/*/diskattachments", "vms/*/diskattachments"]
        .iter()
        .any(|it| source.read_errors.contains_key(*it));
    for disk in source.list("disks").iter().filter(|it| !users.contains_key(it.id())) {
        planner.plan_object(Draft::from_object("disk", disk), |planner, draft| {
            match disk.text("content_type") {
                _ if super::luns::is_lun(disk) => return super::luns::plan_unattached(planner, draft, disk),
                "" | "data" | "iso" => {}
                other => return Err(format!("it is the engine's own, with the content {other}")),
            }
            let existing_id = planner.site.by_id("disk", disk.id()).map(|it| it.id().to_owned());
            if existing_id.is_some() && planner.mark("disk", disk.id()).is_none() {
                return Err("this site has a disk with its id; if that is of an imported VM, repeat plan after apply"
                    .to_owned());
            }
            let body = devices::plan_disk(planner, draft, "", disk)?;
            if may_be_attached && disk["content_type"] != "iso" {
                draft.warn(PlanResult::Changed, "vms", "the source does not list all attachments, so it may be in use");
            }
            let digest = planner.stored_digest(draft).filter(|_| existing_id.is_some());
            draft.object.copy_bytes = Some(data_bytes(disk));
            planner.bind(draft, disk.id(), true);
            draft.action = Action::CreateDisk(Creation { body, existing_id, digest, ..Default::default() });
            Ok(())
        });
    }
}

pub(super) fn plan_vms(planner: &mut Planner<'_>, source_changes: &dyn Fn(bool) -> Vec<String>) {
    let (source, users) = (planner.source, disk_users(planner));
    let mut labels = BTreeMap::<String, Vec<Value>>::new();
    for label in source.list("affinitylabels") {
        let inline = label.at("vms/vm").elements();
        for vm in source.subcollection("affinitylabels", label.id(), "vms").iter().chain(inline) {
            labels.entry(vm.id().to_owned()).or_default().push(label.clone());
        }
    }
    let mut vms: Vec<_> = source.list("vms").iter().collect();
    vms.sort_by_key(|it| it.text("name"));
    // Names on this site differ in more than case.
    let mut vm_ids_by_name: BTreeMap<_, _> = planner
        .site
        .objects_of_kind("vm")
        .iter()
        .map(|it| (it.text("name").to_lowercase(), it.id().to_owned()))
        .collect();
    let site_vm_ids: BTreeSet<_> = planner.site.objects_of_kind("vm").iter().map(|it| it.id().to_owned()).collect();
    let site_disk_ids: BTreeSet<_> = planner.site.objects_of_kind("disk").iter().map(|it| it.id().to_owned()).collect();
    for vm in vms {
        planner.plan_object(Draft::from_object("vm", vm), |planner, draft| {
            if !needs_write(planner, draft, site_vm_ids.contains(vm.id()))? {
                draft.object.source_changes = source_changes(false);
                return Ok(());
            }
            let mut requests = plan_definition(planner, draft, vm)?;
            match vm_ids_by_name.get(&vm.text("name").to_lowercase()).filter(|it| *it != vm.id()) {
                Some(other_id) if source.find("vms", other_id).is_null() => {
                    return Err("another VM has this name here; rename one of them".to_owned());
                }
                Some(_) => {
                    let name = name_with_id_suffix(vm.text("name"), vm.id());
                    draft.override_value(
                        &mut requests.body,
                        "",
                        "name",
                        &name,
                        "another VM of the source has this name",
                    );
                }
                None => drop(vm_ids_by_name.insert(vm.text("name").to_lowercase(), vm.id().to_owned())),
            }
            for (disk, _) in &requests.disks {
                check_disk(planner, draft, disk, &users[disk.id()], site_disk_ids.contains(disk.id()))?;
            }
            estimate_transfer(planner, draft, &mut requests);
            draft.object.source_changes = source_changes(requests.enables_tracking);
            draft.action = Action::WriteVm(requests);
            planner.bind(draft, vm.id(), true);
            super::groups::assign_tags(planner, draft, "vms");
            let labels = planner.member_references(
                draft,
                "affinity_labels",
                "affinity_label",
                labels.get(vm.id()).map_or(&[], Vec::as_slice),
            );
            draft.add_items(format!("vms/{}/affinitylabels", vm.id()), &["id"], labels);
            Ok(())
        });
    }
    let is_deleted_on_source = |id: &str| source.find("vms", id).is_null();
    let imports = planner
        .site
        .imports
        .iter()
        .filter(|(id, it)| it.source == planner.plan.source && it.is_before_cutover() && is_deleted_on_source(id));
    for name in imports.map(|(_, it)| it.name.clone()).collect::<Vec<_>>() {
        planner.add_manual_step(format!("Delete VM {name} here, which the source no longer has."));
    }
}

/// False for a VM that is past its cutover.
fn needs_write(planner: &mut Planner<'_>, draft: &mut Draft, exists: bool) -> RuleResult<bool> {
    let id = draft.object.id.clone();
    match planner.site.imports.get(&id) {
        Some(import) if import.source != planner.plan.source => {
            Err(format!("it is being imported from {}", import.source))
        }
        Some(import) if import.is_before_cutover() => Ok(true),
        Some(_) if exists => {
            planner.bind(draft, &id, true);
            draft.action = Action::LeaveUnchanged;
            Ok(false)
        }
        Some(_) => Err("it was deleted here after its cutover; run `rollback` or `finish`".to_owned()),
        None if exists => {
            Err("this site has a VM with its id, which is not being imported or whose import is finished".to_owned())
        }
        None => Ok(true),
    }
}

fn plan_definition(planner: &mut Planner<'_>, draft: &mut Draft, vm: &Value) -> RuleResult<VmRequests> {
    let (source, cluster) = (planner.source, vm.text("cluster/id"));
    match vm.text("origin") {
        "hosted_engine" | "managed_hosted_engine" => return Err("it is the engine itself".to_owned()),
        "external" | "kubevirt" => return Err("the engine does not manage it".to_owned()),
        _ if !["", "undefined", "x86_64"].contains(&vm.text("cpu/architecture")) => {
            return Err("hosts are x86-64".to_owned());
        }
        _ => {}
    }
    let cluster_id = planner.require_imported(draft, "cluster", cluster)?;
    let mut body = draft.writable_body("vm", "", vm);
    put(&mut body, "cluster", json!({"id": cluster_id}));
    settings::adapt_settings(planner, draft, &mut body, source.find("clusters", cluster));
    planner.remap_reference(draft, &mut body, "instance_type", "instance_type");
    planner.remap_reference(draft, &mut body, "quota", "quota");
    if !body["quota"].is_null() {
        draft.note_changed("quota", "", "the quota is a project here, so roles on the cluster do not apply to the VM");
    }
    let pinned = take(&mut body, "placement_policy/hosts");
    let hosts = cluster_host_references(planner, draft, "placement_policy/hosts", cluster, pinned["host"].elements());
    put(&mut body, "placement_policy/hosts/host", hosts);
    if body.text("template/id") == ZERO_ID {
        take(&mut body, "template");
    }
    planner.remap_reference(draft, &mut body, "template", "template");
    let template = take(&mut body, "template")["id"].scalar();
    // A running backup has a snapshot too.
    let snapshots = source.subcollection("vms", vm.id(), "snapshots");
    if snapshots.iter().any(|it| {
        it["snapshot_type"] == "regular"
            && !it.text("description").starts_with("Auto-generated")
            && !it.text("description").starts_with("Next Run")
    }) {
        draft.note_dropped("snapshots", "", "only the current content of the disks is copied");
    }
    if snapshots.iter().any(|it| it.text("description").starts_with("Next Run")) {
        draft.note_changed("snapshots", "", "the VM gets the configuration of its next run");
    }
    if snapshots.iter().any(|it| it["snapshot_type"] == "preview") {
        draft.warn(PlanResult::Dropped, "snapshots", "a snapshot is in preview; commit or undo it before the cutover");
    }
    let devices = devices::plan_devices(planner, draft, DeviceOwner { collection: "vms", id: vm.id(), cluster })?;
    let definition = source.definition_digests.get(vm.id()).cloned().unwrap_or_default();
    Ok(VmRequests { body, template, definition, ..devices })
}

/// A cutover overwrites the disk, so it must not be one with other data.
fn check_disk(planner: &Planner<'_>, draft: &mut Draft, disk: &Value, users: &[&Value], exists: bool) -> RuleResult {
    let (name, vm_id) = (super::site::name_of("disk", disk), draft.object.id.clone());
    if users.len() > 1 {
        let why = "other VMs share the disk; import them all, because they would otherwise write to different copies";
        draft.note_changed(&format!("disks/{name}/vms"), "", why);
    }
    if !exists {
        return Ok(());
    }
    let holders: Vec<_> = planner.site.imports.iter().filter(|(_, it)| it.disks.contains(disk.id())).collect();
    let is_disk_user = |id: &str| id == vm_id || users.iter().any(|it| it.id() == id);
    match holders
        .iter()
        .find(|(id, it)| !is_disk_user(id) || !it.is_before_cutover() || it.source != planner.plan.source)
    {
        Some((_, other_import)) => Err(format!("its disk {name} belongs to VM {} here", other_import.name)),
        None if holders.is_empty() => Err(format!(
            "this site has a disk with the id of its disk {name}, which may hold newer data; skip the VM, or copy and delete that disk"
        )),
        None => Ok(()),
    }
}

fn estimate_transfer(planner: &Planner<'_>, draft: &mut Draft, requests: &mut VmRequests) {
    let (plan, mut total_bytes, mut offline_bytes) = (&planner.plan, 0u64, 0u64);
    for (disk, attachment) in &requests.disks {
        let disk = planner.source.find("disks", disk.id());
        let (bytes, tracking) =
            (data_bytes(disk), change_tracking(planner.source.find("vms", &draft.object.id), attachment, disk));
        let enables_tracking = tracking == ChangeTracking::Off && plan.enable_incremental_backup;
        requests.enables_tracking |= enables_tracking;
        let percent =
            if enables_tracking || tracking == ChangeTracking::On { plan.assumed_change_percent } else { 100 };
        total_bytes = total_bytes.saturating_add(bytes);
        offline_bytes = offline_bytes.saturating_add(bytes.saturating_mul(percent) / 100);
    }
    draft.object.copy_bytes = Some(total_bytes);
    draft.object.downtime_s =
        Some(CUTOVER_SECONDS + offline_bytes.div_ceil(plan.assumed_rate_mib.saturating_mul(1 << 20)));
}
