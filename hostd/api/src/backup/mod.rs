//! Backup repositories, schedules, tasks and the backups themselves.

mod drill;
mod repository;
mod restore;
mod schedule;
mod status;
mod task;

pub use drill::*;
pub use repository::*;
pub use restore::*;
pub use schedule::*;
pub use status::*;
pub use task::*;
