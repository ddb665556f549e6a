//! The capability reports of hosts.

use statemachine::command::{Actor, Command};
use statemachine::ids::{BootId, HostId};
use statemachine::rejection::Rejection;
use statemachine::state::{CapabilityStatus, HostCapability};

use crate::cluster::Cluster;

pub(crate) fn missing(name: &str) -> HostCapability {
    HostCapability { name: name.to_owned(), status: CapabilityStatus::Missing, detail: "disabled".to_owned() }
}

fn report(cluster: &mut Cluster, host: HostId, capabilities: Vec<HostCapability>) -> Result<(), Rejection> {
    let boot = cluster.report(host).boot;
    cluster.submit(Actor::Host(host), host, Command::ReportCapabilities { host, boot, capabilities }).map(drop)
}

#[test]
fn only_changes_are_logged_and_the_report_is_removed_with_its_host() {
    let mut cluster = Cluster::of(3);
    let host = cluster.host(2);
    report(&mut cluster, host, vec![missing("landlock")]).expect("the first report");
    let seq = cluster.fold.head.seq;
    report(&mut cluster, host, vec![missing("landlock")]).expect("a repeated report");
    assert_eq!(cluster.fold.head.seq, seq);
    report(&mut cluster, host, vec![missing("iommu")]).expect("a changed report");
    assert_eq!(cluster.fold.state.host_capabilities.get(&host), Some(&vec![missing("iommu")]));

    cluster.root(Command::HostMaintenance { host }).expect("it has no guests");
    cluster.root(Command::HostRemove { host }).expect("it is in maintenance");
    assert!(cluster.fold.state.host_capabilities.is_empty());
}

#[test]
fn invalid_and_stale_reports_are_rejected() {
    let mut cluster = Cluster::of(1);
    let host = cluster.host(0);
    for capabilities in [
        vec![missing("iommu"), missing("iommu")],
        vec![missing("two\nlines")],
        vec![HostCapability { detail: "x".repeat(HostCapability::MAX_TEXT + 1), ..missing("iommu") }],
        (0..=HostCapability::MAX_PER_HOST).map(|number| missing(&number.to_string())).collect(),
    ] {
        assert!(matches!(report(&mut cluster, host, capabilities), Err(Rejection::Invalid { .. })));
    }
    let stale = Command::ReportCapabilities { host, boot: BootId(uuid::Uuid::max()), capabilities: Vec::new() };
    assert_eq!(cluster.submit(Actor::Host(host), host, stale).map(drop), Err(Rejection::StaleReport));
}
