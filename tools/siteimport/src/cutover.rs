//! Moves a group of VMs. No VM is released here before all of them are down and cut off on the source.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use hostd_api::routes;
use hostd_api::simulation::Scenario;
use hostd_api::site_import::VmImportPhase;
use hostd_api::vm::VmStart;
use jiff::Timestamp;
use statemachine::view::VmStatus;
use tokio::time::Instant;
use uuid::Uuid;

use crate::claim::Claim;
use crate::record::Cutover;
use crate::source::{ChangeTracking, Connections, PowerAction, PowerState, SourceVm};
use crate::steps::{ImportRun, VmResult};
use crate::target::POLL_INTERVAL;
use crate::throttle::Throttle;
use crate::{Error, Result, Source};

pub(crate) const POWER_POLL_INTERVAL: Duration = Duration::from_millis(500);
pub(crate) const POWER_OFF_TIMEOUT: Duration = Duration::from_secs(120);
const START_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn unexpected_power_error(power: &PowerState) -> Error {
    let status = if let PowerState::Other(status) = power { status } else { "suspended" };
    Error::failed(format!("it is {status} on the source; repeat the command when it is up or down"))
}

pub(crate) fn cutover_of(claim: &Claim<'_>) -> Result<Cutover> {
    claim.record().progress.cutover.ok_or_else(|| Error::failed("its import record has no cutover; run `apply` again"))
}

async fn update_cutover(claim: &Claim<'_>, change: impl Fn(&mut Cutover)) -> Result {
    claim.update(|record| record.progress.cutover.iter_mut().for_each(&change)).await
}

impl<S: Source> ImportRun<'_, S> {
    pub(crate) async fn cut_over(&self, group: &[Claim<'_>]) -> Result<Vec<VmResult>> {
        let in_phase = |phase| group.iter().filter(move |it| it.record().phase == phase);
        if in_phase(VmImportPhase::RollingBack).next().is_some() {
            return Err(Error::failed("its rollback was interrupted; repeat `rollback` first"));
        }
        // The VMs are stopped only after all of them have passed the checks and are nearly up to date.
        for claim in in_phase(VmImportPhase::Copying) {
            self.source.check_cutover(claim.vm).await?;
            self.copy_while_running(claim, false).await?;
        }
        try_join_all(in_phase(VmImportPhase::Copying).map(|claim| self.begin_cutover(claim))).await?;
        let cutting_over: Vec<_> = in_phase(VmImportPhase::CuttingOver).collect();
        // A VM that is already here may have written the disks that it shares.
        let mut copied_disks: BTreeSet<Uuid> =
            in_phase(VmImportPhase::Moved).flat_map(|it| it.record().progress.disks.into_keys()).collect();
        self.stop_copy_and_disconnect(&cutting_over, &mut copied_disks).await.map_err(|error| match error {
            Error::Superseded => error,
            _ => Error::failed(format!("{error}; the cutover is incomplete, so repeat `cutover` or run `rollback`")),
        })?;
        for claim in cutting_over {
            let update = claim.update(|record| {
                (record.phase, record.summary) = (VmImportPhase::Moved, "moved; `finish` ends the import".to_owned());
            });
            update.await?;
        }
        Ok(futures::future::join_all(group.iter().map(|claim| self.start_on_target(claim))).await)
    }

    async fn begin_cutover(&self, claim: &Claim<'_>) -> Result {
        let vm = self.unchanged_source_vm(claim).await?;
        if !matches!(vm.power, PowerState::Running | PowerState::Down) {
            return Err(unexpected_power_error(&vm.power));
        }
        self.source.check_cutover(claim.vm).await?;
        let was_running = vm.power == PowerState::Running;
        if was_running {
            self.check_placement(claim).await?;
        }
        let cutover = Cutover {
            connections: vm.connections,
            was_running,
            down_since: None,
            copied_run_marker: None,
            is_complete: false,
        };
        let update = claim.update(|record| {
            (record.phase, record.progress.cutover) = (VmImportPhase::CuttingOver, Some(cutover.clone()));
            record.summary = "being cut over; if that was interrupted, repeat `cutover` or run `rollback`".to_owned();
        });
        update.await
    }

    /// A VM that no host could start must keep running on the source.
    async fn check_placement(&self, claim: &Claim<'_>) -> Result {
        let mut simulated = self.target.client.simulate(&Scenario::Start(claim.vm.to_string())).await?;
        match simulated.vms.pop().and_then(|it| it.why) {
            None => Ok(()),
            Some(why) => Err(Error::failed(format!("it was not stopped, because it could not start here: {why}"))),
        }
    }

    async fn stop_copy_and_disconnect(&self, group: &[&Claim<'_>], copied_disks: &mut BTreeSet<Uuid>) -> Result {
        let stopped_vms = try_join_all(group.iter().map(|claim| self.shut_down(claim))).await?;
        let mut is_copied = true;
        for (claim, vm) in group.iter().zip(&stopped_vms) {
            is_copied &= cutover_of(claim)?.copied_run_marker.as_ref() == Some(&vm.last_run_marker);
        }
        if !is_copied {
            for (claim, vm) in group.iter().zip(&stopped_vms) {
                self.copy_last_changes(claim, vm, copied_disks).await?;
            }
            for (claim, vm) in group.iter().zip(&stopped_vms) {
                update_cutover(claim, |cutover| cutover.copied_run_marker = Some(vm.last_run_marker.clone())).await?;
            }
        }
        for claim in group {
            self.disconnect_on_source(claim).await?;
        }
        Ok(())
    }

    async fn shut_down(&self, claim: &Claim<'_>) -> Result<SourceVm> {
        let (mut deadline, mut requested) = (Instant::now() + self.options.shutdown_timeout, None);
        self.reporter.report_activity(&claim.name, "shutting down on the source", 0, 0);
        loop {
            let (vm, is_past_deadline) = (self.unchanged_source_vm(claim).await?, Instant::now() >= deadline);
            let action = match (&vm.power, requested) {
                (PowerState::Down, _) => {
                    let now = Timestamp::now();
                    update_cutover(claim, |cutover| cutover.down_since = cutover.down_since.or(Some(now))).await?;
                    return Ok(vm);
                }
                (PowerState::Suspended, _) => return Err(unexpected_power_error(&vm.power)),
                (_, None) => Some(PowerAction::Shutdown),
                (_, Some(PowerAction::Shutdown)) if is_past_deadline && self.options.power_off => {
                    deadline = Instant::now() + POWER_OFF_TIMEOUT;
                    Some(PowerAction::PowerOff)
                }
                _ if is_past_deadline => {
                    return Err(Error::failed(
                        "its guest has not shut down in time; stop it on the source, or add --power-off",
                    ));
                }
                _ => None,
            };
            if let Some(action) = action {
                update_cutover(claim, |cutover| (cutover.down_since, cutover.copied_run_marker) = (None, None)).await?;
                self.source.set_power(claim.vm, action).await?;
                requested = Some(action);
            } else {
                tokio::time::sleep(POWER_POLL_INTERVAL).await;
            }
        }
    }

    async fn copy_last_changes(
        &self,
        claim: &Claim<'_>,
        stopped_vm: &SourceVm,
        copied_disks: &mut BTreeSet<Uuid>,
    ) -> Result {
        self.confirm_overwrite(claim).await?;
        update_cutover(claim, |cutover| cutover.copied_run_marker = None).await?;
        // An interrupted cutover may have deactivated disks, which a backup would then omit.
        let connections = Connections { disks: cutover_of(claim)?.connections.disks, ..stopped_vm.connections.clone() };
        self.source.set_connections(stopped_vm, &connections).await?;
        let (vm, no_throttle) = (self.unchanged_source_vm(claim).await?, Throttle::new(None));
        self.copy_tracked(claim, &vm, &no_throttle, self.options.verify_all).await?;
        for disk in vm.disks.iter().filter(|it| it.tracking != ChangeTracking::On && copied_disks.insert(it.id)) {
            self.copy_disk(claim, disk, None, &no_throttle, true).await?;
        }
        Ok(())
    }

    async fn disconnect_on_source(&self, claim: &Claim<'_>) -> Result {
        self.reporter.report_activity(&claim.name, "disconnecting it on the source", 0, 0);
        // Deactivating a disk under a running guest would damage it.
        let vm = self.ensure_stopped_since_copy(claim).await?;
        claim.update(|_| {}).await?;
        self.source.set_connections(&vm, &Connections::default()).await?;
        self.check_disconnected(claim).await
    }

    async fn ensure_stopped_since_copy(&self, claim: &Claim<'_>) -> Result<SourceVm> {
        let vm = self.unchanged_source_vm(claim).await?;
        match vm.power == PowerState::Down && cutover_of(claim)?.copied_run_marker.as_ref() == Some(&vm.last_run_marker)
        {
            true => Ok(vm),
            false => Err(Error::failed("it was started on the source after its last changes were copied")),
        }
    }

    async fn check_disconnected(&self, claim: &Claim<'_>) -> Result {
        match self.ensure_stopped_since_copy(claim).await?.connections == Connections::default() {
            true => Ok(()),
            false => Err(Error::failed("it has active disks, plugged NICs or high availability on the source")),
        }
    }

    async fn start_on_target(&self, claim: &Claim<'_>) -> VmResult {
        let start_result = async {
            let cutover = cutover_of(claim)?;
            if cutover.is_complete {
                return Ok(("was already moved".to_owned(), None));
            }
            let (mut text, mut downtime_ms) = ("moved, and stopped as on the source".to_owned(), None);
            if cutover.was_running {
                let host = self.start(claim).await?;
                let downtime = cutover.down_since.map(|since| Timestamp::now().duration_since(since).unsigned_abs());
                let seconds = downtime.unwrap_or_default().as_secs_f64();
                text = format!("moved, and started on {host} {seconds:.1} s after its shutdown");
                downtime_ms = downtime.map(|it| it.as_millis() as u64);
            }
            let update = claim.update(|record| {
                record.summary.clone_from(&text);
                record.progress.cutover.iter_mut().for_each(|it| it.is_complete = true);
            });
            update.await.map(|()| (text, downtime_ms))
        };
        match start_result.await {
            Ok((text, downtime_ms)) => VmResult { text: Ok(text), downtime_ms },
            Err(error) => VmResult::without_downtime(Err(Error::failed(format!(
                "it was moved, but not started: {error}; repeat `cutover` or run `rollback`"
            )))),
        }
    }

    /// Returns the name of the host.
    async fn start(&self, claim: &Claim<'_>) -> Result<String> {
        self.reporter.report_activity(&claim.name, "starting on this site", 0, 0);
        if self.target.vm(claim.vm).await?.host.is_none() {
            // The release may be from an earlier run, since which an operator can have reconnected the source.
            self.check_disconnected(claim).await?;
            self.target.client.call(routes::vms_start(&claim.vm.to_string(), &VmStart::default())).await?;
        }
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let vm = self.target.vm(claim.vm).await?;
            if matches!(vm.status, VmStatus::PoweringUp | VmStatus::Up) {
                return Ok(vm.host_name.unwrap_or_default());
            }
            if Instant::now() > deadline {
                return Err(Error::failed(format!("it is not running yet; see `quorate vm why {}`", claim.name)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
