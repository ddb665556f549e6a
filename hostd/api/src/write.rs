//! The response to a write: its position in the log.

use serde::{Deserialize, Serialize};
use statemachine::Seq;
use statemachine::fold::CommandResponse;
use statemachine::state::Created;
use utoipa::ToSchema;

use crate::event::EventView;

/// Returned only after the batch at `seq` is in the log of a majority and applied on the responding host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WriteAnswer)]
pub struct WriteResponse {
    /// Pass it as `min_seq` to read your own write from any host.
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// Id of what the write created, if it created something.
    #[schema(required = true)]
    pub id: Option<String>,
    /// For a `dry_run` write: the events that it would cause. `seq` is then the site's current seq.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    // Otherwise every route that returns this type builds the schemas of all events when hostd starts.
    #[schema(no_recursion, nullable = false)]
    pub events: Option<Vec<EventView>>,
}

impl From<CommandResponse> for WriteResponse {
    fn from(result: CommandResponse) -> Self {
        WriteResponse { seq: result.seq, id: result.created.map(created_id), events: None }
    }
}

fn created_id(created: Created) -> String {
    match created {
        Created::Host(id) => id.to_string(),
        Created::Vm(id) => id.to_string(),
        Created::Token(id) => id.to_string(),
        Created::Domain(id) => id.to_string(),
        Created::Disk(id) => id.to_string(),
        Created::Template(id) => id.to_string(),
        Created::Cluster(id) => id.to_string(),
        Created::AffinityGroup(id) => id.to_string(),
    }
}
