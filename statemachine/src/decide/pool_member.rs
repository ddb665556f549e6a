//! Adds an existing VM to a pool, as when a pool moves here from another system.

use super::context::{or_not_found, wrong_state};
use super::storage::attach;
use super::{Context, Decided, validate};
use crate::event::{Event, PoolDefined, PoolMemberChanged};
use crate::ids::VmId;
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::storage::{PoolMember, VmPool};

/// A full pool grows by one, so it never creates a VM in place of this one.
pub(super) fn add(
    context: &Context<'_>,
    name: &str,
    id: VmId,
    is_taken: bool,
    allows_reset: bool,
) -> Result<Decided, Rejection> {
    validate::text("pool name", name, validate::NOTE_MAX)?;
    let state = context.state;
    let (pool, vm) = (*or_not_found(state.pools.get(name), EntityKind::Pool, name)?, context.vm(id)?);
    match state.pool_members.get(&id) {
        Some(member) if member.pool == name => return Ok(Decided::nothing()),
        Some(member) => return Err(wrong_state(vm, reasons::pool_vm_in_other_pool(&member.pool))),
        None => {}
    }
    if state.replicas.contains(&id) {
        return Err(wrong_state(vm, reasons::STANDBY_POOL_VM));
    }
    if state.is_drill_guest(id) {
        return Err(wrong_state(vm, reasons::OWNED_BY_DRILL));
    }
    if state.project_of_vm(id) != state.owner_of(&OwnedObject::pool(name)) {
        return Err(wrong_state(vm, reasons::POOL_VM_OWNER_DIFFERS));
    }
    if pool.stateless && !allows_reset {
        return Err(wrong_state(vm, reasons::POOL_VM_RESET_NOT_ALLOWED));
    }
    attach::check_pool_reset(state, &pool, vm)?;
    let size = pool.size.max(state.members_of(name).count() as u32 + 1);
    if size > VmPool::MAX_SIZE {
        return Err(validate::invalid("size", reasons::pool_size_invalid(&VmPool::MAX_SIZE)));
    }
    let member = PoolMember { pool: name.to_owned(), taken: is_taken, reset_at: context.seq };
    let mut events: Vec<Event> = vec![PoolMemberChanged { vm: id, member }.into()];
    if size > pool.size {
        events.push(PoolDefined { name: name.to_owned(), pool: VmPool { size, ..pool } }.into());
    }
    Ok(Decided::many(events))
}
