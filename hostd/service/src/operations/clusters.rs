//! Clusters.

use hostd_api::cluster::{ClusterPatch, ClusterSchedulingBody, ClusterView};
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteAnswer;
use hostd_api::{Problem, find};
use statemachine::command::Command;
use statemachine::state::Scope;

use super::{FilteredReader, Writer};

/// Fields that the patch omits are unchanged.
pub async fn change(writer: &Writer, name: &str, patch: ClusterPatch) -> Result<WriteAnswer, Problem> {
    let cluster = writer.named(|state| find::cluster(state, name)).await?;
    let schedule = |change: ClusterSchedulingBody| Command::ClusterSchedule { cluster, change: change.into() };
    let migration = match (patch.migration, patch.scheduling) {
        (None, None) => return Err(Problem::new(Code::BadRequest, "the request body specifies nothing to change")),
        (None, Some(scheduling)) => return writer.write(schedule(scheduling)).await,
        (Some(migration), None) => migration,
        (Some(migration), Some(scheduling)) => {
            writer.write_part("scheduling", schedule(scheduling)).await?;
            migration
        }
    };
    let state = &writer.host.member.fold().state;
    let policy = migration.or(state.migration_policies.get(&cluster).copied().unwrap_or_default());
    writer.write(Command::ClusterMigrationPolicy { cluster, policy }).await
}

/// A user without a role on the site sees the clusters that they have a role on.
pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<ClusterView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (state, roles) = (&fold.state, reader.caller.narrow_roles(&fold.state));
    let visible = state
        .clusters
        .iter()
        .filter(|(id, _)| roles.as_ref().is_none_or(|roles| roles.on(state, Scope::Cluster(**id)).is_some()));
    let items = visible.map(|(id, cluster)| ClusterView::of(state, *id, cluster)).collect();
    Ok(List { applied_seq: fold.head.seq, items })
}
