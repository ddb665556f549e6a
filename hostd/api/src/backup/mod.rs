//! Backup repositories, schedules, tasks and the backups themselves.

mod repository;
mod restore;
mod schedule;
mod status;
mod task;

pub use repository::*;
pub use restore::*;
pub use schedule::*;
pub use status::*;
pub use task::*;
