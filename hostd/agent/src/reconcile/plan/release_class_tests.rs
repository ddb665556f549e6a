//! Enabling HA for a running guest.

use statemachine::command::{VmChange, VmSpecChange};

use super::*;

fn define_class(agent: &mut Agent, vm: VmId, release: ReleaseClass) {
    let spec = VmSpecChange { release: Some(release), ..VmSpecChange::default() };
    agent.site.run_as_root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    agent.catch_up();
}

fn reported_class(agent: &Agent) -> Option<ReleaseClass> {
    agent.plan().into_iter().find_map(|action| match action {
        Action::Report { report: GuestReport::ReleaseClass(class), .. } => Some(class),
        _ => None,
    })
}

#[test]
fn the_lease_is_armed_with_a_grant_and_reported_only_afterwards() {
    let mut agent = Agent::new();
    let (vm, epoch) = agent.running(ReleaseClass::Operator);
    define_class(&mut agent, vm, ReleaseClass::Lease);
    assert_eq!(agent.orders(), [], "there is no grant");

    agent.receive_grant();
    assert_eq!(agent.execute_orders(), [VmmCommand::ArmLease { deadline: agent.now.plus_ms(12_000) }]);
    assert_eq!(agent.orders(), [], "one call per grant");
    assert_eq!(reported_class(&agent), None, "the VMM has not reported a deadline");

    // The lease must be extended and reported even if HA is disabled in between.
    agent.guests.get_mut(&vm).unwrap().release = ReleaseClass::Lease;
    define_class(&mut agent, vm, ReleaseClass::Operator);
    agent.now = agent.now.plus_ms(1_000);
    agent.receive_grant();
    assert_eq!(agent.orders(), [VmmCommand::RenewLease { deadline: agent.now.plus_ms(12_000) }]);
    assert_eq!(reported_class(&agent), Some(ReleaseClass::Lease));

    let report = agent.site.report_id(agent.host(), boot(2));
    let command = Command::ReportVmReleaseClass { report, vm, epoch, release: ReleaseClass::Lease };
    agent.site.expect_accepted(Actor::Host(agent.host()), command);
    agent.catch_up();
    assert_eq!(reported_class(&agent), None);
}

#[test]
fn the_class_power_is_reported_without_a_call_to_the_vmm() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    define_class(&mut agent, vm, ReleaseClass::Power);
    agent.receive_grant();
    assert_eq!((agent.orders(), reported_class(&agent)), (Vec::new(), Some(ReleaseClass::Power)));
}

#[test]
fn no_lease_is_armed_during_a_migration() {
    let mut agent = Agent::new();
    let (vm, _) = agent.running(ReleaseClass::Operator);
    agent.site.report_status(vm, agent.host(), GuestStatus::Up);
    define_class(&mut agent, vm, ReleaseClass::Lease);
    agent.receive_grant();
    assert_eq!(agent.orders().len(), 1);

    agent.site.run_as_root(Command::VmMigrate { vm, host: Some(agent.site.hosts[0]) });
    agent.catch_up();
    assert_eq!(agent.orders(), []);
}
