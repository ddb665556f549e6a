//! Templates, and the VM pools that are cloned from them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::TemplateId;
use crate::ids::{Seq, VmId};
use crate::state::{State, VmSpec};

/// A VM definition with its own immutable disks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Template {
    pub name: String,
    /// The version among templates with the same name, from 1.
    pub version: u32,
    pub note: String,
    pub spec: Arc<VmSpec>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmPool {
    pub template: TemplateId,
    /// The number of VMs to maintain in the pool.
    pub size: u32,
    /// The number of free VMs to keep running.
    pub prestarted: u32,
    /// Whether a VM that stops discards its changes and becomes free again.
    pub stateless: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolMember {
    pub pool: String,
    pub taken: bool,
    /// The seq at which the VM's disks were last reset to the template.
    #[serde(rename = "fresh_at")]
    pub reset_at: Seq,
}

impl VmPool {
    pub const MAX_SIZE: u32 = 1000;
}

impl State {
    /// Oldest first.
    pub fn versions_of(&self, name: &str) -> Vec<(TemplateId, &Template)> {
        let matching = self.templates.iter().filter(|(_, template)| template.name == name);
        let mut versions: Vec<_> = matching.map(|(id, template)| (*id, template)).collect();
        versions.sort_by_key(|(_, template)| template.version);
        versions
    }

    pub fn members_of<'a>(&'a self, pool: &'a str) -> impl Iterator<Item = (VmId, &'a PoolMember)> {
        self.pool_members.iter().filter(move |(_, member)| member.pool == pool).map(|(vm, member)| (*vm, member))
    }

    /// Whether this is a stateless VM that has run and has not been reset yet.
    pub fn needs_stateless_reset(&self, id: VmId) -> bool {
        let (Some(member), Some(vm)) = (self.pool_members.get(&id), self.vms.get(&id)) else { return false };
        self.pools.get(&member.pool).is_some_and(|pool| pool.stateless)
            && self.active_or_suspended_spec(&id, vm).is_none()
            && vm.last_exit.as_ref().is_some_and(|exit| exit.at > member.reset_at)
    }
}
