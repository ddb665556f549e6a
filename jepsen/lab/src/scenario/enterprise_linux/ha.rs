//! An HA guest restarts on another EL host. Its stamps on a shared disk are the evidence.

use anyhow::{Result, ensure};

use super::{ADMIN_HOST, DEBIAN_HOST, VICTIM_HOST, WAIT_TIMEOUT, boot, host_status, in_maintenance};
use crate::control::PowerAction;
use crate::scenario::guest::{Guest, GuestSpec};
use crate::scenario::migrate_failures::one_writer;
use crate::scenario::stage::Stage;
use crate::state::HostId;

const DISK: &str = "shared1";

/// The host stays off, which leaves more CPU time for the others.
pub(crate) async fn run(stage: &Stage) -> Result<()> {
    match host_status(stage, DEBIAN_HOST).await? {
        Some(_) => in_maintenance(stage, DEBIAN_HOST, lose_host(stage)).await,
        None => lose_host(stage).await,
    }
}

async fn lose_host(stage: &Stage) -> Result<()> {
    let spec = GuestSpec { vcpus: 1, disks: &[DISK], address: None, agent: true, lease: true };
    let guest = Guest::define(stage, ADMIN_HOST, "db1", &spec).await?;
    boot(stage, &guest, VICTIM_HOST).await?;
    stage.quorate(ADMIN_HOST, &["vm", "show", &guest.name]).await?;
    let since_ns = stage.now_ns();
    wait_for_stamp(stage, "the guest writes on its first host", since_ns, |host| host == VICTIM_HOST).await?;

    stage.log_step(&format!("power off {VICTIM_HOST}"));
    stage.power(VICTIM_HOST, PowerAction::Off).await?;
    wait_for_stamp(stage, "the guest writes on another host", since_ns, |host| host != VICTIM_HOST).await?;
    guest.reaches(stage, ADMIN_HOST, "Up", WAIT_TIMEOUT).await?;
    let changes = one_writer(&stage.writes(DISK)?, since_ns)?;
    ensure!(changes == 1, "the writer of {DISK} changed {changes} times, expected once");
    Ok(())
}

async fn wait_for_stamp(stage: &Stage, what: &str, since_ns: u64, is_wanted: fn(HostId) -> bool) -> Result<()> {
    let find = async || {
        let mut stamps = stage.writes(DISK)?.into_iter().filter(|write| write.stamp().is_some());
        Ok(stamps.any(|write| write.t_ns >= since_ns && is_wanted(HostId(write.host))).then_some(()))
    };
    stage.until(what, WAIT_TIMEOUT, find).await
}
