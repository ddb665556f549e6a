//! `quorate cluster ...`.

use hostd_api::cluster::ClusterPatch;
use statemachine::ClusterId;

use super::Context;
use crate::args::ClusterCommand;
use crate::exit::Failure;
use crate::output;

/// The id of a cluster, for requests that take no name. An id needs no lookup, which an older hostd denies to cluster admins.
pub async fn resolve(context: &Context, typed: &str) -> Result<ClusterId, Failure> {
    if let Ok(id) = typed.parse() {
        return Ok(ClusterId(id));
    }
    let clusters = context.client.clusters().await?.items;
    clusters.iter().find(|cluster| cluster.name == typed).map(|cluster| cluster.id).ok_or_else(|| {
        Failure::NotFound(format!(
            "cannot find cluster {typed}: it does not exist, or you have no role on it; see `quorate cluster list`"
        ))
    })
}

pub async fn run(context: &Context, command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::List => output::show(context.format, &context.client.clusters().await?),
        ClusterCommand::Set { cluster, scheduling, migration } => {
            let mut patch = ClusterPatch { scheduling: scheduling.into_body(), ..ClusterPatch::default() };
            migration.with_defaults().apply(&mut patch.migration);
            if patch == ClusterPatch::default() {
                let why = "no change specified; see `quorate cluster set --help`";
                return Err(Failure::Usage(why.to_owned()));
            }
            let response = context.client.cluster_change(&cluster, &patch).await?;
            output::done(context.format, &response, &format!("cluster {cluster} updated (seq {})", response.seq))
        }
    }
}
