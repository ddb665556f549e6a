//! The release class of a running guest changes on its host's report, and only then.

use statemachine::command::{Actor, Command, VmChange, VmSpecChange};
use statemachine::fencing::protection::{HaProtection, ProtectionGap};
use statemachine::rejection::Rejection;
use statemachine::state::{ExitReason, GuestStatus, Permit, ReleaseClass, RunStrategy, Vm};

use crate::cluster::Cluster;

/// Three hosts and the running VM `web`, for which HA was enabled after its start.
fn cluster_with_ha_enabled(release: Option<ReleaseClass>) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("defined");
    cluster.start("web").expect("started");
    let (vm, Permit { host, epoch, .. }) = (cluster.vm("web"), cluster.permit("web"));
    let up = Command::ReportVmStatus { report: cluster.report(host), vm, epoch, status: GuestStatus::Up };
    cluster.submit(Actor::Host(host), host, up).expect("its own guest");
    let spec = VmSpecChange { highly_available: Some(true), release, ..VmSpecChange::default() };
    cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }).expect("changed");
    cluster
}

fn web(cluster: &Cluster) -> &Vm {
    cluster.fold.state.vms.get(&cluster.vm("web")).expect("defined")
}

fn report(cluster: &mut Cluster, permit: Permit, release: ReleaseClass) -> Result<(), Rejection> {
    let (vm, Permit { host, epoch, .. }) = (cluster.vm("web"), permit);
    let command = Command::ReportVmReleaseClass { report: cluster.report(host), vm, epoch, release };
    cluster.submit(Actor::Host(host), host, command).map(drop)
}

#[test]
fn the_report_changes_the_class_of_the_same_permit() {
    let mut cluster = cluster_with_ha_enabled(None);
    let is_pending = |cluster: &Cluster| {
        let gaps = HaProtection::new(&cluster.fold.state, &[]).gaps(web(cluster));
        (gaps.contains(&ProtectionGap::StartedWithoutHa), web(cluster).has_spec_drift())
    };
    let permit = cluster.permit("web");
    assert_eq!((permit.release, is_pending(&cluster)), (ReleaseClass::Operator, (true, true)));
    assert_eq!(report(&mut cluster, permit, ReleaseClass::Power).expect_err("not defined").code(), "vm-state");

    report(&mut cluster, permit, ReleaseClass::Lease).expect("the lease is armed");
    assert_eq!(cluster.permit("web"), Permit { release: ReleaseClass::Lease, ..permit });
    assert_eq!(is_pending(&cluster), (false, false));
    let head = cluster.fold.head;
    report(&mut cluster, permit, ReleaseClass::Lease).expect("a repetition");
    assert_eq!(cluster.fold.head, head);
}

#[test]
fn a_permit_keeps_its_lease_when_the_definition_has_another_class() {
    let mut cluster = cluster_with_ha_enabled(Some(ReleaseClass::Power));
    let permit = cluster.permit("web");
    for class in [ReleaseClass::Power, ReleaseClass::Lease] {
        report(&mut cluster, permit, class).expect("it accepts more evidence");
        assert_eq!(cluster.permit("web").release, class);
    }
    assert_eq!(report(&mut cluster, permit, ReleaseClass::Power).expect_err("it has a lease").code(), "vm-state");
}

#[test]
fn the_class_does_not_change_during_a_migration_on_a_lost_host_or_for_an_old_epoch() {
    let mut cluster = cluster_with_ha_enabled(None);
    let (vm, permit) = (cluster.vm("web"), cluster.permit("web"));
    cluster.root(Command::VmMigrate { vm, host: None }).expect("another host has capacity");
    assert_eq!(report(&mut cluster, permit, ReleaseClass::Lease).expect_err("migrating").code(), "vm-state");

    cluster.exit("web", ExitReason::GuestPoweredOff);
    let stale = report(&mut cluster, permit, ReleaseClass::Lease);
    assert!(matches!(stale, Err(Rejection::StaleEpoch { .. })), "{stale:?}");

    let mut cluster = cluster_with_ha_enabled(None);
    let permit = cluster.permit("web");
    let leader = (0..3).map(|index| cluster.host(index)).find(|host| *host != permit.host).expect("three hosts");
    cluster.submit(Actor::LeaderTask(leader), leader, Command::HostLost { host: permit.host }).expect("it is silent");
    assert_eq!(report(&mut cluster, permit, ReleaseClass::Lease).expect_err("lost").code(), "vm-state");
    assert_eq!(cluster.permit("web"), permit);
}
