//! The answer to every write: it is in the log, and here is where.

use serde::{Deserialize, Serialize};
use statemachine::Seq;
use statemachine::fold::Answer;
use statemachine::state::Created;
use utoipa::ToSchema;

use crate::event::EventView;

/// Given only when the batch at `seq` is applied on a majority's log and on the host that answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WriteAnswer {
    /// Pass it as `min_seq` to read your own write from any host.
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// Id of what the write created, if it created something.
    pub id: Option<String>,
    /// Of a write with `dry_run`: what would follow. `seq` then says how far the site was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    // Else each route that answers with this builds the schemas of all events, while hostd starts.
    #[schema(no_recursion)]
    pub events: Option<Vec<EventView>>,
}

impl From<Answer> for WriteAnswer {
    fn from(answer: Answer) -> Self {
        WriteAnswer { seq: answer.seq, id: answer.created.map(created_id), events: None }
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
