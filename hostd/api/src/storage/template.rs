//! `/v1/templates`, `/v1/clones`, `/v1/pools`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::storage::{TemplateId, exclusive_disks_of};
use utoipa::ToSchema;

use crate::inventory::ChosenId;
use crate::spec::VmSpecBody;

/// The source of a template or clone, by name or id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum OriginalBody {
    Vm(String),
    Snapshot {
        vm: String,
        snapshot: String,
    },
    /// `NAME` for the newest version, or `NAME@VERSION`.
    Template(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TemplateCreate {
    /// An existing name creates the next version of that template.
    pub name: String,
    pub from: OriginalBody,
    #[serde(default)]
    pub note: String,
    #[serde(default)]
    pub storage: Option<String>,
    /// Remove the host name, SSH host keys and machine id from a Linux image.
    #[serde(default)]
    pub seal: bool,
    /// A copy keeps the TPM keys of its source, which BitLocker needs. Default: it gets new ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_tpm: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmClone {
    pub name: String,
    pub from: OriginalBody,
    /// Copy the template's disks instead of creating overlays. Clones of other sources, or on another domain, are
    /// always full.
    #[serde(default)]
    pub full: bool,
    #[serde(default)]
    pub storage: Option<String>,
    /// Overrides of the source's spec.
    #[serde(default)]
    pub spec: VmSpecBody,
    /// A copy keeps the TPM keys of its source, which BitLocker needs. Default: it gets new ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_tpm: bool,
    /// The id of the new object, which only a site admin may choose. Default: a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<uuid::Uuid>)]
    pub id: Option<ChosenId>,
}

/// The stored hash of a request with a password covers this output, followed by `id` and `keep_tpm`. A host of 0.4 must
/// compute the same hash for a retry.
impl fmt::Debug for VmClone {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let VmClone { name, from, full, storage, spec, keep_tpm: _, id: _ } = self;
        formatter
            .debug_struct("VmClone")
            .field("name", name)
            .field("from", from)
            .field("full", full)
            .field("storage", storage)
            .field("spec", spec)
            .finish()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateView {
    pub id: TemplateId,
    pub name: String,
    pub version: u32,
    pub note: String,
    pub vcpus: u32,
    pub memory_mib: u64,
    /// Disk names.
    pub disks: Vec<String>,
    /// No job is using the template's disks.
    pub ready: bool,
}

impl TemplateView {
    pub fn all(state: &State) -> Vec<TemplateView> {
        let views = state.templates.iter().map(|(id, it)| TemplateView {
            id: *id,
            name: it.name.clone(),
            version: it.version,
            note: it.note.clone(),
            vcpus: it.spec.vcpus,
            memory_mib: it.spec.memory_mib,
            disks: exclusive_disks_of(&it.spec).filter_map(|disk| Some(state.disks.get(&disk)?.name.clone())).collect(),
            ready: exclusive_disks_of(&it.spec)
                .all(|disk| state.chain_of_disk(disk).is_some() && state.job_of_disk(disk).is_none()),
        });
        let mut views: Vec<_> = views.collect();
        views.sort_by_key(|it| (it.name.clone(), it.version));
        views
    }
}

/// Omitted fields are unchanged. A new pool needs a template and a size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PoolBody {
    pub template: Option<String>,
    pub size: Option<u32>,
    pub prestarted: Option<u32>,
    pub stateless: Option<bool>,
    /// VMs that the pool creates or resets keep the TPM keys of the template, which BitLocker needs. Default for a new
    /// pool: they get new ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_tpm: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolView {
    pub name: String,
    pub template: String,
    pub size: u32,
    pub prestarted: u32,
    pub stateless: bool,
    /// For each VM name, whether a user has taken the VM.
    pub vms: BTreeMap<String, bool>,
}

impl PoolView {
    pub fn all(state: &State) -> Vec<PoolView> {
        let views = state.pools.iter().map(|(name, pool)| PoolView {
            name: name.clone(),
            template: state
                .templates
                .get(&pool.template)
                .map(|it| format!("{}@{}", it.name, it.version))
                .unwrap_or_default(),
            size: pool.size,
            prestarted: pool.prestarted,
            stateless: pool.stateless,
            vms: state
                .members_of(name)
                .filter_map(|(vm, it)| Some((state.vms.get(&vm)?.name.clone(), it.taken)))
                .collect(),
        });
        views.collect()
    }
}

/// The disks and NICs that the clones of a template get.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TemplateDevices {
    pub disks: Vec<statemachine::state::Disk>,
    pub nics: Vec<statemachine::state::Nic>,
}
