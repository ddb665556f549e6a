//! Data centers, MAC pools, clusters, QoS, storage domains, hosts, and what has no counterpart here.

use std::collections::BTreeMap;

use ovirt::Tree;
use serde_json::{Value, json};
use statemachine::storage::format_size;

use super::draft::{Action, Draft};
use super::planner::{Planner, RuleResult, TargetCollection, name_with_id_suffix};
use crate::inventory::{number_at, put, take};

const PROVIDER_DROP_REASON: &str = "external providers are not supported";
const DROPPED_COLLECTIONS: [(&str, &str, &str); 5] = [
    (
        "disk_profile",
        "diskprofiles",
        "each storage domain has its default profile; create others if you need their limits",
    ),
    ("cpu_profile", "cpuprofiles", "each cluster has one profile, without a limit"),
    ("provider", "externalhostproviders", PROVIDER_DROP_REASON),
    ("provider", "openstackimageproviders", PROVIDER_DROP_REASON),
    ("provider", "openstacknetworkproviders", PROVIDER_DROP_REASON),
];

pub(super) fn plan_infrastructure(planner: &mut Planner<'_>) {
    planner.plan_each("bookmark", "bookmarks", |planner, draft, object| {
        let body = draft.writable_body("bookmark", "", object);
        planner.create_or_merge(draft, TargetCollection::top_level("bookmark", "bookmarks", true), body).map(drop)
    });
    planner.plan_each("mac_pool", "macpools", plan_mac_pool);
    planner.plan_each("data_center", "datacenters", |planner, draft, object| {
        let mut body = draft.writable_body("data_center", "", object);
        planner.remap_reference(draft, &mut body, "mac_pool", "mac_pool");
        planner.create_or_merge(draft, TargetCollection::top_level("data_center", "datacenters", true), body).map(drop)
    });
    planner.plan_each("cluster", "clusters", plan_cluster);
    for data_center in planner.source.list("datacenters") {
        let path = format!("datacenters/{}", data_center.id());
        planner.plan_each("qos", &format!("{path}/qoss"), |planner, draft, object| {
            let scope = &planner.require_imported(draft, "data_center", data_center.id())?;
            let (body, collection) = (draft.writable_body("qos", "", object), &format!("datacenters/{scope}/qoss"));
            planner
                .create_or_merge(draft, TargetCollection { kind: "qos", collection, scope, allows_merge: true }, body)
                .map(drop)
        });
        let why = "each host logs in to all portals of a domain";
        planner.plan_each("iscsi_bond", &format!("{path}/iscsibonds"), |_, _, _| Err(why.to_owned()));
    }
    planner.plan_each("storage_domain", "storagedomains", plan_storage_domain);
    planner.plan_each("host", "hosts", plan_host);
    for (kind, collection, why) in DROPPED_COLLECTIONS {
        planner.plan_each(kind, collection, |_, _, _| Err(why.to_owned()));
    }
}

fn plan_mac_pool(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let (mut body, imported_pool) =
        (draft.writable_body("mac_pool", "", object), planner.previously_imported("mac_pool", "", object.id()));
    let same_name_pool = planner.site.by_name("mac_pool", "", object.text("name"));
    if same_name_pool.is_some_and(|it| Some(it) != imported_pool && it.at("ranges/range") != object.at("ranges/range"))
    {
        let name = name_with_id_suffix(object.text("name"), object.id());
        draft.override_value(&mut body, "", "name", &name, "the pool with this name has other ranges here");
    }
    planner.create_or_merge(draft, TargetCollection::top_level("mac_pool", "macpools", true), body).map(drop)
}

fn plan_cluster(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    if !["", "undefined", "x86_64"].contains(&object.text("cpu/architecture")) {
        return Err("hosts are x86-64".to_owned());
    }
    let (name, mut body) =
        (planner.resolve_mapping(draft, object.text("name").to_owned()), draft.writable_body("cluster", "", object));
    draft.override_value(&mut body, "", "name", &name, "the plan maps it");
    planner.remap_reference(draft, &mut body, "data_center", "data_center");
    planner.remap_reference(draft, &mut body, "mac_pool", "mac_pool");
    if object.text("cpu/type").is_empty() {
        take(&mut body, "cpu");
        draft.note_changed("cpu", "", "the cluster has the CPU that its x86-64 hosts have in common");
    }
    let policy = take(&mut body, "scheduling_policy");
    let policy_name =
        [&policy, planner.source.find("schedulingpolicies", policy.id())].map(|it| it.text("name")).concat();
    match planner.site.by_name("scheduling_policy", "", &policy_name) {
        Some(site_policy) => {
            if site_policy.id() != policy.id() {
                draft.note_changed(
                    "scheduling_policy/id",
                    policy.id(),
                    "the policy with this name has another id here",
                );
            }
            put(&mut body, "scheduling_policy/name", site_policy.text("name"));
        }
        None if policy.id().is_empty() => {}
        None => {
            draft.note_dropped("scheduling_policy", &policy_name, "this site lacks the policy; the default applies")
        }
    }
    planner.create_or_merge(draft, TargetCollection::top_level("cluster", "clusters", true), body)?;
    let id = planner.target_object("cluster", object.id()).id();
    if !planner.site.objects_of_kind("host").iter().any(|it| it.text("cluster/id") == id) {
        planner.add_manual_step(format!("Give cluster {name} hosts, or map it to a cluster that has some."));
    }
    Ok(())
}

/// The id of the data center that a cluster of the source has here.
pub(super) fn data_center_of<'a>(planner: &'a Planner<'_>, cluster: &str) -> &'a str {
    match planner.target_object("cluster", cluster).text("data_center/id") {
        "" => planner.site.objects_of_kind("data_center").first().map_or("", Tree::id),
        id => planner.site_id(id),
    }
}

/// Of a storage domain.
pub(super) fn domain_data_center(domain: &Value) -> &str {
    domain.at("data_centers/data_center").elements().first().map_or("", Tree::id)
}

fn plan_storage_domain(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let name = object.text("name");
    match object.text("type") {
        "data" => {}
        "iso" => {
            planner.add_manual_step(format!("Upload the images of the ISO domain {name} that you still need."));
            return Err("the API cannot download from an ISO domain".to_owned());
        }
        other => return Err(format!("it has the type {other}, and only data domains are copied")),
    }
    // The disks of a VM must be in the data center of its cluster.
    let mut clusters =
        planner.source.list("clusters").iter().filter(|it| it.text("data_center/id") == domain_data_center(object));
    let preferred_data_center = clusters.next().map(|it| data_center_of(planner, it.id()));
    let is_usable = |it: &&Value| it["type"] == "data" && it["status"] != "unattached";
    let domains: Vec<_> = planner.site.objects_of_kind("storage_domain").iter().filter(is_usable).cloned().collect();
    let rank = |it: &&Value| {
        (
            Some(domain_data_center(it)) == preferred_data_center,
            it["name"] == name,
            it.text("storage/type") != "localfs",
            number_at(it, "available"),
        )
    };
    let default = domains.iter().max_by_key(rank).map_or("", |it| it.text("name")).to_owned();
    let target = planner.resolve_mapping(draft, default);
    let Some(domain) = domains.iter().find(|it| it["name"] == target) else {
        planner.add_manual_step(format!("Map storage domain {name} to a data domain of this site, or skip it."));
        return Err("it is not mapped to a data domain of this site".to_owned());
    };
    draft.note_changed("", "", "its disks are copied to the domain that it is mapped to, whose settings stay");
    // Which domain has the id depends on the mapping, and an edit of that alone should need no new plan.
    let notes = draft.object.notes.clone();
    planner.use_existing(draft, domain.id());
    draft.object.notes = notes;
    draft.note_changed("id", "", "of the domains that are mapped to one, the first passes on its id");
    Ok(())
}

fn plan_host(planner: &mut Planner<'_>, draft: &mut Draft, object: &Value) -> RuleResult {
    let (name, address) = (object.text("name"), object.text("address"));
    let short_name = |name: &str| name.split('.').next().unwrap_or_default().to_lowercase();
    let (hosts, is_address) = (planner.site.objects_of_kind("host"), name.parse::<std::net::IpAddr>().is_ok());
    let by_short_name: Vec<_> =
        hosts.iter().filter(|it| !is_address && short_name(it.text("name")) == short_name(name)).collect();
    let by_name =
        planner.site.by_name("host", "", name).or(by_short_name.first().copied().filter(|_| by_short_name.len() == 1));
    let site_host = by_name.or(hosts.iter().find(|it| !address.is_empty() && it["address"] == address)).cloned();
    for agent in planner.source.subcollection("hosts", object.id(), "fenceagents") {
        let (kind, address, user) = (agent.text("type"), agent.text("address"), agent.text("username"));
        draft.note_dropped("agents", kind, "the source does not return the password of a fence agent");
        planner
            .add_manual_step(format!("Give host {name} its fence device: {kind} at {address}, with the user {user}."));
    }
    let Some(site_host) = site_host else {
        planner.add_manual_step(format!(
            "Join host {name} with `quorate join` once it is free, and repeat plan and apply."
        ));
        return Err("no host of this site has its name or address".to_owned());
    };
    draft.note_changed("", "", &format!("it is this site's host {}, whose settings stay", site_host.text("name")));
    planner.use_existing(draft, site_host.id());
    super::groups::assign_tags(planner, draft, "hosts");
    Ok(())
}

/// Those of `hosts` that are in the cluster here.
pub(super) fn cluster_host_references(
    planner: &Planner<'_>,
    draft: &mut Draft,
    element: &str,
    cluster: &str,
    hosts: &[Value],
) -> Value {
    let cluster = planner.target_object("cluster", cluster).id();
    let is_in_other_cluster = |it: &Value| {
        Some(planner.target_object("host", it.id())).is_some_and(|it| !it.is_null() && it.text("cluster/id") != cluster)
    };
    let (foreign_hosts, cluster_hosts): (Vec<_>, Vec<_>) = hosts.iter().cloned().partition(is_in_other_cluster);
    foreign_hosts.iter().for_each(|it| draft.note_dropped(element, it.id(), "the host is in another cluster here"));
    json!(planner.member_references(draft, element, "host", &cluster_hosts))
}

/// Lists the domains that lack the space for the disks that are still to be created.
pub(super) fn report_space(planner: &mut Planner<'_>) {
    let mut needed_bytes = BTreeMap::<String, u64>::new();
    let existing_disk_ids: std::collections::BTreeSet<_> =
        planner.site.objects_of_kind("disk").iter().map(Tree::id).collect();
    for draft in planner.drafts.iter().filter(|it| !it.object.skip) {
        let disks: Vec<_> = match &draft.action {
            Action::CreateDisk(it) => vec![&it.body],
            Action::CreateTemplate(_, vm) | Action::WriteVm(vm) => vm.disks.iter().map(|(disk, _)| disk).collect(),
            _ => continue,
        };
        for disk in disks.into_iter().filter(|it| !existing_disk_ids.contains(it.id())) {
            let domain = planner.site_id(disk.text("storage_domains/storage_domain/id"));
            let size = if disk["sparse"] == "false" { number_at(disk, "provisioned_size") } else { None };
            let bytes = size.unwrap_or(super::devices::data_bytes(planner.source.find("disks", disk.id())));
            let sum = needed_bytes.entry(domain.to_owned()).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }
    for (id, bytes) in needed_bytes {
        let domain = planner.site.by_id("storage_domain", &id).unwrap_or(&Value::Null);
        if let Some(free) = number_at(domain, "available").filter(|free| *free < bytes) {
            let (name, bytes, free) = (domain.text("name"), format_size(bytes), format_size(free));
            planner.add_manual_step(format!("Extend storage domain {name}: it needs {bytes}, and {free} are free."));
        }
    }
}
