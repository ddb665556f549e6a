//! Backup repositories, schedules, tasks and the backups themselves.

mod drill;
mod files;
mod group;
mod ledger;
mod object;
mod owner;
mod repository;
mod restore;
mod schedule;
mod settings;
mod site;
mod standby;
mod status;
mod task;

pub use drill::*;
pub use files::*;
pub use group::*;
pub use ledger::*;
pub use object::*;
pub use owner::*;
pub use repository::*;
pub use restore::*;
pub use schedule::*;
pub use settings::*;
pub use site::*;
pub use standby::*;
pub use status::*;
pub use task::*;
