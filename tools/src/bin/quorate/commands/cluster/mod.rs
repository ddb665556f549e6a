//! `quorate cluster ...`.

pub(crate) mod args;
mod tables;

use hostd_api::cluster::{ClusterPatch, ClusterView};
use hostd_api::inventory::ClusterBody;
use hostd_api::routes;
use hostd_api::update::ClusterUpdate;
use statemachine::{ClusterId, names};

use self::args::ClusterCommand;
use super::Context;
use crate::commands::job::print_success;
use crate::common::listed;
use crate::exit::Failure;
use crate::output;

/// The id of a cluster, for requests that take no name.
pub(crate) async fn resolve(context: &Context, name_or_id: &str) -> Result<ClusterId, Failure> {
    if let Ok(id) = name_or_id.parse() {
        return Ok(ClusterId(id));
    }
    let (clusters, name) =
        (context.client.call(routes::clusters_list()).await?.items, names::to_nfc(&name_or_id.to_lowercase()));
    clusters.iter().find(|cluster| cluster.name.to_lowercase() == name).map(|cluster| cluster.id).ok_or_else(|| {
        Failure::NotFound(format!(
            "cannot find cluster {name_or_id}: it does not exist, or you have no role on it; see `quorate cluster list`"
        ))
    })
}

pub(crate) async fn run(context: &Context, command: ClusterCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        ClusterCommand::Show { name } => listed::show::<ClusterView>(context, &name).await,
        ClusterCommand::List => output::show(context.format, &client.call(routes::clusters_list()).await?),
        ClusterCommand::Create { name, data_center, settings } => {
            let body = ClusterBody { data_center, ..settings.into_body(Some(name.clone())) };
            let response = client.call(routes::clusters_create(&body)).await?;
            print_success(context, &response, &format!("cluster {name} created"))?;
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
            let response = client.call(routes::clusters_update(&cluster, &update)).await?;
            print_success(context, &response, &format!("cluster {cluster} updated"))
        }
        ClusterCommand::Delete { cluster } => print_success(
            context,
            &client.call(routes::clusters_remove(&cluster)).await?,
            &format!("cluster {cluster} deleted"),
        ),
    }
}
