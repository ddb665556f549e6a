//! The import record of a VM. The site does not start a VM whose record is in another phase than `Moved`.

use std::collections::BTreeMap;

use hostd_api::routes;
use hostd_api::site_import::{VmImportChange, VmImportPhase, VmImportView};
use serde::{Deserialize, Serialize};
use statemachine::state::VmImportRecord;
use uuid::Uuid;

use crate::error::if_found;
use crate::source::Connections;
use crate::{Error, Result, Source, Target};

#[derive(Debug, Clone)]
pub(crate) struct ImportRecord {
    pub(crate) vm: Uuid,
    pub(crate) name: String,
    pub(crate) source: String,
    pub(crate) phase: VmImportPhase,
    pub(crate) summary: String,
    pub(crate) progress: Progress,
    pub(crate) revision: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// The importer that is working on the VM.
    pub(crate) holder: Option<String>,
    /// The source's definition when `apply` last copied it.
    #[serde(rename = "definition")]
    pub(crate) definition_digest: String,
    /// Whether the plan lists turning on change tracking.
    pub(crate) may_enable_tracking: bool,
    /// The capture that may be open on the source.
    pub(crate) capture: Option<Uuid>,
    /// The reader that may be open there.
    #[serde(rename = "reader")]
    pub(crate) reader_handle: Option<String>,
    pub(crate) checkpoint: Option<String>,
    pub(crate) disks: BTreeMap<Uuid, DiskProgress>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) luns: Vec<ImportedLun>,
    pub(crate) cutover: Option<Cutover>,
    /// The guest may have run on this site, so its disks here may have data that the source lacks.
    pub(crate) has_diverged: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskProgress {
    /// Below this offset, the copy differs from the source only where that has changed since the checkpoint.
    pub(crate) copied_bytes: u64,
    /// Otherwise the copy is known to hold only zeros.
    pub(crate) is_written: bool,
    /// The whole copy has been compared with the source once.
    pub(crate) is_compared: bool,
}

/// A direct LUN of the VM on the source. Both sites reach its data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImportedLun {
    /// In lowercase. Unlike an id, it still identifies a LUN that was registered again.
    pub(crate) wwid: String,
    pub(crate) is_shareable: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cutover {
    /// What a rollback restores.
    pub(crate) connections: Connections,
    pub(crate) was_running: bool,
    /// When the importer first saw the source down.
    pub(crate) down_since: Option<jiff::Timestamp>,
    /// The disks here are complete for this last run of the source.
    #[serde(rename = "copied_run")]
    pub(crate) copied_run_marker: Option<String>,
    /// The cutover has ended, so a repeated one must not start a VM that was stopped since.
    pub(crate) is_complete: bool,
}

impl Progress {
    fn parse(text: &str) -> serde_json::Result<Progress> {
        let Some(json) = text.strip_prefix(VmImportRecord::RESTORED_PREFIX) else { return serde_json::from_str(text) };
        // The VM may have moved, and run here, after the site backup that had this record.
        let mut progress = Progress { has_diverged: true, ..serde_json::from_str::<Progress>(json)? };
        progress.reset_copy_progress();
        Ok(progress)
    }

    /// Makes the next pass copy everything.
    pub(crate) fn reset_copy_progress(&mut self) {
        self.checkpoint = None;
        self.disks.values_mut().for_each(|disk| *disk = DiskProgress { is_written: true, ..Default::default() });
    }
}

impl ImportRecord {
    fn from_view(view: VmImportView) -> Result<ImportRecord> {
        let VmImportView { vm, name, source, phase, revision, progress, summary, .. } = view;
        let progress = Progress::parse(&progress).map_err(|error| {
            Error::failed(format!("cannot read the import record of VM {name}: {error}; use a newer `quorate`"))
        })?;
        Ok(ImportRecord { vm, name, source, phase, summary, progress, revision })
    }

    pub(crate) async fn load(target: &Target, vm: Uuid) -> Result<Option<ImportRecord>> {
        let response = if_found(target.read(routes::vm_imports_show(&vm.to_string())).await)?;
        response.map(|it| ImportRecord::from_view(it.item)).transpose()
    }

    /// Of all sources.
    pub(crate) async fn load_all(target: &Target) -> Result<Vec<ImportRecord>> {
        target.read(routes::vm_imports_list()).await?.items.into_iter().map(ImportRecord::from_view).collect()
    }

    /// Fails with 409 if the record has changed since it was read.
    pub(crate) async fn save(&mut self, target: &Target) -> Result {
        let change = VmImportChange {
            name: self.name.clone(),
            source: self.source.clone(),
            phase: self.phase,
            progress: serde_json::json!(self.progress).to_string(),
            summary: self.summary.clone(),
            revision: self.revision,
        };
        target.client.call(routes::vm_imports_set(&self.vm.to_string(), &change)).await?;
        self.revision += 1;
        Ok(())
    }
}

/// Holds the VM before `apply` creates or changes it. Fails for a VM that another source or no import has created, that
/// is past its cutover, or that another importer is copying. `missing` are those of its `disks` that are to be created.
pub(crate) async fn begin_creation(
    source: &impl Source,
    target: &Target,
    vm: Uuid,
    name: &str,
    disks: &[Uuid],
    missing_disks: &[Uuid],
    luns: Vec<ImportedLun>,
) -> Result {
    let (name, source, phase) = (name.to_owned(), source.name().to_owned(), VmImportPhase::Creating);
    let summary = "being created; run `apply` again if that was interrupted".to_owned();
    let mut record = match ImportRecord::load(target, vm).await? {
        None => ImportRecord { vm, name, source, phase, summary, progress: Progress::default(), revision: 0 },
        Some(stored_record) if stored_record.source != source => {
            return Err(Error::failed(format!(
                "VM {name} is being imported from {}; use that URL",
                stored_record.source
            )));
        }
        Some(stored_record) => {
            ImportRecord { phase, summary, ..crate::claim::wait_until_free(target, stored_record).await? }
        }
    };
    (record.progress.holder, record.progress.luns) = (None, luns);
    for disk in disks {
        let progress = record.progress.disks.entry(*disk);
        let progress = progress.or_insert(DiskProgress { is_written: true, ..Default::default() });
        if missing_disks.contains(disk) {
            *progress = DiskProgress::default();
        }
    }
    record.save(target).await
}

/// Lets `sync` copy the VM, after `apply` has created all its devices. `definition` is the one that `apply` has read.
pub(crate) async fn complete_creation(
    target: &Target,
    vm: Uuid,
    definition_digest: &str,
    disks: &[Uuid],
    may_enable_tracking: bool,
) -> Result {
    let record = ImportRecord::load(target, vm).await?.filter(|it| it.phase == VmImportPhase::Creating);
    let mut record = record.ok_or(Error::Superseded)?;
    let progress = &mut record.progress;
    progress.disks.retain(|id, _| disks.contains(id));
    (progress.definition_digest, progress.may_enable_tracking) = (definition_digest.to_owned(), may_enable_tracking);
    (record.phase, record.summary) = (VmImportPhase::Copying, "created; `sync` copies its disks".to_owned());
    record.save(target).await
}

#[cfg(test)]
mod tests {
    use super::{Progress, VmImportRecord};

    #[test]
    fn progress_from_a_site_restore_has_diverged_and_has_no_checkpoint() {
        let json = r#"{"checkpoint": "first"}"#;
        let saved = Progress::parse(json).unwrap();
        assert_eq!((saved.has_diverged, saved.checkpoint.as_deref()), (false, Some("first")));
        let restored = Progress::parse(&format!("{}{json}", VmImportRecord::RESTORED_PREFIX)).unwrap();
        assert_eq!((restored.has_diverged, restored.checkpoint), (true, None));
    }
}
