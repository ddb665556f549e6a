//! Templates, and the pools of VMs that are made of them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::TemplateId;
use crate::ids::{Seq, VmId};
use crate::state::{State, VmSpec};

/// A definition with disks of its own, which never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Template {
    pub name: String,
    /// Counts those of one name, from 1.
    pub version: u32,
    pub note: String,
    pub spec: Arc<VmSpec>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmPool {
    pub template: TemplateId,
    /// So many VMs are kept in it.
    pub size: u32,
    /// So many of those that nobody has taken are kept running.
    pub prestarted: u32,
    /// One that goes down forgets what it wrote, and is free again.
    pub stateless: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolMember {
    pub pool: String,
    pub taken: bool,
    /// When its disks last were the template's.
    pub fresh_at: Seq,
}

impl VmPool {
    pub const MAX_SIZE: u32 = 1000;
}

impl State {
    /// Oldest first.
    pub fn versions_of(&self, name: &str) -> Vec<(TemplateId, &Template)> {
        let named = self.templates.iter().filter(|(_, template)| template.name == name);
        let mut versions: Vec<_> = named.map(|(id, template)| (*id, template)).collect();
        versions.sort_by_key(|(_, template)| template.version);
        versions
    }

    pub fn members_of<'a>(&'a self, pool: &'a str) -> impl Iterator<Item = (VmId, &'a PoolMember)> {
        self.pool_members.iter().filter(move |(_, member)| member.pool == pool).map(|(vm, member)| (*vm, member))
    }

    /// A stateless VM that has run, and has not forgotten that yet.
    pub fn is_used_up(&self, id: VmId) -> bool {
        let (Some(member), Some(vm)) = (self.pool_members.get(&id), self.vms.get(&id)) else { return false };
        self.pools.get(&member.pool).is_some_and(|pool| pool.stateless)
            && self.held_spec(&id, vm).is_none()
            && vm.last_exit.as_ref().is_some_and(|exit| exit.at > member.fresh_at)
    }
}
