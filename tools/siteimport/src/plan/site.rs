//! What this site has before an import.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::annotations::AnnotationsQuery;
use hostd_api::read::Consistency;
use hostd_api::routes;
use hostd_api::search::SearchQuery;
use hostd_api::site_import::VmImportPhase;
use ovirt::Tree;
use serde_json::Value;

use super::digest;
use crate::inventory::{items, put};
use crate::record::ImportRecord;
use crate::{Result, Target};

/// The member with the id of the object that a name is unique in.
pub(super) const SCOPE_KEY: &str = "_scope";
const MARK_PREFIX: &str = "import/";
/// Each kind, and the collection that lists it. That of a `*` precedes it.
const COLLECTIONS: [(&str, &str); 22] = [
    ("data_center", "datacenters"),
    ("cluster", "clusters"),
    ("mac_pool", "macpools"),
    ("network", "networks"),
    ("vnic_profile", "vnicprofiles"),
    ("storage_domain", "storagedomains"),
    ("host", "hosts"),
    ("scheduling_policy", "schedulingpolicies"),
    ("instance_type", "instancetypes"),
    ("template", "templates"),
    ("disk", "disks"),
    ("vm_pool", "vmpools"),
    ("tag", "tags"),
    ("affinity_label", "affinitylabels"),
    ("user", "users"),
    ("group", "groups"),
    ("domain", "domains"),
    ("role", "roles"),
    ("bookmark", "bookmarks"),
    ("qos", "datacenters/*/qoss"),
    ("quota", "datacenters/*/quotas"),
    ("affinity_group", "clusters/*/affinitygroups"),
];

#[derive(Default)]
pub(crate) struct TargetSite {
    /// By kind. A VM has only its id and name.
    pub(super) objects: BTreeMap<&'static str, Vec<Value>>,
    /// By [`ImportMark::key`], of all sources.
    pub(super) marks: BTreeMap<String, ImportMark>,
    /// By the id of the VM.
    pub(super) imports: BTreeMap<String, VmImport>,
}

pub(super) struct VmImport {
    pub(super) source: String,
    pub(super) name: String,
    pub(super) phase: VmImportPhase,
    pub(super) disks: BTreeSet<String>,
}

impl VmImport {
    pub(super) fn is_before_cutover(&self) -> bool {
        matches!(self.phase, VmImportPhase::Creating | VmImportPhase::Copying)
    }
}

/// An annotation of the site, which distinguishes what an import has created from an unrelated object with its name.
/// VMs have their records instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ImportMark {
    /// Written before the object.
    Creating { name: String },
    /// `digest` is that of the requests.
    Created { id: String, digest: String },
    /// The object existed.
    Used { id: String },
}

impl ImportMark {
    pub(crate) fn key(source: &str, kind: &str, id: &str) -> String {
        format!("{}{kind}/{id}", ImportMark::prefix(source))
    }

    pub(super) fn prefix(source: &str) -> String {
        format!("{MARK_PREFIX}{:.8}/", digest(source))
    }

    pub(crate) fn text(&self) -> String {
        match self {
            ImportMark::Creating { name } => format!("creating {name}"),
            ImportMark::Created { id, digest } => format!("created {id} {digest}"),
            ImportMark::Used { id } => format!("used {id}"),
        }
    }

    fn parse(text: &str) -> Option<ImportMark> {
        match text.split_once(' ')? {
            ("creating", name) => Some(ImportMark::Creating { name: name.into() }),
            ("created", rest) => {
                rest.split_once(' ').map(|(id, it)| ImportMark::Created { id: id.into(), digest: it.into() })
            }
            ("used", id) => Some(ImportMark::Used { id: id.into() }),
            _ => None,
        }
    }

    pub(super) fn id(&self) -> Option<&str> {
        match self {
            ImportMark::Creating { .. } => None,
            ImportMark::Created { id, .. } | ImportMark::Used { id } => Some(id),
        }
    }
}

pub(crate) async fn annotations(target: &Target, object: &str) -> Result<BTreeMap<String, String>> {
    let query = AnnotationsQuery { object: Some(object.to_owned()) };
    let list = target.client.call(routes::annotations_list().query(&query)).await?;
    Ok(list.items.into_iter().flat_map(|it| it.values).collect())
}

impl TargetSite {
    pub(crate) async fn read(target: &Target) -> Result<TargetSite> {
        let marks = annotations(target, "site").await?.into_iter().filter(|(key, _)| key.starts_with(MARK_PREFIX));
        let marks = marks.filter_map(|(key, text)| Some((key, ImportMark::parse(&text)?))).collect();
        let mut site = TargetSite { marks, ..Default::default() };
        let list = async |path: &str| target.ovirt_request("GET", path, &Value::Null).await.map(items);
        for (kind, pattern) in COLLECTIONS {
            let mut objects = Vec::new();
            match pattern.split_once("/*/") {
                None => objects = list(pattern).await?,
                Some((parents, name)) => {
                    for parent in site.objects_of_kind(if parents == "clusters" { "cluster" } else { "data_center" }) {
                        let mut children = list(&format!("{parents}/{}/{name}", parent.id())).await?;
                        children.iter_mut().for_each(|it| put(it, SCOPE_KEY, parent.id()));
                        objects.extend(children);
                    }
                }
            }
            if kind == "vnic_profile" {
                objects.iter_mut().for_each(|it| it[SCOPE_KEY] = it.at("network/id").clone());
            }
            site.objects.insert(kind, objects);
        }
        let query = SearchQuery { consistency: Some(Consistency::Linearizable), ..SearchQuery::default() };
        let vms = target.client.call(routes::vms_list().query(&query)).await?.items;
        site.objects.insert("vm", vms.iter().map(|it| serde_json::json!({"id": it.id, "name": it.name})).collect());
        for ImportRecord { vm, name, source, phase, progress, .. } in ImportRecord::load_all(target).await? {
            let disks = progress.disks.keys().map(ToString::to_string).collect();
            site.imports.insert(vm.to_string(), VmImport { source, name, phase, disks });
        }
        Ok(site)
    }

    pub(super) fn objects_of_kind(&self, kind: &str) -> &[Value] {
        self.objects.get(kind).map_or(&[], Vec::as_slice)
    }

    pub(super) fn by_id(&self, kind: &str, id: &str) -> Option<&Value> {
        self.objects_of_kind(kind).iter().find(|it| it.id() == id)
    }

    /// `scope` is empty for a kind whose names are unique in the site.
    pub(super) fn by_name(&self, kind: &str, scope: &str, name: &str) -> Option<&Value> {
        let lookup_name = normalized_name(kind, name);
        self.objects_of_kind(kind)
            .iter()
            .find(|it| it.text(SCOPE_KEY) == scope && normalized_name(kind, &name_of(kind, it)) == lookup_name)
    }
}

/// Users and groups have their directory in their names.
pub(crate) fn name_of(kind: &str, object: &Value) -> String {
    let qualified = match kind {
        "user" => object.text("user_name").to_owned(),
        "group" => format!("{}@{}", object.text("name"), object.text("domain/name")),
        "disk" if object["name"].is_null() => return object.text("alias").to_owned(),
        _ => return object.text("name").to_owned(),
    };
    let (name, directory) = ovirt::split_user_name(&qualified);
    format!("{name}@{directory}")
}

/// Two names that this site does not distinguish have the same result.
pub(super) fn normalized_name(kind: &str, name: &str) -> String {
    let name = name.to_lowercase();
    match kind {
        "network" | "vnic_profile" | "affinity_group" | "affinity_label" => {
            name.replace(|it: char| !it.is_alphanumeric(), "-").trim_matches('-').to_owned()
        }
        _ => name,
    }
}
