//! `quorate cluster ...` and `quorate quota ...`.

use hostd_api::cluster::{ClusterPatch, ClusterView};
use hostd_api::inventory::{ClusterBody, ClusterChoice, QuotaView};
use hostd_api::read::{Consistency, List, ReadQuery};
use hostd_api::update::{ClusterUpdate, QuotaPatch};
use hostd_api::write::WriteResponse;
use statemachine::command::QuotaChange;
use statemachine::quota::Quota;
use statemachine::{ClusterId, names};

use super::Context;
use super::job::confirm;
use super::steps::{Steps, is_unknown_route};
use crate::args::{ClusterCommand, QuotaCommand, Setting};
use crate::exit::Failure;
use crate::output;

/// The id of a cluster, for requests that take no name. An id needs no lookup, which an older hostd denies to cluster admins.
pub async fn resolve(context: &Context, typed: &str) -> Result<ClusterId, Failure> {
    if let Ok(id) = typed.parse() {
        return Ok(ClusterId(id));
    }
    let (clusters, name) = (context.client.clusters().await?.items, names::normal(&typed.to_lowercase()));
    clusters.iter().find(|cluster| cluster.name.to_lowercase() == name).map(|cluster| cluster.id).ok_or_else(|| {
        Failure::NotFound(format!(
            "cannot find cluster {typed}: it does not exist, or you have no role on it; see `quorate cluster list`"
        ))
    })
}

/// Moves an object of `collection`, which is `hosts` or `vms`.
pub async fn assign(
    context: &Context,
    collection: &str,
    name: &str,
    cluster: String,
) -> Result<WriteResponse, Failure> {
    Ok(context.client.put(&["v1", collection, name, "cluster"], &ClusterChoice { cluster }).await?)
}

pub async fn run(context: &Context, command: ClusterCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        ClusterCommand::Show { name } => super::listed::show::<ClusterView>(context, &name).await,
        ClusterCommand::List => output::show(context.format, &client.clusters().await?),
        ClusterCommand::Create { name, data_center, settings } => {
            let body = ClusterBody { data_center, ..settings.into_body(Some(name.clone())) };
            let response = client.post(&["v1", "clusters"], &body).await?;
            confirm(context, &response, &format!("cluster {name} created"))?;
            output::advise(context.format, &format!("add hosts with `quorate host set HOST --cluster {name}`"));
            Ok(())
        }
        ClusterCommand::Set { cluster, rename, settings, scheduling, memory, power_saving, migration } => {
            let mut patch = ClusterPatch { scheduling: scheduling.into_body(), ..ClusterPatch::default() };
            migration.with_defaults().apply(&mut patch.migration);
            let (body, path) = (settings.into_body(rename), ["v1", "clusters", &cluster, "settings"]);
            let (memory, memory_path) = (memory.into_patch(), ["v1", "clusters", &cluster, "memory"]);
            let settings = (body != ClusterBody::default()).then(|| body.clone());
            let (power_saving, power_path) = (power_saving.into_patch(), ["v1", "clusters", &cluster, "power-saving"]);
            let update = ClusterUpdate { policies: Some(patch.clone()), memory, power_saving, settings };
            let combined = async { Ok(client.post(&["v1", "clusters", &cluster, "update"], &update).await?) };
            let mut steps = Steps::new(context);
            if patch != ClusterPatch::default() {
                steps.push("its policies", async { Ok(client.cluster_change(&cluster, &patch).await?) });
            }
            if let Some(memory) = &memory {
                steps.push("its memory policy", async { Ok(client.patch(&memory_path, memory).await?) });
            }
            if let Some(power_saving) = &power_saving {
                steps.push("its power saving", async { Ok(client.patch(&power_path, power_saving).await?) });
            }
            if body != ClusterBody::default() {
                steps.push("its settings", async { Ok(client.patch(&path, &body).await?) });
            }
            let none = || Failure::Usage("no change specified; see `quorate cluster set --help`".to_owned());
            confirm(context, &steps.run(combined).await?.ok_or_else(none)?, &format!("cluster {cluster} updated"))
        }
        ClusterCommand::Delete { cluster } => confirm(
            context,
            &client.delete(&["v1", "clusters", &cluster]).await?,
            &format!("cluster {cluster} deleted"),
        ),
    }
}

pub async fn quota(context: &Context, command: QuotaCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        QuotaCommand::Show { cluster } => super::listed::show::<QuotaView>(context, &cluster).await,
        QuotaCommand::List => {
            output::show(context.format, &client.get::<List<QuotaView>>(&["v1", "quotas"], &()).await?)
        }
        QuotaCommand::Set { cluster, vcpus, memory, storage } => {
            // A host of an earlier release replaces all limits, so a stale read would revert one.
            let latest = ReadQuery { consistency: Some(Consistency::Linearizable), ..ReadQuery::default() };
            let quotas: List<QuotaView> = client.get(&["v1", "quotas"], &latest).await?;
            let id = resolve(context, &cluster).await?;
            let view = quotas.items.iter().find(|view| view.cluster == id);
            let (before, usage) = view.map(|view| (view.limits, view.usage)).unwrap_or_default();
            let patch = QuotaPatch {
                vcpus: vcpus.map(|given| given.value().map(u64::from)),
                memory_mib: memory.map(Setting::value),
                storage_bytes: storage.map(Setting::value),
            };
            let (quota, path) = (QuotaChange::from(patch).over(before), ["v1", "clusters", &cluster, "quota"]);
            let response: WriteResponse = match client.patch(&path, &patch).await {
                Err(error) if is_unknown_route(&error) => client.put(&path, &quota).await?,
                result => result?,
            };
            let pairs = [
                (quota.vcpus, usage.vcpus),
                (quota.memory_mib, usage.memory_mib),
                (quota.storage_bytes, usage.storage_bytes),
            ];
            if pairs.iter().any(|(limit, used)| limit.is_some_and(|limit| *used > limit)) {
                let note = "the cluster already uses more than that; its VMs keep running, but cannot grow";
                output::advise(context.format, note);
            }
            confirm(context, &response, &format!("quota of cluster {cluster} updated"))
        }
        QuotaCommand::Delete { cluster } => {
            let response = client.put(&["v1", "clusters", &cluster, "quota"], &Quota::default()).await?;
            confirm(context, &response, &format!("quota of cluster {cluster} deleted"))
        }
    }
}
