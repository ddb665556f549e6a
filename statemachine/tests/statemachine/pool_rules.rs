//! The leader's tasks for VM pools, and adding VMs to them.

use statemachine::command::{InventoryCommand, StorageCommand};
use statemachine::state::ExitReason;
use statemachine::storage::VmPool;
use statemachine::{Command, planner};

use crate::escalation::site::Site;

#[test]
fn a_pool_waits_before_it_prestarts_a_vm_that_has_crashed() {
    for (reason, wait_ms) in [(ExitReason::GuestPoweredOff, 0), (ExitReason::GuestFault, 60_000)] {
        let mut site = Site::new();
        let pool = VmPool { template: site.state().versions_of("base")[0].0, size: 1, prestarted: 1, stateless: false };
        site.set_up(StorageCommand::PoolSet { name: "kiosk".to_owned(), pool }.into());
        site.cluster.exit("kiosk-1", reason);
        let fill = Command::from(StorageCommand::PoolFill { name: "kiosk".to_owned() });
        assert_eq!(planner::retry_delay_ms(&site.state(), &fill), wait_ms, "{reason:?}");
    }
}

#[test]
fn an_existing_vm_joins_a_pool_of_its_cluster_and_a_stateless_one_only_with_consent() {
    let mut site = Site::new();
    let [web, payroll] = ["web", "payroll"].map(|name| site.cluster.vm(name));
    let add = |pool: &str, vm, allows_reset| {
        Command::from(InventoryCommand::PoolVmAdd { pool: pool.to_owned(), vm, is_taken: true, allows_reset })
    };
    let pool = VmPool { template: site.state().versions_of("base")[0].0, size: 0, prestarted: 0, stateless: false };
    site.set_up(StorageCommand::PoolSet { name: "desks".to_owned(), pool }.into());
    let vms = site.state().vms.len();
    site.set_up(add("desks", web, false));
    site.set_up(add("desks", web, false));
    let state = site.state();
    let members: Vec<_> = state.members_of("desks").map(|(vm, member)| (vm, member.taken)).collect();
    assert_eq!((members, state.pools.get("desks").unwrap().size, state.vms.len()), (vec![(web, true)], 1, vms));
    for (command, expected) in [
        (add("lab", site.cluster.vm("db"), false), "allow_reset"),
        (add("lab", web, true), "member of pool desks"),
        (add("desks", payroll, true), "another cluster"),
    ] {
        let error = site.root(command).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}
