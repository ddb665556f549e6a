//! Backups. A repository holds the disks of all tenants, so only the members of a project, for its own backups, need no
//! role on the site.
//!
//! The host that receives a request runs the worker itself for short operations, such as listing. Long ones are tasks
//! or storage jobs.

pub mod drills;
pub mod files;
pub mod groups;
pub mod host_check;
pub mod ledger;
mod lineage;
mod mount_check;
pub mod newest;
pub mod objects;
mod owner;
pub mod repositories;
pub mod restore;
pub mod schedules;
pub mod site;
pub mod standbys;
pub mod tasks;
mod worker;

use hostd_api::storage::find;
use statemachine::rejection::EntityKind;
use statemachine::{Rejection, State, names};

/// Returns the name as it is stored.
fn find_repository(state: &State, text: &str) -> Result<String, Rejection> {
    let name = names::to_nfc(text);
    state.repositories.contains(&name).then_some(name).ok_or_else(|| find::not_found(EntityKind::Repository, text))
}
