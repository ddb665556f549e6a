//! The site as rows, live, for those who show it: `GET /v1/rows`, Server-Sent Events (docs/protocol/rows.md).
//!
//! | SSE `event:` | `data:` | meaning |
//! |---|---|---|
//! | `rows` | [`Rows`] | first everything in several pieces, then what changed |
//! | `synced` | [`Synced`] | what came so far is the whole site |
//! | `bookmark` | [`RowsMark`] | nothing was left out up to here; at least every 5 s |
//! | `closed` | [`crate::Problem`] | the server ends the stream and says why; a new connection begins anew |
//!
//! A reader replaces rows by id and needs no rules: whatever follows from what is in the row already.
//!
//! [`scene`](Scene) is what they are made from, [`changes`] tells two of them apart.

mod changes;
pub mod notice;
mod scene;
mod times;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::view::{HostStatus, VmStatus};
use statemachine::{ClusterId, HostId, Seq, SiteId, VmId};
use utoipa::ToSchema;

pub use scene::{Beside, Scene};
pub use times::Times;

pub const SSE_ROWS: &str = "rows";

/// What changed with one batch of the log, or with several that came at once.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Rows {
    /// The state that they are of.
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// The log's time of that, Unix time in ms.
    pub at: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vms: Vec<VmRow>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostRow>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<ClusterRow>,
    /// All that there are now; absent: as they were.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Vec<AlarmRow>>,
    /// Absent: as it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteRow>,
    #[serde(default, skip_serializing_if = "Gone::is_empty")]
    pub gone: Gone,
}

/// Ids of rows that are no more.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Gone {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub vms: Vec<VmId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<u64>)]
    pub hosts: Vec<HostId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<u64>)]
    pub clusters: Vec<ClusterId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmRow {
    #[schema(value_type = String, format = Uuid)]
    pub id: VmId,
    pub name: String,
    /// As in [`crate::vm::VmView`].
    #[schema(inline)]
    pub status: VmStatus,
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    /// The host that has the right to run it.
    #[schema(value_type = Option<u64>, required = true)]
    pub host: Option<HostId>,
    /// Of a guest that runs, what it was started with.
    pub vcpus: u32,
    pub memory_mib: u64,
    /// Where it is not that of every VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Under which others reach it, by its agent's word: without prefixes, and without those of its own link.
    pub addresses: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_host_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_os: Option<String>,
    /// When it came to its status, Unix time in ms, where that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// While it moves to another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// Why it waits or is held, and what would help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<Message>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Progress {
    #[schema(value_type = u64)]
    pub to: HostId,
    /// Of its memory that the target has as it is; it may fall.
    pub percent: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostRow {
    #[schema(value_type = u64)]
    pub id: HostId,
    pub name: String,
    /// `ip:port`.
    pub address: String,
    /// As in [`crate::host::HostView`].
    #[schema(inline)]
    pub status: HostStatus,
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    pub failure_domain: String,
    /// Holds the storage duty of its data center.
    pub spm: bool,
    pub votes: bool,
    pub leads: bool,
    /// Threads that it offers to guests.
    pub vcpus: u32,
    pub memory_mib: u64,
    pub used_vcpus: u32,
    pub used_memory_mib: u64,
    /// Guests that have the right to run there.
    pub vms: u32,
    pub version: String,
    /// Its processors have been busy for minutes.
    pub busy: bool,
    /// Why it is not as it should be, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<Message>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterRow {
    #[schema(value_type = u64)]
    pub id: ClusterId,
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteRow {
    #[schema(value_type = String, format = Uuid)]
    pub id: SiteId,
    pub name: String,
    /// The leader that the serving host follows.
    #[schema(value_type = Option<u64>, required = true)]
    pub leader: Option<HostId>,
    /// False: no majority of the voters is up and connected, so nothing can be changed. Guests run on.
    pub can_write: bool,
}

/// Something that is wrong now, as the serving host sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlarmRow {
    /// The same as long as it is the same alarm, though its figures change.
    pub id: String,
    pub message: Message,
}

/// A sentence for people, and what another language needs to say it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Message {
    /// Stable, for programs. One that you do not know: show `text`.
    #[schema(example = "host-lost")]
    pub code: String,
    /// What the sentence names. More may come.
    pub params: BTreeMap<String, String>,
    /// In English: what happened, why, and what to do.
    pub text: String,
}

impl Message {
    pub fn new(code: &str, params: impl IntoIterator<Item = (&'static str, String)>, text: impl Into<String>) -> Self {
        let params = params.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Message { code: code.to_owned(), params, text: text.into() }
    }
}

impl From<Message> for AlarmRow {
    fn from(message: Message) -> AlarmRow {
        let about = ["cluster", "device", "host", "key", "storage", "vm", "webhook"];
        let about = about.iter().filter_map(|name| message.params.get(*name));
        let id = std::iter::once(&message.code).chain(about).cloned().collect::<Vec<_>>().join("/");
        AlarmRow { id, message }
    }
}

/// Body of `synced`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Synced {
    #[schema(value_type = u64)]
    pub seq: Seq,
    pub at: u64,
    /// Name of the serving host.
    pub host: String,
}

/// Body of `bookmark`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RowsMark {
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// The serving host's time, Unix time in ms.
    pub at: u64,
}
