//! The leader's tasks for VM pools.

use statemachine::command::StorageCommand;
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
        assert_eq!(planner::wait_ms(&site.state(), &fill), wait_ms, "{reason:?}");
    }
}
