//! Networks and vNIC profiles. A NIC never reaches more here than on the source.

use ovirt::Tree;
use serde_json::{Value, json};

use super::draft::{Action, Draft};
use super::planner::{Planner, RuleResult, TargetCollection, name_with_id_suffix};
use super::site::normalized_name;
use crate::inventory::{put, take};

const MAC_FILTER: &str = "vdsm-no-mac-spoofing";
/// Any other untagged network is created without an uplink.
const MANAGEMENT_NETWORK_NAME: &str = "ovirtmgmt";

pub(super) fn plan_networks(planner: &mut Planner<'_>) {
    let source = planner.source;
    // Of the networks with one name, that of the data center `Default` keeps it.
    let mut networks: Vec<_> = source.list("networks").iter().collect();
    networks.sort_by_key(|it| {
        (it.text("name"), source.find("datacenters", it.text("data_center/id"))["name"] != "Default")
    });
    for object in networks {
        planner
            .plan_object(Draft::from_object("network", object), |planner, draft| plan_network(planner, draft, object));
    }
    planner.plan_each("vnic_profile", "vnicprofiles", plan_profile);
}

fn plan_network(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let is_for_vms = object["usages"].is_null() || object.at("usages/usage").elements().contains(&json!("vm"));
    let (source_name, vlan) = (object.text("name"), object.text("vlan/id"));
    let is_external = !object["external_provider"].is_null();
    let is_mapping_target = |name: &str| {
        let mut mappings = planner.plan.mappings.iter().filter(|it| it.kind == "network");
        mappings.any(|it| normalized_name("network", &it.target) == normalized_name("network", name))
    };
    let is_other_segment =
        planner.site.by_name("network", "", source_name).is_some_and(|it| it.text("vlan/id") != vlan);
    let default_name = match planner.previously_imported("network", "", object.id()) {
        Some(imported) => imported.text("name").to_owned(),
        None if is_mapping_target(source_name) || is_other_segment => name_with_id_suffix(source_name, object.id()),
        None => source_name.to_owned(),
    };
    let name = planner.resolve_mapping(draft, default_name);
    let imported = planner.previously_imported("network", "", object.id()).map(Tree::id);
    if imported.is_none() && planner.site.by_name("network", "", &name).is_none() {
        let same_vlan =
            planner.site.objects_of_kind("network").iter().find(|it| it.text("vlan/id") == vlan && it["usages"] != "");
        let blocking_reason = match same_vlan {
            _ if is_external => Some(("an external provider has it".to_owned(), String::new())),
            _ if !is_for_vms => None,
            _ if vlan.is_empty() => (normalized_name("network", &name) == MANAGEMENT_NETWORK_NAME)
                .then(|| ("it would put guests on the hosts' own segment".to_owned(), " --vlan none".to_owned())),
            Some(other) => {
                Some((format!("network {} has its VLAN", other.text("name")), format!(" --vlan {vlan} --uplink NIC")))
            }
            None => None,
        };
        if let Some((why, options)) = blocking_reason {
            let command = format!("quorate network create {}{options}", normalized_name("network", &name));
            planner.add_manual_step(format!(
                "Run `{command}`, or map network {source_name} to another, and run plan again."
            ));
            return Err(format!("{why}, so you must create or map it; until then its NICs are not connected"));
        }
    }
    let mut body = draft.writable_body("network", "", object);
    draft.override_value(&mut body, "", "name", &name, "the plan maps it");
    take(&mut body, "required");
    planner.remap_reference(draft, &mut body, "data_center", "data_center");
    if planner.source.list("datacenters").len() > 1 {
        draft.note_changed("data_center", object.text("data_center/id"), "all data centers and clusters have it here");
    }
    planner.remap_reference(draft, &mut body, "qos", "qos");
    if planner.create_or_merge(draft, TargetCollection::top_level("network", "networks", true), body)? {
        plan_assignments(planner, draft, object);
        let command = format!("quorate network set {} --uplink NIC", normalized_name("network", &name));
        if is_for_vms && vlan.is_empty() {
            draft.note_changed("vlan", "", "an untagged network has no uplink until you set one");
            planner.add_manual_step(format!("Run `{command}`."));
        } else if is_for_vms {
            planner.add_manual_step(format!("Run `{command}`, unless VLAN {vlan} is on the hosts' cluster interface."));
        }
    } else if planner.target_object("network", object.id()).text("vlan/id") != vlan {
        draft.note_changed("vlan/id", vlan, "the network that it is mapped to is another segment");
    }
    Ok(())
}

fn plan_assignments(planner: &Planner<'_>, draft: &mut Draft, network: &Value) {
    let source = planner.source;
    let cluster_networks =
        source.list("clusters").iter().flat_map(|it| source.subcollection("clusters", it.id(), "networks"));
    for assignment in cluster_networks.filter(|it| it.id() == network.id()).chain([network]) {
        // A host that lacks a required network runs no VMs, and the uplink may not be right yet.
        if assignment["required"] == "true" {
            draft.note_dropped("required", "true", "check the uplink first, then run `quorate network set --required`");
        }
        for usage in assignment.at("usages/usage").elements().iter().filter_map(Value::as_str).filter(|it| *it != "vm")
        {
            draft.note_dropped("usages", usage, "set it again when the hosts have addresses on the network");
        }
    }
    let labels =
        source.subcollection("networks", network.id(), "networklabels").iter().map(|it| json!({"id": it.id()}));
    draft.add_items(format!("networks/{}/networklabels", draft.placeholder()), &["id"], labels.collect());
}

/// Whether the profile's filter may drop more than this site's does.
fn has_stricter_filter(planner: &Planner<'_>, profile: &Value) -> bool {
    let id = profile.text("network_filter/id");
    let name = planner.source.find("networkfilters", id).text("name");
    !id.is_empty() && ![MAC_FILTER, "no-mac-spoofing"].contains(&name) && !name.starts_with("allow-")
}

/// Why the NICs of a profile must not have a link until an administrator has restricted them.
pub(super) fn isolation_warning(planner: &Planner<'_>, profile: &str) -> Option<&'static str> {
    let profile = planner.source.find("vnicprofiles", profile);
    let network = profile.text("network/id");
    let isolates = |it: &Value| it["port_isolation"] == "true";
    if isolates(planner.source.find("networks", network)) && !isolates(planner.target_object("network", network)) {
        return Some("its network isolates no ports here, so give it a security group before you set the link up");
    }
    let why =
        "its network filter may be stricter than this site's, so give it a security group before you set the link up";
    has_stricter_filter(planner, profile).then_some(why)
}

fn plan_profile(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let network = object.text("network/id");
    let (scope, mut body) =
        (&planner.require_imported(draft, "network", network)?, draft.writable_body("vnic_profile", "", object));
    put(&mut body, "network", json!({"id": scope}));
    planner.remap_reference(draft, &mut body, "qos", "qos");
    if body.text("pass_through/mode") == "enabled" {
        draft.override_value(
            &mut body,
            "",
            "pass_through/mode",
            "disabled",
            "VFs need a device mapping of this site's hosts",
        );
    }
    let is_shared =
        planner.binding_count("network", planner.site_id(scope)) > 1 || !planner.is_created("network", network);
    if body["port_mirroring"] == "true" && is_shared {
        draft.override_value(
            &mut body,
            "",
            "port_mirroring",
            "false",
            "it would mirror the guests of another network too",
        );
    } else if body["port_mirroring"] == "true" {
        draft.note_changed("port_mirroring", "true", "its NICs receive the mirrored frames in place of their own");
    }
    if take(&mut body, "migratable") == "false" {
        draft.note_changed("migratable", "false", "only a guest with a VF cannot migrate");
    }
    let filter = take(&mut body, "network_filter").id().to_owned();
    put(&mut body, "network_filter", if filter.is_empty() { json!("") } else { json!({"name": MAC_FILTER}) });
    if !filter.is_empty() {
        let name = planner.source.find("networkfilters", &filter).text("name");
        let why = format!("it becomes this site's {MAC_FILTER}, which has its own id");
        draft.note_changed("network_filter", if name.is_empty() { &filter } else { name }, &why);
    }
    // Each network comes with a profile of its own name.
    let network_name = planner.target_object("network", network).text("name").to_owned();
    if object["name"] == planner.source.find("networks", network)["name"] {
        draft.override_value(&mut body, "", "name", &network_name, "it has the name of its network");
    }
    let same_name_profile = planner.site.by_name("vnic_profile", planner.site_id(scope), body.text("name")).cloned();
    let imported_id = planner.previously_imported("vnic_profile", scope, object.id()).map(|it| it.id().to_owned());
    let has_network_name = body["name"] == network_name;
    let is_unused = same_name_profile.as_ref().is_none_or(|it| planner.binding_count("vnic_profile", it.id()) == 0);
    if has_network_name && is_unused && planner.is_created("network", network) {
        planner.create(
            draft,
            "vnic_profile",
            ("vnicprofiles", scope),
            body,
            same_name_profile.map(|it| it.id().to_owned()),
        );
        if let Action::Create(creation) = &mut draft.action {
            creation.is_implicit = true;
        }
        return Ok(());
    }
    let differs = |it: &Value| {
        it["network_filter"].is_object() == filter.is_empty()
            || it.text("pass_through/mode") == "enabled"
            || (it["port_mirroring"] == "true") != (body["port_mirroring"] == "true")
            || it["qos"].is_object() != body["qos"].is_object()
    };
    let is_name_taken = same_name_profile
        .as_ref()
        .map_or(has_network_name, |it| Some(it.id()) != imported_id.as_deref() && differs(it));
    if is_name_taken || normalized_name("vnic_profile", body.text("name")) == "default" && !has_network_name {
        let name = name_with_id_suffix(body.text("name"), object.id());
        draft.override_value(&mut body, "", "name", &name, "the network has another profile with this name");
    }
    planner
        .create_or_merge(
            draft,
            TargetCollection { kind: "vnic_profile", collection: "vnicprofiles", scope, allows_merge: true },
            body,
        )
        .map(drop)
}
