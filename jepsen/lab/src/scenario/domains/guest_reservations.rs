//! The order of the steps in `jepsen/lab/domains/guest-reservations`, and the hosts of each.

use std::process::Command;

use anyhow::Result;
use futures::future::try_join_all;

use super::{CLIENT_HOST, SCRIPTS, SERVER, run_script};
use crate::image;
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;

const SURVIVOR: HostId = CLIENT_HOST;
const VICTIM: HostId = HostId(3);
const GUEST_HOSTS: &[HostId] = &[SURVIVOR, VICTIM];

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    let tools = image::guest_scsi_tools(&stage.dir, &mut |text| stage.log_step(text))?;
    let fence_agent = stage.dir.root().join("fence-scsi.gz");
    image::run(Command::new(format!("{SCRIPTS}/pack-fence-scsi")).arg(&fence_agent))?;
    for (file, to) in [(&tools, "/root/domains/scsi-tools.gz"), (&fence_agent, "/root/domains/fence-scsi.gz")] {
        try_join_all(GUEST_HOSTS.iter().map(|host| stage.push(*host, file, to))).await?;
    }
    let steps: [(&[HostId], &str); 12] = [
        (&[SERVER], "serve"),
        (GUEST_HOSTS, "log-in"),
        (GUEST_HOSTS, "start"),
        (&[VICTIM], "register"),
        (&[SURVIVOR], "register"),
        (&[SURVIVOR], "restart-hostd"),
        (&[SURVIVOR], "fence"),
        (&[VICTIM], "check-fenced"),
        (&[SERVER], "verify"),
        (&[VICTIM], "unfence"),
        (&[SURVIVOR], "conformance"),
        (GUEST_HOSTS, "delete"),
    ];
    for (hosts, step) in steps {
        let line = format!("guest-reservations {step}");
        try_join_all(hosts.iter().map(|host| run_script(stage, *host, &line))).await?;
    }
    Ok(())
}
