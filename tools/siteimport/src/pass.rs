//! One pass over the disks of a VM.

use uuid::Uuid;

use crate::claim::Claim;
use crate::copy::{self, DiskCopy};
use crate::record::DiskProgress;
use crate::source::{Capture, ChangeTracking, DiskReader, PowerState, SourceDisk, SourceVm};
use crate::steps::ImportRun;
use crate::throttle::Throttle;
use crate::{Error, Result, Source};

/// The source can list a checkpoint whose changes it has lost, as after the crash of a host. The importer cannot
/// distinguish that from a passing fault, for which a full copy would be too costly.
fn with_checkpoint_advice(error: Error) -> Error {
    match error {
        Error::Failed(why) => {
            Error::Failed(format!("{why}; if it fails again, add --full to do without the checkpoint"))
        }
        other => other,
    }
}

impl<S: Source> ImportRun<'_, S> {
    /// Ends what an earlier pass has left open on either side.
    pub(crate) async fn clean_up(&self, claim: &Claim<'_>) -> Result {
        let progress = claim.record().progress;
        let target_cleanup = async {
            for disk in progress.disks.keys() {
                copy::cancel_overwrite(self.target, *disk).await?;
            }
            Ok(())
        };
        let (source_cleanup, target_cleanup) = futures::join!(self.end_capture(claim), target_cleanup);
        source_cleanup.and(target_cleanup)
    }

    async fn end_capture(&self, claim: &Claim<'_>) -> Result {
        let progress = claim.record().progress;
        if progress.reader_handle.is_none() && progress.capture.is_none() {
            return Ok(());
        }
        self.reporter.report_activity(&claim.name, "finalizing the backup on the source", 0, 0);
        if let Some(reader) = &progress.reader_handle {
            self.source.close_reader(reader).await?;
        }
        if let Some(capture) = progress.capture {
            self.source.end_capture(claim.vm, capture).await?;
        }
        claim.update(|record| (record.progress.reader_handle, record.progress.capture) = (None, None)).await
    }

    /// Reads the VM from the source, which must still have the hardware that `apply` has created here.
    pub(crate) async fn unchanged_source_vm(&self, claim: &Claim<'_>) -> Result<SourceVm> {
        let vm = self.source.vm(claim.vm).await?;
        match vm.definition_digest == claim.record().progress.definition_digest {
            true => Ok(vm),
            false => Err(Error::failed(
                "its name, size, firmware, cluster, disks or NICs have changed on the source; run `plan` and `apply` \
                 again",
            )),
        }
    }

    /// Disks that a guest may have written here are overwritten only on request.
    pub(crate) async fn confirm_overwrite(&self, claim: &Claim<'_>) -> Result {
        if !claim.record().progress.has_diverged {
            return Ok(());
        }
        if !self.options.overwrite {
            // A VM with an exclusive direct LUN cannot be cloned.
            let command = if claim.record().progress.luns.is_empty() { "vm clone" } else { "disk download" };
            return Err(Error::failed(format!(
                "it may have run on this site before a rollback or a site restore, and a copy would overwrite what it \
                 wrote here; keep that with `quorate {command}` if you need it, then add --overwrite"
            )));
        }
        claim.update(|record| record.progress.has_diverged = false).await
    }

    /// Copies the tracked disks of a VM that may be running. Returns the bytes read, and the VM as it was before.
    pub(crate) async fn copy_while_running(&self, claim: &Claim<'_>, verify_all: bool) -> Result<(u64, SourceVm)> {
        let (mut vm, progress) = (self.unchanged_source_vm(claim).await?, claim.record().progress);
        self.confirm_overwrite(claim).await?;
        if !matches!(vm.power, PowerState::Running | PowerState::Down) {
            return Err(crate::cutover::unexpected_power_error(&vm.power));
        }
        for disk in vm.disks.iter_mut().filter(|it| it.tracking == ChangeTracking::Off && progress.may_enable_tracking)
        {
            self.source.enable_tracking(claim.vm, disk.id).await?;
            disk.tracking = ChangeTracking::On;
        }
        Ok((self.copy_tracked(claim, &vm, &self.throttle, verify_all).await?, vm))
    }

    pub(crate) async fn copy_tracked(
        &self,
        claim: &Claim<'_>,
        vm: &SourceVm,
        throttle: &Throttle,
        verify_all: bool,
    ) -> Result<u64> {
        let disks: Vec<_> = vm.disks.iter().filter(|it| it.tracking == ChangeTracking::On).collect();
        if disks.is_empty() {
            return Ok(0);
        }
        let (capture_id, disk_ids) = (Uuid::new_v4(), disks.iter().map(|it| it.id).collect::<Vec<_>>());
        self.reporter.report_activity(&claim.name, "starting a backup on the source", 0, 0);
        claim.update(|record| record.progress.capture = Some(capture_id)).await?;
        let last_checkpoint = claim.record().progress.checkpoint;
        let capture_result =
            self.source.begin_capture(claim.vm, capture_id, &disk_ids, last_checkpoint.as_deref()).await;
        let capture = capture_result
            .map_err(|error| if last_checkpoint.is_some() { with_checkpoint_advice(error) } else { error })?;
        let progress_reset = claim.update(|record| {
            for (_, disk) in
                record.progress.disks.iter_mut().filter(|(disk_id, _)| !capture.incremental_disks.contains(disk_id))
            {
                (disk.copied_bytes, disk.is_compared) = (0, false);
            }
            // Nothing depends on the old checkpoint then, and an interrupted first copy can continue from the new one.
            if capture.incremental_disks.is_empty() {
                record.progress.checkpoint.clone_from(&capture.checkpoint);
            }
        });
        progress_reset.await?;
        let mut bytes = 0;
        for disk in disks {
            bytes += self.copy_disk(claim, disk, Some(&capture), throttle, verify_all).await?;
        }
        claim.update(|record| record.progress.checkpoint.clone_from(&capture.checkpoint)).await?;
        self.end_capture(claim).await.map(|()| bytes)
    }

    /// Without a capture, the source must be down, and the disk is copied in full.
    pub(crate) async fn copy_disk(
        &self,
        claim: &Claim<'_>,
        disk: &SourceDisk,
        capture: Option<&Capture>,
        throttle: &Throttle,
        verify_all: bool,
    ) -> Result<u64> {
        // Another VM may have written a shared disk.
        let reset_progress = DiskProgress { is_written: true, ..Default::default() };
        let progress = claim.record().progress.disks.get(&disk.id).copied().filter(|_| capture.is_some());
        let copy = DiskCopy {
            target: self.target,
            reporter: self.reporter,
            throttle,
            name: &claim.name,
            disk: disk.id,
            disk_name: &disk.name,
            progress: progress.unwrap_or(reset_progress),
            verify_all,
        };
        let save = async |progress: DiskProgress| {
            let progress = if capture.is_some() { progress } else { reset_progress };
            claim.update(|record| record.progress.disks.extend([(disk.id, progress)])).await
        };
        self.reporter.report_activity(&claim.name, &format!("opening disk {} on the source", disk.name), 0, 0);
        let open_result = self.source.open_disk(disk.id, capture).await;
        let is_incremental = capture.is_some_and(|it| it.incremental_disks.contains(&disk.id));
        let reader = open_result.map_err(|error| if is_incremental { with_checkpoint_advice(error) } else { error })?;
        let handle = reader.handle();
        claim.update(|record| record.progress.reader_handle = Some(handle.clone())).await?;
        copy.run(reader, save).await
    }
}
