//! Returns a group of VMs to the source. None is reconnected there before the site holds all of them again.

use futures::future::try_join_all;
use hostd_api::site_import::VmImportPhase;
use hostd_api::vm::VmStop;
use statemachine::state::StopMode;
use tokio::time::Instant;

use crate::claim::Claim;
use crate::cutover::{POWER_OFF_TIMEOUT, POWER_POLL_INTERVAL, cutover_of};
use crate::source::{Power, PowerAction};
use crate::steps::{Run, VmResult};
use crate::{Error, Result, Source};

impl<S: Source> Run<'_, S> {
    pub(crate) async fn roll_back(&self, group: &[Claim<'_>]) -> Result<Vec<VmResult>> {
        for claim in group.iter().filter(|it| it.record().phase == VmImportPhase::Moved) {
            // A VM must keep running here if the source no longer has all of it.
            let vm = self.source.vm(claim.vm).await?;
            if claim.record().progress.disks.keys().any(|id| vm.disks.iter().all(|it| it.id != *id)) {
                return Err(Error::failed("it has lost a disk on the source, so it stays on this site"));
            }
            if !self.options.discard_changes && self.target.vm(claim.vm).await?.started.is_some() {
                return Err(Error::failed(
                    "it has run on this site, and the source lacks all that it wrote here; add --discard-changes to \
                     return to the state of its cutover",
                ));
            }
        }
        try_join_all(group.iter().map(|claim| self.hold(claim))).await?;
        let mut results = Vec::new();
        for claim in group {
            results.push(VmResult::of(self.reconnect(claim).await));
        }
        Ok(results)
    }

    /// The site rejects the phase while the VM has a permit.
    async fn hold(&self, claim: &Claim<'_>) -> Result {
        let was_moved = match claim.record().phase {
            VmImportPhase::Moved => self.stop_here(claim).await.map(|()| true)?,
            VmImportPhase::CuttingOver => false,
            _ => return Ok(()),
        };
        let has_run = was_moved && self.target.vm(claim.vm).await?.started.is_some();
        let held = claim.update(|record| {
            record.phase = VmImportPhase::RollingBack;
            record.summary = "being rolled back; repeat `rollback` if that was interrupted".to_owned();
            record.progress.has_diverged |= has_run;
            // While it was released, anything may have written its disks here.
            if was_moved {
                record.progress.forget_copies();
            }
        });
        held.await
    }

    async fn stop_here(&self, claim: &Claim<'_>) -> Result {
        self.reporter.activity(&claim.name, "shutting down on this site", 0, 0);
        let forced = self.options.power_off.then_some((StopMode::PowerOff, POWER_OFF_TIMEOUT));
        for (mode, timeout) in [(StopMode::Shutdown, self.options.shutdown_timeout)].into_iter().chain(forced) {
            self.target.client.vm_stop(&claim.vm.to_string(), &VmStop { mode }).await?;
            let deadline = Instant::now() + timeout;
            loop {
                if self.target.vm(claim.vm).await?.host.is_none() {
                    return Ok(());
                }
                if Instant::now() >= deadline {
                    break;
                }
                tokio::time::sleep(POWER_POLL_INTERVAL).await;
            }
        }
        Err(Error::failed("its guest has not shut down on this site in time; stop it, or add --power-off"))
    }

    async fn reconnect(&self, claim: &Claim<'_>) -> Result<String> {
        if claim.record().phase != VmImportPhase::RollingBack {
            return Ok("is on the source".to_owned());
        }
        self.reporter.activity(&claim.name, "reconnecting it on the source", 0, 0);
        let (cutover, vm) = (cutover_of(claim)?, self.source.vm(claim.vm).await?);
        // What an operator has connected since stays connected.
        let mut connections = cutover.connections;
        connections.restarts |= vm.connections.restarts;
        connections.disks.extend(&vm.connections.disks);
        connections.nics.extend(&vm.connections.nics);
        claim.update(|_| {}).await?;
        self.source.set_connections(&vm, &connections).await?;
        let text = match (&vm.power, cutover.was_running) {
            (Power::Down, true) => {
                self.source.set_power(claim.vm, PowerAction::Start).await?;
                "returned to the source, and started there"
            }
            (Power::Down, false) => "returned to the source, and stopped as before",
            _ if vm.connections.disks != connections.disks => {
                "returned to the source, where it was started without its disks; reset it there"
            }
            _ => "returned to the source, where it is not down; start it there if its shutdown still completes",
        };
        let returned = claim.update(|record| {
            (record.phase, record.summary, record.progress.cutover) = (VmImportPhase::Copying, text.to_owned(), None);
        });
        returned.await.map(|()| text.to_owned())
    }
}
