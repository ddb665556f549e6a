//! Submits the commands of [`statemachine::power_saving`]. Their delays are measured on this leader's monotonic clock,
//! so a new leader starts them again.

use std::time::Duration;

use futures::FutureExt;
use statemachine::power_saving;

use super::proposer::Proposer;
use super::{MAX_COMMANDS_PER_PASS, fail_on_commit_error};
use crate::background::{PassResult, Task, TaskDriver};

/// Short against the boot of a host. A pass runs the scheduler, so it does not follow every change of the state.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

struct PowerSaver {
    proposer: Proposer,
    driver: TaskDriver,
}

pub(super) fn task(proposer: Proposer, driver: &TaskDriver) -> Task {
    let saver = PowerSaver { proposer, driver: driver.clone() };
    // A command that is not due loses its elapsed delay.
    let reset = |saver: &mut PowerSaver| drop(saver.proposer.select(Vec::new(), 0));
    Task::with_reset("power-saving", POLL_INTERVAL, saver, |saver| saver.pass().boxed(), reset)
}

impl PowerSaver {
    async fn pass(&mut self) -> PassResult {
        let cluster = self.proposer.cluster.clone();
        let due = power_saving::pending_commands(
            &cluster.fold().state,
            &cluster.voters(),
            cluster.platform().clock.wall_ms(),
        );
        let due = due.into_iter().map(|(delay, command)| (self.driver.scaled(delay), command)).collect();
        let ready = self.proposer.select(due, MAX_COMMANDS_PER_PASS);
        fail_on_commit_error(&self.proposer.propose(ready).await)
    }
}
