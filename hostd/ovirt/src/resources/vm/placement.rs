//! `placement_policy` and `migration_downtime`. The hosts of a VM are an affinity group of its own.

use std::collections::BTreeMap;

use hostd_api::affinity::AffinityGroupView;
use hostd_api::cluster::ClusterView;
use serde_json::{Value, json};
use statemachine::state::{Affinity, MigrationPolicy};

use super::{Vm, annotate};
use crate::Result;
use crate::call::Call;
use crate::resources::hosts;
use crate::site::if_visible;
use crate::wire::{Tree, reference};

/// Followed by the VM's id.
pub(in crate::resources) const GROUP_PREFIX: &str = "ovirt-hosts-";
const DEFAULT_DOWNTIME: i64 = -1;
/// Distinguishes `pinned` from `user_migratable`.
pub(super) const PINNED_KEY: &str = "ovirt/pinned";
/// Spares the other VMs a read of the groups.
const HAS_HOST_GROUP_KEY: &str = "ovirt/has_hosts";
const AFFINITIES: [&str; 3] = ["migratable", "user_migratable", "pinned"];

pub(super) struct Placement {
    affinity: Option<&'static str>,
    hosts: Option<Vec<String>>,
    /// The inner `None` is the cluster's value.
    downtime_ms: Option<Option<u32>>,
}

async fn affinity(call: &Call, vm: &Vm) -> Result<&'static str> {
    let mut automatic = vm.spec.migration.automatic;
    if automatic.is_none() {
        let clusters = if_visible(call.read_list::<ClusterView>("clusters").await)?.unwrap_or_default();
        automatic = clusters.iter().find(|it| it.id == vm.cluster).and_then(|it| it.migration.automatic);
    }
    Ok(match automatic {
        Some(false) if vm.annotation(PINNED_KEY).is_some() => "pinned",
        Some(false) => "user_migratable",
        _ => "migratable",
    })
}

async fn host_affinity_group(call: &Call, vm: &Vm) -> Result<Option<AffinityGroupView>> {
    if vm.annotation(HAS_HOST_GROUP_KEY).is_none() {
        return Ok(None);
    }
    let load = async {
        let groups = call.read_list::<AffinityGroupView>("affinity-groups").await?;
        Ok(groups.iter().map(|it| (it.name.clone(), it.clone())).collect::<BTreeMap<_, _>>())
    };
    Ok(call.cached("affinity groups by name", load).await?.get(&format!("{GROUP_PREFIX}{}", vm.id)).cloned())
}

pub(super) async fn render(call: &Call, vm: &Vm) -> Result<Value> {
    let mut hosts = None;
    if let Some(group) = if_visible(host_affinity_group(call, vm).await)?.flatten() {
        let group_hosts =
            if_visible(call.items_where("hosts", |it| group.hosts.iter().any(|name| name == it.key())).await)?;
        hosts = group_hosts
            .map(|items| json!({"host": items.iter().map(|it| reference("hosts", it.id())).collect::<Vec<_>>()}));
    }
    Ok(json!({
        "placement_policy": {"affinity": affinity(call, vm).await?, "hosts": hosts},
        "migration_downtime": vm.spec.migration.downtime_ms.map_or(DEFAULT_DOWNTIME, i64::from),
    }))
}

/// Deletes the group of a VM that was deleted, or has left its cluster.
pub(super) async fn delete_host_group(call: &Call, vm: &Vm) -> Result {
    match vm.annotation(HAS_HOST_GROUP_KEY) {
        Some(_) => if_visible(call.delete(&format!("affinity-groups/{GROUP_PREFIX}{}", vm.id)).await).map(drop),
        None => Ok(()),
    }
}

impl Placement {
    pub(super) async fn read(call: &Call) -> Result<Placement> {
        let (input, mut names) = (&call.input, Vec::new());
        let has_hosts = input.has("placement_policy/hosts");
        for path in input.element_paths("placement_policy/hosts/host") {
            names.extend(hosts::read_host_key(call, &path).await?.filter(|name| !names.contains(name)));
        }
        if crate::model::is_empty(&input.peek("placement_policy/hosts")) {
            input.take("placement_policy/hosts");
        }
        let downtime_ms = input.number::<i32>("migration_downtime")?;
        Ok(Placement {
            affinity: input.choice("placement_policy/affinity", &AFFINITIES.map(|name| (name, name)))?,
            hosts: has_hosts.then_some(names),
            downtime_ms: downtime_ms.map(|ms| u32::try_from(ms).ok().filter(|ms| *ms > 0)),
        })
    }

    /// The VM's new migration policy, if it changes.
    pub(super) async fn changed_migration_policy(&self, call: &Call, vm: &Vm) -> Result<Option<MigrationPolicy>> {
        let (mut policy, is_automatic) = (vm.spec.migration, affinity(call, vm).await? == "migratable");
        policy.downtime_ms = self.downtime_ms.unwrap_or(policy.downtime_ms);
        let requested_automatic = self.affinity.map(|name| name == "migratable");
        policy.automatic = requested_automatic.filter(|it| *it != is_automatic).or(policy.automatic);
        if policy == vm.spec.migration {
            return Ok(None);
        }
        // A policy without any value would be left out of the request.
        if policy == MigrationPolicy::default() {
            policy.automatic = Some(is_automatic);
        }
        Ok(Some(policy))
    }

    /// As in oVirt, only a pinned VM must run on its hosts. Others prefer them.
    pub(super) async fn apply(&self, call: &Call, vm: &Vm) -> Result {
        if self.affinity.is_none() && self.hosts.is_none() {
            return Ok(());
        }
        let is_pinned = self.affinity.unwrap_or(affinity(call, vm).await?) == "pinned";
        let rule = if is_pinned { Affinity::Together } else { Affinity::PreferTogether };
        let (current, name) = (host_affinity_group(call, vm).await?, format!("{GROUP_PREFIX}{}", vm.id));
        let hosts = self.hosts.as_ref().or(current.as_ref().map(|it| &it.hosts)).cloned().unwrap_or_default();
        match current {
            None if hosts.is_empty() => {}
            None => {
                let body = json!({
                    "name": name, "cluster": vm.cluster_name, "with_hosts": rule, "vms": [vm.id], "hosts": hosts,
                });
                call.post("affinity-groups", body).await?;
            }
            Some(_) if hosts.is_empty() => call.delete(&format!("affinity-groups/{name}")).await?,
            Some(current) => {
                let removed: Vec<_> = current.hosts.iter().filter(|it| !hosts.contains(it)).collect();
                let change = json!({"with_hosts": rule, "add_hosts": hosts, "remove_hosts": removed});
                call.patch(&format!("affinity-groups/{name}"), change).await?;
            }
        }
        let flag =
            |key, is_set: bool| (is_set != vm.annotation(key).is_some()).then_some(if is_set { "true" } else { "" });
        let flags = json!({PINNED_KEY: flag(PINNED_KEY, is_pinned), HAS_HOST_GROUP_KEY: flag(HAS_HOST_GROUP_KEY, !hosts.is_empty())});
        annotate(call, &vm.id.to_string(), flags).await
    }
}
