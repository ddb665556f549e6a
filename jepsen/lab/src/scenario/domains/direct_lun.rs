//! The order of the steps in `jepsen/lab/domains/direct-lun`, and the host of each.

use anyhow::Result;

use super::{CLIENT_HOST, SERVER, run_script};
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;

const MIGRATION_TARGET: HostId = HostId(3);

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    let steps = [
        (SERVER, "serve"),
        (CLIENT_HOST, "start-multipathd"),
        (MIGRATION_TARGET, "start-multipathd"),
        (CLIENT_HOST, "create-domain"),
        (CLIENT_HOST, "wait-for-sessions"),
        (MIGRATION_TARGET, "wait-for-sessions"),
        // After the logins, so that each host has to rescan.
        (SERVER, "map-luns"),
        (CLIENT_HOST, "start"),
        (SERVER, "verify"),
        (CLIENT_HOST, "reject"),
        (MIGRATION_TARGET, "receive"),
        (SERVER, "verify"),
        (SERVER, "delete"),
    ];
    for (host, step) in steps {
        run_script(stage, host, &format!("direct-lun {step}")).await?;
    }
    Ok(())
}
