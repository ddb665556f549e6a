//! Storage: domains, disks, snapshots, templates, pools, and the jobs that work on them.
//!
//! A write that starts a job returns immediately. Its `seq` is the job id; poll `GET /v1/jobs/{seq}` for progress.

mod content;
mod disk;
mod domain;
mod encryption;
pub mod find;
pub mod frames;
mod image_source;
mod job;
mod lun;
mod reservation;
mod role;
mod snapshot;
mod snapshot_details;
mod template;

pub use content::*;
pub use disk::*;
pub use domain::*;
pub use encryption::*;
pub use image_source::*;
pub use job::*;
pub use lun::*;
pub use reservation::*;
pub use role::*;
pub use snapshot::*;
pub use snapshot_details::*;
pub use template::*;

use statemachine::{HostId, State};

fn host_name(state: &State, id: HostId) -> String {
    state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone())
}
