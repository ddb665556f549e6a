//! The sentences of the events of a dry run.

use hostd_api::write::WriteResponse;
use statemachine::VmId;
use statemachine::state::Scope;

use super::Writer;

impl Writer {
    /// Describes the events of this writer's dry run, if the request asks for that.
    pub(super) async fn add_event_descriptions(&self, mut response: WriteResponse) -> WriteResponse {
        let Some(events) = response.events.as_mut().filter(|_| self.wants_descriptions) else { return response };
        let mut names = self.host.events.names.read(&self.host.member).await;
        events.iter().for_each(|event| names.record(event));
        let fold = self.host.member.current_fold();
        let state = &fold.state;
        if let Some(roles) = self.caller.for_permissions(state, &[]).with_scope(state, Scope::Site).scoped_roles(state)
        {
            // A change of a host or a cluster can affect the VMs of other projects.
            for event in events.iter() {
                let vms = event.entities.iter().filter_map(|it| it.strip_prefix("vm/")?.parse::<VmId>().ok());
                for vm in vms.filter(|vm| state.vms.contains(vm) && !roles.can_view_vm(state, *vm)) {
                    names.insert("vm", &vm.to_string(), event.seq, "(hidden)");
                }
            }
        }
        events.iter_mut().for_each(|event| event.describe(&names));
        response
    }
}
