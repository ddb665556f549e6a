//! Tracks when each VM entered its status. The state has only the seq of the batch. Its time is recorded as batches are
//! applied, or else looked up in the log.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use statemachine::state::{MigrationPhase, Vm};
use statemachine::view::{VmStatus, vm_status};
use statemachine::{Fold, Seq, State, VmId};

use super::changes::vms_changed_by_log;

/// For each VM, a batch and its time in ms. The time is valid only for that batch.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct StatusChangeTimes {
    by_vm: OrdMap<VmId, (Seq, u64)>,
}

impl StatusChangeTimes {
    pub(super) fn changed_at_ms(&self, id: VmId, since: Seq) -> Option<u64> {
        self.by_vm.get(&id).filter(|(seq, _)| *seq == since).map(|(_, at_ms)| *at_ms)
    }

    /// The VMs whose entries differ.
    pub(super) fn changed<'a>(&'a self, later: &'a StatusChangeTimes) -> impl Iterator<Item = VmId> + 'a {
        self.by_vm.diff(&later.by_vm).map(|difference| match difference {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => *id,
        })
    }

    /// Records the status changes between two folds, with the time of the later fold.
    pub fn advance(&mut self, before: &Fold, after: &Fold) {
        for id in vms_changed_by_log(&before.state, &after.state) {
            match after
                .state
                .vms
                .get(&id)
                .map(|vm| status_change_seq(&after.state, id, vm, vm_status(&after.state, id, vm)))
            {
                Some(seq) if seq > before.head.seq => {
                    self.by_vm.insert(id, (seq, after.stamp.at_ms));
                }
                Some(_) => {}
                None => {
                    self.by_vm.remove(&id);
                }
            }
        }
    }

    /// Batches whose time is missing.
    pub fn seqs_without_time(&self, state: &State) -> BTreeSet<Seq> {
        self.vms_without_time(state).map(|(_, seq)| seq).collect()
    }

    pub fn fill_missing(&mut self, state: &State, times_by_seq: &BTreeMap<Seq, u64>) {
        let resolved_times: Vec<_> =
            self.vms_without_time(state).filter_map(|(id, seq)| Some((id, (seq, *times_by_seq.get(&seq)?)))).collect();
        self.by_vm.extend(resolved_times);
    }

    fn vms_without_time<'a>(&'a self, state: &'a State) -> impl Iterator<Item = (VmId, Seq)> + 'a {
        let change_seqs =
            state.vms.iter().map(move |(id, vm)| (*id, status_change_seq(state, *id, vm, vm_status(state, *id, vm))));
        change_seqs.filter(move |(id, seq)| self.changed_at_ms(*id, *seq).is_none())
    }
}

/// The batch that brought a VM to its status.
pub(super) fn status_change_seq(state: &State, id: VmId, vm: &Vm, status: VmStatus) -> Seq {
    let observed_seq = vm.observed.map(|observed_seq| observed_seq.at);
    let granted_seq = vm.permit.map(|permit| Seq::from(permit.epoch));
    let exit_seq = vm.last_exit.as_ref().map(|exit| exit.at);
    let migration = state.migrations.get(&id);
    let since = match status {
        VmStatus::Up | VmStatus::PoweringUp | VmStatus::Paused => observed_seq,
        VmStatus::PoweringDown => observed_seq.max(Some(vm.desired_at)),
        VmStatus::WaitForLaunch => granted_seq.or(exit_seq.max(Some(vm.desired_at))),
        VmStatus::Down => exit_seq,
        VmStatus::Unknown => vm.permit.and_then(|permit| state.lost_hosts.get(&permit.host)).map(|loss| loss.at),
        VmStatus::MigratingFrom => migration.map(|migration| migration.id.into()),
        VmStatus::MigratingTo => migration.and_then(|migration| match migration.phase {
            MigrationPhase::Committed { epoch } => Some(epoch.into()),
            MigrationPhase::Moving => None,
        }),
        VmStatus::SavingState | VmStatus::Suspended => state.suspensions.get(&id).map(|it| it.id.into()),
        VmStatus::RestoringState => granted_seq,
    };
    since.unwrap_or(vm.desired_at)
}
