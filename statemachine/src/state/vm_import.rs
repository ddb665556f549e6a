//! The record of a VM that is imported from another product's running site (ADR 81).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::State;
use crate::ids::VmId;
use crate::reasons;

/// The phase of a VM's import. In every phase but `moved` the VM is held: it may run on the source, so it cannot start
/// here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VmImportPhase {
    Creating,
    Copying,
    CuttingOver,
    Moved,
    RollingBack,
}

impl VmImportPhase {
    pub const ALL: [VmImportPhase; 5] =
        [Self::Creating, Self::Copying, Self::CuttingOver, Self::Moved, Self::RollingBack];

    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Copying => "copying",
            Self::CuttingOver => "cutting_over",
            Self::Moved => "moved",
            Self::RollingBack => "rolling_back",
        }
    }

    pub fn locks_vm(self) -> bool {
        self != Self::Moved
    }

    pub(crate) fn can_change_to(self, next: Self) -> bool {
        use VmImportPhase::{Copying, Creating, CuttingOver, Moved, RollingBack};
        self == next
            || matches!(
                (self, next),
                (Creating | RollingBack, Copying)
                    | (Copying, Creating | CuttingOver)
                    | (CuttingOver, Moved)
                    | (CuttingOver | Moved, RollingBack)
            )
    }
}

/// The import record of a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmImportRecord {
    /// The name while the VM does not exist.
    pub name: String,
    /// The URL of the source.
    pub source: String,
    pub phase: VmImportPhase,
    /// 1 for a new record. Each change adds 1.
    pub revision: u64,
    /// The importer's own data. Events and `/v1/state` omit it.
    pub progress: String,
    pub summary: String,
    pub changed_ms: u64,
}

impl VmImportRecord {
    pub const PROGRESS_MAX_BYTES: usize = 32 << 10;
    pub const SOURCE_MAX_BYTES: usize = 512;
    pub const SUMMARY_MAX_BYTES: usize = 1024;
    /// A site restore puts this before the `progress` of a held VM, which may have moved after the last site backup.
    pub const RESTORED_PREFIX: &str = "restored:";
}

impl State {
    pub fn is_locked_by_import(&self, vm: VmId) -> bool {
        self.vm_imports.get(&vm).is_some_and(|record| record.phase.locks_vm())
    }

    /// Why the import of a VM keeps it from starting.
    pub fn import_lock_reason(&self, vm: VmId) -> Option<String> {
        let record = self.vm_imports.get(&vm)?;
        let (source, name) = (&record.source, self.import_name(vm, record));
        match record.phase {
            VmImportPhase::Moved => None,
            VmImportPhase::RollingBack => Some(reasons::vm_import_rolling_back(source, &name)),
            _ => Some(reasons::vm_held_by_import(source, &name)),
        }
    }

    pub fn import_name<'a>(&'a self, vm: VmId, record: &'a VmImportRecord) -> &'a str {
        self.vms.get(&vm).map_or(&record.name, |stored_vm| &stored_vm.name)
    }
}
