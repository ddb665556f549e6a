//! The replicated state of backups (docs/design/backup.md). A repository lists its own backups; the log has only the
//! last one of each VM, with the checkpoint that makes the next one incremental.
//!
//! - [`Repository`], [`RepositorySettings`] and [`BackupSchedule`]: what users configure.
//! - [`BackupTask`]: a backup or the maintenance of a repository, in progress. Unlike a storage job, it locks no VM.
//! - [`BackupGroup`]: backups of several VMs whose checkpoints are one consistent cut.
//! - [`Protection`] and [`Coverage`]: the last backup of a VM, and whether that is recent enough.
//! - [`BackupObject`]: a template or a disk that is in no VM's backup, and has its own.
//! - [`Drill`]: a test boot of a backup. `live` has the disks that read from a backup.
//! - [`SiteBackup`]: the backup of the log. [`Replica`] and [`Claim`]: VMs that can fail over to another site.
//! - [`due_commands`]: the commands that the leader submits.
//!
//! The rules are in `decide/storage/backup`.

mod claim;
mod coverage;
mod drill;
mod failover_point;
mod group;
mod live;
mod object;
mod planner;
mod repository;
mod schedule;
mod settings;
mod site;
mod standby;
mod task;

pub use claim::*;
pub use coverage::*;
pub use drill::{Drill, DrillCheck, DrillResult, DrillSchedule};
pub use failover_point::*;
pub use group::{BackupGroup, BackupGroupMember, BackupGroupStage};
pub use object::*;
pub(crate) use planner::needs_placement;
pub use planner::{daily_maintenance, due_commands, has_long_task};
pub use repository::*;
pub use schedule::*;
pub use settings::*;
pub use site::*;
pub use standby::*;
pub use task::*;

pub const FEATURE_LEVEL: u32 = 12;

const MINUTE_MS: u64 = 60_000;
/// A failed backup, check or copy is repeated after this time, or after its schedule's interval if that is shorter.
const RETRY_DELAY_MINUTES: u32 = 30;
