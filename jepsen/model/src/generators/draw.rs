//! Chooses the objects that a command refers to.

use std::cell::RefCell;
use std::ops::Deref;

use serde_json::Value;
use statemachine::command::{Actor, ReportId};
use statemachine::digest::{DigestMap, MapKey, MapValue};
use statemachine::ids::{DiskId, DomainId, SnapshotId, TemplateId};
use statemachine::state::{Host, Permit, Scope, Vm};
use statemachine::storage::{Domain, StoredDisk};
use statemachine::{ClusterId, DataCenterId, HostId, State, VmId};

use crate::checks::tenants::Tenant;
use crate::random::Random;
use crate::world::World;
use crate::{background, kinds};

pub(crate) struct GeneratorContext<'a> {
    pub world: &'a World,
    pub state: &'a State,
    /// Limits the choices to this tenant's objects. Some draws of a tenant have no limit, to test the permissions.
    pub tenant: Option<Tenant>,
    kind: &'a str,
    actor: RefCell<Actor>,
    random: Random,
}

impl Deref for GeneratorContext<'_> {
    type Target = Random;

    fn deref(&self) -> &Random {
        &self.random
    }
}

impl<'a> GeneratorContext<'a> {
    pub(crate) fn new(world: &'a World, kind: &'a str, actor: Actor, seed: u64) -> GeneratorContext<'a> {
        let (state, random) = (world.state(), Random::new(seed));
        GeneratorContext {
            world,
            state,
            tenant: Tenant::from_actor(state, &actor),
            kind,
            actor: RefCell::new(actor),
            random,
        }
    }

    pub(crate) fn actor(&self) -> Actor {
        self.actor.borrow().clone()
    }

    pub(crate) fn set_actor(&self, actor: Actor) {
        self.actor.replace(actor);
    }

    /// Makes `host` the sender, and returns the id of its report.
    pub(crate) fn report_as_host(&self, host: HostId) -> Option<ReportId> {
        self.set_actor(Actor::Host(host));
        background::report_id(self.state, host, 0)
    }

    /// One of the background commands of this kind, ahead of the others that are due.
    pub(crate) fn pick_due_command(&self) -> Option<Value> {
        let due = background::due_requests(self.world).into_iter().map(|it| (kinds::split(&it.command), it.actor));
        let ((_, fields), actor) = self.pick(due.filter(|((kind, _), _)| kind == self.kind))?;
        self.set_actor(actor);
        Some(fields)
    }

    /// Like [`GeneratorContext::pick_due_command`] half of the time. Otherwise the command is one that nothing has
    /// asked for.
    pub(crate) fn pick_due_command_or(&self, generate_fields: impl FnOnce() -> Option<Value>) -> Option<Value> {
        if self.next_bool() { self.pick_due_command() } else { generate_fields() }
    }

    /// For a value that gets in the way of other commands. Real hosts never get it.
    pub(crate) fn rarely<T>(&self, value: T) -> Option<T> {
        (!self.world.is_real_site && self.one_in(4)).then_some(value)
    }

    /// The tenant whose objects the next choice is limited to.
    pub(crate) fn tenant_filter(&self) -> Option<Tenant> {
        self.tenant.filter(|_| !self.one_in(5))
    }

    pub(crate) fn pick_key<K: MapKey, V: MapValue>(&self, map: &'a DigestMap<K, V>) -> Option<&'a K> {
        self.pick(map.iter().map(|(key, _)| key))
    }

    pub(crate) fn pick_name<V: MapValue>(&self, map: &'a DigestMap<String, V>) -> Option<&'a String> {
        self.pick_named(map.iter().map(|(name, _)| (name, name)))
    }

    pub(crate) fn new_or_existing<V: MapValue>(&self, prefix: &str, map: &'a DigestMap<String, V>) -> String {
        self.maybe(self.pick_name(map).cloned()).flatten().unwrap_or(self.random_name(prefix))
    }

    /// Half of the time one of the VMs on which the sender has a role, so that such a role has enough to do.
    fn granted_vm(&self) -> Option<VmId> {
        let Actor::User { name, .. } = self.actor() else { return None };
        let granted = self.state.roles.iter().filter_map(|((principal, scope), _)| match scope {
            Scope::Vm(vm) if *principal.account() == name => Some(*vm),
            _ => None,
        });
        let granted = Vec::from_iter(granted);
        if granted.is_empty() || self.next_bool() { None } else { self.pick(granted) }
    }

    pub(crate) fn vm_where(&self, predicate: impl Fn(VmId, &Vm) -> bool) -> Option<VmId> {
        if let Some(id) = self.granted_vm().filter(|id| self.state.vms.get(id).is_some_and(|vm| predicate(*id, vm))) {
            return Some(id);
        }
        let owner = self.tenant_filter();
        let vms = self.state.vms.iter().filter(|(id, _)| owner.is_none_or(|it| it.owns_vm(self.state, **id)));
        self.pick_named(vms.filter(|(id, vm)| predicate(**id, vm)).map(|(id, vm)| (&vm.name, *id)))
    }

    pub(crate) fn vm(&self) -> Option<VmId> {
        self.vm_where(|_, _| true)
    }

    pub(crate) fn vm_with_permit(&self) -> Option<(VmId, Permit)> {
        let vm = self.vm_where(|_, vm| vm.permit.is_some())?;
        Some((vm, self.state.vms.get(&vm)?.permit?))
    }

    pub(crate) fn nic(&self) -> Option<(VmId, &'a String)> {
        let vm = self.vm_where(|_, vm| !vm.spec.nics.is_empty())?;
        Some((vm, &self.pick(&self.state.vms.get(&vm)?.spec.nics)?.id))
    }

    pub(crate) fn snapshot(&self) -> Option<(VmId, SnapshotId)> {
        let vm = self.vm_where(|id, _| !self.state.snapshots_of(id).is_empty())?;
        self.pick_named(self.state.snapshots_of(vm).into_iter().map(|(id, it)| (&it.name, (vm, id))))
    }

    pub(crate) fn disk_where(&self, predicate: impl Fn(DiskId, &StoredDisk) -> bool) -> Option<DiskId> {
        let owner = self.tenant_filter();
        let disks = self.state.disks.iter().filter(|(id, _)| owner.is_none_or(|it| it.owns_disk(self.state, **id)));
        self.pick_named(disks.filter(|(id, it)| predicate(**id, it)).map(|(id, it)| (&it.name, *id)))
    }

    pub(crate) fn disk(&self) -> Option<DiskId> {
        self.disk_where(|_, _| true)
    }

    pub(crate) fn template(&self) -> Option<TemplateId> {
        self.pick_named(self.state.templates.iter().map(|(id, it)| (&it.name, *id)))
    }

    pub(crate) fn domain_where(&self, predicate: impl Fn(&Domain) -> bool) -> Option<DomainId> {
        self.pick_named(self.state.domains.iter().filter(|(_, it)| predicate(it)).map(|(id, it)| (&it.name, *id)))
    }

    pub(crate) fn domain(&self) -> Option<DomainId> {
        self.domain_where(|_| true)
    }

    pub(crate) fn host_where(&self, predicate: impl Fn(HostId, &Host) -> bool) -> Option<HostId> {
        self.pick_named(self.state.hosts.iter().filter(|(id, it)| predicate(**id, it)).map(|(id, it)| (&it.name, *id)))
    }

    pub(crate) fn host(&self) -> Option<HostId> {
        self.host_where(|_, _| true)
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.pick_named(self.state.clusters.iter().map(|(id, it)| (&it.name, *id)))
    }

    pub(crate) fn data_center(&self) -> Option<DataCenterId> {
        self.pick_named(self.state.data_centers.iter().map(|(id, it)| (&it.name, *id)))
    }

    /// An overlay network, or sometimes a physical one.
    pub(crate) fn network(&self) -> Option<&'a String> {
        let (overlay, physical) = (self.pick_name(&self.state.networks), self.pick_name(&self.state.physical_networks));
        if self.one_in(5) { physical } else { overlay }
    }

    pub(crate) fn repository(&self) -> Option<&'a String> {
        self.pick_name(&self.state.repositories)
    }
}
