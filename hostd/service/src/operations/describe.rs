//! The sentences of the events of a dry run.

use hostd_api::describe::EventDescription;
use hostd_api::event::EventView;
use statemachine::VmId;

use super::Requester;

/// `events` must be the result of the requester's own dry run.
pub async fn dry_run(requester: &Requester, events: &[EventView]) -> Vec<EventDescription> {
    let host = &requester.host;
    let mut names = host.events.names.read(&host.member).await;
    events.iter().for_each(|event| names.record(event));
    let fold = host.member.fold();
    if let Some(roles) = requester.caller.narrow_roles(&fold.state) {
        // A change of a host or a cluster can affect the VMs of other projects.
        for event in events {
            let vms = event.entities.iter().filter_map(|it| it.strip_prefix("vm/")?.parse::<VmId>().ok());
            for vm in vms.filter(|vm| fold.state.vms.contains(vm) && !roles.sees(&fold.state, *vm)) {
                names.insert("vm", &vm.to_string(), event.seq, "(hidden)");
            }
        }
    }
    events.iter().map(|event| EventDescription::of(event, &names)).collect()
}
