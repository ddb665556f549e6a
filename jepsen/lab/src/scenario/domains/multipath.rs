//! The order of the steps in `jepsen/lab/domains/multipath`, and the host of each.

use anyhow::Result;

use super::{CLIENT_HOST, SERVER, run_script};
use crate::scenario::stage::ScenarioContext;

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    for host in stage.hosts().filter(|host| *host != CLIENT_HOST) {
        run_script(stage, host, "multipath start-multipathd").await?;
    }
    let steps = [
        (SERVER, "serve"),
        (CLIENT_HOST, "create"),
        (CLIENT_HOST, "start-multipathd"),
        (CLIENT_HOST, "use-map"),
        // Each portal in turn, because multipath uses one at a time by default.
        (SERVER, "cut 10.77.0.101"),
        (CLIENT_HOST, "survive"),
        (SERVER, "restore 10.77.0.101"),
        (CLIENT_HOST, "recover"),
        (SERVER, "cut 10.77.0.102"),
        (CLIENT_HOST, "survive"),
        (SERVER, "change-password"),
        (SERVER, "restore 10.77.0.102"),
        (CLIENT_HOST, "recover"),
        (CLIENT_HOST, "log-out"),
        (CLIENT_HOST, "recover"),
        (SERVER, "enlarge"),
        // On another host than the guest's, which has to notice the new size by itself.
        (SERVER, "grow"),
        (CLIENT_HOST, "use-new-space"),
        (SERVER, "find-new-lun"),
    ];
    for (host, step) in steps {
        run_script(stage, host, &format!("multipath {step}")).await?;
    }
    Ok(())
}
