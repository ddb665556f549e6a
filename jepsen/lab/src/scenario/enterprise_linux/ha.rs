//! An HA guest restarts on another EL host. Its stamps on a shared disk are the evidence.

use anyhow::{Result, ensure};

use super::{ADMIN_HOST, DEBIAN_HOST, VICTIM_HOST, WAIT_TIMEOUT, boot, host_status, in_maintenance};
use crate::control::PowerAction;
use crate::scenario::guest::{Guest, GuestSpec};
use crate::scenario::migrate_failures::check_single_writer;
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;

const DISK: &str = "shared1";

/// The host stays off, which leaves more CPU time for the others.
pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    match host_status(stage, DEBIAN_HOST).await? {
        Some(_) => in_maintenance(stage, DEBIAN_HOST, lose_host(stage)).await,
        None => lose_host(stage).await,
    }
}

async fn lose_host(stage: &ScenarioContext) -> Result<()> {
    let spec = GuestSpec { vcpus: 1, disks: &[DISK], address: None, has_agent: true, is_ha: true };
    let guest = Guest::define(stage, ADMIN_HOST, "db1", &spec).await?;
    boot(stage, &guest, VICTIM_HOST).await?;
    stage.quorate(ADMIN_HOST, &["vm", "show", &guest.name]).await?;
    let since_ns = stage.now_ns();
    wait_for_guest_write(stage, "the guest writes on its first host", since_ns, |host| host == VICTIM_HOST).await?;

    stage.log_step(&format!("power off {VICTIM_HOST}"));
    stage.power(VICTIM_HOST, PowerAction::Off).await?;
    wait_for_guest_write(stage, "the guest writes on another host", since_ns, |host| host != VICTIM_HOST).await?;
    guest.wait_for_status(stage, ADMIN_HOST, "Up", WAIT_TIMEOUT).await?;
    let changes = check_single_writer(&stage.disk_writes(DISK)?, since_ns)?;
    ensure!(changes == 1, "the writer of {DISK} changed {changes} times, expected once");
    Ok(())
}

async fn wait_for_guest_write(
    stage: &ScenarioContext,
    what: &str,
    since_ns: u64,
    is_wanted: fn(HostId) -> bool,
) -> Result<()> {
    let find = async || {
        let mut stamps = stage.disk_writes(DISK)?.into_iter().filter(|write| write.epoch_boot_and_counter().is_some());
        Ok(stamps.any(|write| write.t_ns >= since_ns && is_wanted(HostId(write.host))).then_some(()))
    };
    stage.wait_until(what, WAIT_TIMEOUT, find).await
}
