//! The order of the steps in `lab/domains/multipath`, and the host of each.

use anyhow::Result;

use super::{SERVER, TYPIST, script};
use crate::scenario::stage::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    for host in stage.hosts().filter(|host| *host != TYPIST) {
        script(stage, host, "multipath start-multipathd").await?;
    }
    let steps = [
        (SERVER, "serve"),
        (TYPIST, "create"),
        (TYPIST, "start-multipathd"),
        (TYPIST, "use-map"),
        // Each portal in turn, because multipath uses one at a time by default.
        (SERVER, "cut 10.77.0.101"),
        (TYPIST, "survive"),
        (SERVER, "restore 10.77.0.101"),
        (TYPIST, "recover"),
        (SERVER, "cut 10.77.0.102"),
        (TYPIST, "survive"),
        (SERVER, "change-password"),
        (SERVER, "restore 10.77.0.102"),
        (TYPIST, "recover"),
        (TYPIST, "log-out"),
        (TYPIST, "recover"),
        (SERVER, "enlarge"),
        // On another host than the guest's, which has to notice the new size by itself.
        (SERVER, "grow"),
        (TYPIST, "use-new-space"),
        (SERVER, "find-new-lun"),
    ];
    for (host, step) in steps {
        script(stage, host, &format!("multipath {step}")).await?;
    }
    Ok(())
}
