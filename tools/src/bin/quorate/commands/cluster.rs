//! `quorate cluster ...` and `quorate quota ...`.

use hostd_api::cluster::{ClusterPatch, ClusterView};
use hostd_api::inventory::{ClusterBody, QuotaView};
use hostd_api::read::List;
use hostd_api::update::{ClusterUpdate, QuotaPatch};
use hostd_api::write::WriteResponse;
use statemachine::command::QuotaChange;
use statemachine::quota::Quota;
use statemachine::{ClusterId, names};

use super::Context;
use super::job::confirm;
use crate::args::{ClusterCommand, QuotaCommand, Setting};
use crate::exit::Failure;
use crate::output;

/// The id of a cluster, for requests that take no name.
pub(crate) async fn resolve(context: &Context, typed: &str) -> Result<ClusterId, Failure> {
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

pub(crate) async fn run(context: &Context, command: ClusterCommand) -> Result<(), Failure> {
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
            let body = settings.into_body(rename);
            let update = ClusterUpdate {
                policies: (patch != ClusterPatch::default()).then_some(patch),
                memory: memory.into_patch(),
                power_saving: power_saving.into_patch(),
                settings: (body != ClusterBody::default()).then_some(body),
            };
            if update == ClusterUpdate::default() {
                return Err(Failure::Usage("no change specified; see `quorate cluster set --help`".to_owned()));
            }
            let response = client.post(&["v1", "clusters", &cluster, "update"], &update).await?;
            confirm(context, &response, &format!("cluster {cluster} updated"))
        }
        ClusterCommand::Delete { cluster } => confirm(
            context,
            &client.delete(&["v1", "clusters", &cluster]).await?,
            &format!("cluster {cluster} deleted"),
        ),
    }
}

pub(crate) async fn quota(context: &Context, command: QuotaCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        QuotaCommand::Show { cluster } => super::listed::show::<QuotaView>(context, &cluster).await,
        QuotaCommand::List => {
            output::show(context.format, &client.get::<List<QuotaView>>(&["v1", "quotas"], &()).await?)
        }
        QuotaCommand::Set { cluster, vcpus, memory, storage } => {
            let quotas: List<QuotaView> = client.get(&["v1", "quotas"], &()).await?;
            let id = resolve(context, &cluster).await?;
            let view = quotas.items.iter().find(|view| view.cluster == id);
            let (before, usage) = view.map(|view| (view.limits, view.usage)).unwrap_or_default();
            let patch = QuotaPatch {
                vcpus: vcpus.map(|given| given.value().map(u64::from)),
                memory_mib: memory.map(Setting::value),
                storage_bytes: storage.map(Setting::value),
            };
            let response: WriteResponse = client.patch(&["v1", "clusters", &cluster, "quota"], &patch).await?;
            let quota = QuotaChange::from(patch).over(before);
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
