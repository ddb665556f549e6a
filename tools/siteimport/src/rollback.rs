//! Returns a group of VMs to the source. None is reconnected there before the site holds all of them again.

use futures::future::try_join_all;
use hostd_api::routes;
use hostd_api::site_import::VmImportPhase;
use hostd_api::storage::LunView;
use hostd_api::vm::{ShutdownQuery, VmStop};
use statemachine::state::StopMode;
use tokio::time::Instant;

use crate::claim::Claim;
use crate::cutover::{POWER_OFF_TIMEOUT, POWER_POLL_INTERVAL, cutover_of};
use crate::error::if_found;
use crate::record::ImportedLun;
use crate::source::{PowerAction, PowerState, SourceVm};
use crate::steps::{ImportRun, VmResult};
use crate::{Error, Result, Source};

impl<S: Source> ImportRun<'_, S> {
    pub(crate) async fn roll_back(&self, group: &[Claim<'_>]) -> Result<Vec<VmResult>> {
        for claim in group.iter().filter(|it| it.record().phase != VmImportPhase::Copying) {
            // A VM must keep running here if the source no longer has all of it.
            let (vm, record) = (self.source.vm(claim.vm).await?, claim.record());
            let is_moved = record.phase == VmImportPhase::Moved;
            if is_moved && record.progress.disks.keys().any(|id| vm.disks.iter().all(|it| it.id != *id)) {
                return Err(Error::failed("it has lost a disk on the source, so it stays on this site"));
            }
            self.check_reconnect(claim, &vm, group).await?;
            if is_moved && !self.options.discard_changes && self.target.vm(claim.vm).await?.started.is_some() {
                return Err(Error::failed(match record.progress.luns.is_empty() {
                    true => {
                        "it has run on this site, and the source lacks all that it wrote here; add --discard-changes \
                         to return to the state of its cutover"
                    }
                    false => {
                        "it has run on this site, and the source has only what it wrote to its direct LUNs; add \
                         --discard-changes to return its other disks to the state of its cutover"
                    }
                }));
            }
        }
        try_join_all(group.iter().map(|claim| self.begin_rollback(claim))).await?;
        let mut results = Vec::new();
        for claim in group {
            results.push(VmResult::without_downtime(self.reconnect(claim, group).await));
        }
        Ok(results)
    }

    /// Fails if the source cannot activate the VM's disks, or if that would give a direct LUN a writer on each site.
    async fn check_reconnect(&self, claim: &Claim<'_>, vm: &SourceVm, group: &[Claim<'_>]) -> Result {
        if let Some(disk) = cutover_of(claim)?.connections.disks.difference(&vm.attachments).next() {
            return Err(Error::failed(format!(
                "its disk {disk} is no longer attached on the source; attach it there, and repeat `rollback`"
            )));
        }
        let luns = claim.record().progress.luns;
        if luns.is_empty() {
            return Ok(());
        }
        // A VM may have been renamed since its import.
        let mut returning_vms = Vec::new();
        for member in group {
            returning_vms.extend(if_found(self.target.vm(member.vm).await)?.map(|it| it.name));
        }
        let site_luns = self.target.read(routes::luns_list()).await?.items;
        match conflicting_lun_user(&luns, &site_luns, &returning_vms) {
            Some((lun, other_vm)) => Err(Error::failed(format!(
                "its LUN {lun} is attached to VM {other_vm} on this site; detach it from that VM, and repeat `rollback`"
            ))),
            None => Ok(()),
        }
    }

    /// The site rejects the phase while the VM has a permit.
    async fn begin_rollback(&self, claim: &Claim<'_>) -> Result {
        let was_moved = match claim.record().phase {
            VmImportPhase::Moved => self.stop_on_target(claim).await.map(|()| true)?,
            VmImportPhase::CuttingOver => false,
            _ => return Ok(()),
        };
        let has_run = was_moved && self.target.vm(claim.vm).await?.started.is_some();
        let update = claim.update(|record| {
            record.phase = VmImportPhase::RollingBack;
            record.summary = "being rolled back; repeat `rollback` if that was interrupted".to_owned();
            record.progress.has_diverged |= has_run;
            // While it was released, anything may have written its disks here.
            if was_moved {
                record.progress.reset_copy_progress();
            }
        });
        update.await
    }

    async fn stop_on_target(&self, claim: &Claim<'_>) -> Result {
        self.reporter.report_activity(&claim.name, "shutting down on this site", 0, 0);
        let power_off_step = self.options.power_off.then_some((StopMode::PowerOff, POWER_OFF_TIMEOUT));
        for (mode, timeout) in [(StopMode::Shutdown, self.options.shutdown_timeout)].into_iter().chain(power_off_step) {
            let timeout_s = u32::try_from(timeout.as_secs()).ok().filter(|_| mode == StopMode::Shutdown);
            let query = ShutdownQuery { timeout_s: timeout_s.and_then(std::num::NonZeroU32::new) };
            self.target.client.call(routes::vms_stop(&claim.vm.to_string(), &VmStop { mode }).query(&query)).await?;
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

    async fn reconnect(&self, claim: &Claim<'_>, group: &[Claim<'_>]) -> Result<String> {
        if claim.record().phase != VmImportPhase::RollingBack {
            return Ok("is on the source".to_owned());
        }
        self.reporter.report_activity(&claim.name, "reconnecting it on the source", 0, 0);
        let (cutover, vm) = (cutover_of(claim)?, self.source.vm(claim.vm).await?);
        // The shutdown here can take minutes, in which either site may have changed.
        self.check_reconnect(claim, &vm, group).await?;
        // What an operator has connected since stays connected.
        let mut connections = cutover.connections;
        connections.is_highly_available |= vm.connections.is_highly_available;
        connections.disks.extend(&vm.connections.disks);
        connections.nics.extend(&vm.connections.nics);
        claim.update(|_| {}).await?;
        self.source.set_connections(&vm, &connections).await?;
        let text = match (&vm.power, cutover.was_running) {
            (PowerState::Down, true) => {
                self.source.set_power(claim.vm, PowerAction::Start).await?;
                "returned to the source, and started there"
            }
            (PowerState::Down, false) => "returned to the source, and stopped as before",
            _ if vm.connections.disks != connections.disks => {
                "returned to the source, where it was started without its disks; reset it there"
            }
            _ => "returned to the source, where it is not down; start it there if its shutdown still completes",
        };
        let update = claim.update(|record| {
            (record.phase, record.summary, record.progress.cutover) = (VmImportPhase::Copying, text.to_owned(), None);
        });
        update.await.map(|()| text.to_owned())
    }
}

/// The names of one of `luns` and of a VM that stays here with it, unless the LUN is shareable on both sites.
fn conflicting_lun_user<'a>(
    luns: &[ImportedLun],
    site_luns: &'a [LunView],
    returning_vms: &[String],
) -> Option<(&'a str, &'a str)> {
    let is_exclusive = |view: &&LunView| {
        luns.iter().any(|lun| lun.wwid.eq_ignore_ascii_case(&view.wwid) && !(lun.is_shareable && view.shareable))
    };
    site_luns.iter().filter(is_exclusive).find_map(|view| {
        let other_vm = view.vms.iter().find(|vm| !returning_vms.contains(vm))?;
        Some((view.name.as_str(), other_vm.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use statemachine::storage::RegisteredLun;

    use super::{ImportedLun, LunView, conflicting_lun_user};

    #[test]
    fn a_vm_that_stays_may_have_only_a_lun_that_is_shareable_on_both_sites() {
        let conflicts = |wwid: &str, is_shareable, shareable, vm: &str| {
            let view = LunView {
                id: RegisteredLun::default_id(wwid),
                name: "data".to_owned(),
                description: String::new(),
                wwid: wwid.to_owned(),
                is_registered: true,
                iscsi: None,
                vms: vec!["returning".to_owned(), vm.to_owned()],
                shareable,
                bytes: None,
            };
            let luns = [ImportedLun { wwid: "3600a".to_owned(), is_shareable }];
            conflicting_lun_user(&luns, &[view], &["returning".to_owned(), "peer".to_owned()]) == Some(("data", vm))
        };
        for (on_source, here) in [(false, false), (false, true), (true, false)] {
            assert!(conflicts("3600A", on_source, here, "staying"));
        }
        assert!(!conflicts("3600a", true, true, "staying"));
        assert!(!conflicts("3600a", false, false, "peer"));
        assert!(!conflicts("3600b", false, false, "staying"));
    }
}
