//! VM pools: a fixed number of thin clones of a template, some of them prestarted, that users take on demand.

use super::draft::{Draft, state_error, validate_new_name};
use super::job::{self, JobRequest};
use super::{RuleResult, attach, snapshot, template, tpm};
use crate::command::{Actor, CloneSource, VmSpecChange};
use crate::decide::context::or_not_found;
use crate::decide::{references, validate, vm};
use crate::event::{PoolDefined, PoolMemberChanged, PoolRemoved, RoleGranted, RoleRevoked};
use crate::ids::VmId;
use crate::names;
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::{Created, Desired, Principal, Scope, State, UserRole, VmSpec};
use crate::storage::{DiskId, JobKind, PoolMember, StepEffect, VmPool, background_tasks, exclusive_disks_of};

const MEMBER_SUFFIX_CHARS: usize = 6;

const POOLS_MAX: usize = 500;

/// Reducing the size deletes no VM. After a template change, each stateless VM is reset to the new template when it
/// stops.
pub(super) fn set(draft: &mut Draft<'_>, name: &str, pool: VmPool) -> RuleResult {
    let name = validate_new_name(EntityKind::Pool, name, |_| false)?;
    exclusive_disks_of(&draft.template(pool.template)?.spec)
        .try_for_each(|disk| job::check_unlocked(&draft.state, disk))?;
    let cluster =
        draft.state.default_cluster_of(draft.base.project).ok_or(crate::rejection::Rejection::NotInitialised)?;
    crate::decide::data_center::check_disks(&draft.state, cluster, None, &draft.template(pool.template)?.spec)?;
    if draft
        .state
        .pools
        .get(&name)
        .is_none_or(|stored_pool| stored_pool.template != pool.template || stored_pool.size < pool.size)
    {
        references::check_template_disks(&draft.state, pool.template)?;
    }
    if draft.state.pools.get(&name).is_some_and(|stored_pool| stored_pool.template != pool.template) {
        let mut members = draft.state.members_of(&name).filter_map(|(id, _)| draft.state.vms.get(&id));
        members.try_for_each(|vm| attach::check_pool_reset(&draft.state, &pool, vm))?;
    }
    if pool.size > VmPool::MAX_SIZE || pool.prestarted > pool.size {
        return Err(validate::invalid("size", reasons::pool_size_invalid(&VmPool::MAX_SIZE)));
    }
    if name.chars().count() > names::MAX_VM_NAME_CHARS - MEMBER_SUFFIX_CHARS {
        return Err(validate::invalid("pool name", reasons::POOL_NAME_TOO_LONG));
    }
    match draft.state.pools.get(&name) {
        None if draft.state.pools.len() >= POOLS_MAX => {
            Err(validate::invalid("pool", reasons::too_many_pools(&POOLS_MAX)))
        }
        Some(stored_pool) if pool.stateless && !stored_pool.stateless => {
            Err(state_error(EntityKind::Pool, &name, reasons::POOL_HAS_STATE))
        }
        Some(stored_pool) if *stored_pool == pool => Ok(()),
        _ => {
            draft.emit(PoolDefined { name: name.clone(), pool });
            tpm::set_default_of_new_pool(draft, name);
            Ok(())
        }
    }
}

fn find_pool(draft: &Draft<'_>, name: &str) -> RuleResult<VmPool> {
    validate::text("pool name", name, validate::NOTE_MAX)?;
    or_not_found(draft.state.pools.get(name).copied(), EntityKind::Pool, name)
}

pub(super) fn remove(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    find_pool(draft, name)?;
    draft.emit(PoolRemoved { name: name.to_owned() });
    Ok(())
}

/// The user who takes a VM, if they have only a role on the pool and therefore need one on the VM.
fn pool_user(state: &State, actor: &Actor, pool: &str) -> Option<Principal> {
    let Actor::User { name, token: Some(token), .. } = actor else { return None };
    let role = state.roles_of(*token).role_on_owner(state, &OwnedObject::pool(pool));
    (role < Some(UserRole::Operator)).then(|| Principal::User(name.clone()))
}

fn is_operator(state: &State, user: &Principal, vm: VmId) -> bool {
    state.roles.get(&(user.clone(), Scope::Vm(vm))).is_some_and(|role| *role >= UserRole::Operator)
}

/// Revokes all roles on a stateless VM, which passes to another user.
pub(super) fn revoke_stateless_roles(draft: &mut Draft<'_>, vm: VmId) {
    if !draft.state.is_stateless(vm) {
        return;
    }
    let vm_roles = draft.state.roles.iter().filter(|((_, scope), _)| *scope == Scope::Vm(vm));
    let events: Vec<RoleRevoked> = vm_roles
        .map(|((principal, scope), role)| RoleRevoked { principal: principal.clone(), scope: *scope, role: *role })
        .collect();
    for event in events {
        draft.emit(event);
    }
    for ((principal, scope, role), ()) in draft.state.custom_grants.clone().iter() {
        if *scope == Scope::Vm(vm) {
            draft.emit(crate::event::CustomRoleRevoked {
                principal: principal.clone(),
                scope: *scope,
                role: role.clone(),
            });
        }
    }
}

/// Takes a free VM, a running one if possible. A pool user who holds a VM gets that one again, so that one user cannot
/// empty the pool.
pub(super) fn allocate_vm(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    find_pool(draft, name)?;
    let state = draft.base.state;
    let user = pool_user(state, &draft.base.request.actor, name);
    let is_held_by_user = |vm: VmId| user.as_ref().is_some_and(|user| is_operator(state, user, vm));
    if let Some((vm, _)) = state.members_of(name).find(|(vm, member)| member.taken && is_held_by_user(*vm)) {
        draft.set_created(Created::Vm(vm));
        return draft.apply_rule(|context| vm::set_desired_running(context, vm));
    }
    let free_members = state.members_of(name).filter(|(id, member)| !member.taken && !state.is_locked_by_import(*id));
    let rank = |id: &VmId| {
        state
            .vms
            .get(id)
            .map(|vm| (vm.desired == Desired::Running, vm.permit.is_none() != (vm.desired == Desired::Running)))
    };
    let exhausted_error = || state_error(EntityKind::Pool, name, reasons::pool_exhausted(&name));
    let (vm, member) = free_members.max_by_key(|(id, _)| rank(id)).ok_or_else(exhausted_error)?;
    draft.emit(PoolMemberChanged { vm, member: PoolMember { taken: true, ..member.clone() } });
    // A role that was granted on the free VM would give access to this user's session.
    revoke_stateless_roles(draft, vm);
    if let Some(principal) = user.filter(|user| !is_operator(&draft.state, user, vm)) {
        draft.emit(RoleGranted { principal, scope: Scope::Vm(vm), role: UserRole::Operator });
    }
    draft.set_created(Created::Vm(vm));
    draft.apply_rule(|context| vm::set_desired_running(context, vm))
}

pub(super) fn fill(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    let pool = find_pool(draft, name)?;
    if let Some(vm) = background_tasks::next_vm_to_prestart(&draft.state, name) {
        return draft.apply_rule(|context| vm::set_desired_running(context, vm));
    }
    if background_tasks::lacks_members(&draft.state, name, &pool) {
        let mut names = (1..).map(|number: u32| format!("{name}-{number}"));
        let free_name = names.find(|name| draft.state.vm_by_name(name).is_none()).unwrap_or_default();
        let vm = template::clone(
            draft,
            None,
            &free_name,
            CloneSource::Template(pool.template),
            false,
            None,
            &VmSpecChange::default(),
        )?;
        let member = PoolMember { pool: name.to_owned(), taken: false, reset_at: draft.base.seq };
        draft.emit(PoolMemberChanged { vm, member });
        tpm::reset_pool_member(draft, vm);
    }
    Ok(())
}

/// Resets the disks that the VM got from the template. Disks that were attached later are unchanged.
pub(super) fn reset_stateless_vm(draft: &mut Draft<'_>, id: VmId) -> RuleResult {
    let Some(member) = draft.state.pool_members.get(&id).filter(|_| draft.state.needs_stateless_reset(id)) else {
        return Ok(());
    };
    let (template, vm) = (draft.template(find_pool(draft, &member.pool)?.template)?, draft.vm(id)?);
    let mut volumes = Vec::new();
    for (device, template_disk) in disks_by_device(&template.spec) {
        let vm_disk =
            disks_by_device(&vm.spec).into_iter().find(|(vm_device, _)| *vm_device == device).map(|(_, disk)| disk);
        if let Some(disk) =
            vm_disk.filter(|disk| draft.disk(*disk).is_ok_and(|it| it.owner == crate::storage::DiskOwner::Vm))
        {
            volumes.push(snapshot::derived_volume(draft, disk, draft.top_volume(template_disk)?.0)?);
        }
    }
    let job_request = JobRequest::on_vm(draft, JobKind::Restore, id)?;
    job_request.create_volumes(volumes, StepEffect::Refresh).submit(draft).map(|()| tpm::reset_pool_member(draft, id))
}

/// The VM's exclusive disks with their device ids. The UEFI variables have no device id.
fn disks_by_device(spec: &VmSpec) -> Vec<(Option<&str>, DiskId)> {
    let device = |id: DiskId| spec.disks.iter().find(|disk| disk.path == id.path()).map(|disk| &*disk.id);
    exclusive_disks_of(spec).map(|id| (device(id), id)).collect()
}
