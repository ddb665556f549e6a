//! What the product predicts for each VM if a host fails, from the functions behind `quorate simulate host-failure` and
//! `quorate vm show`.

use std::collections::BTreeMap;

use statemachine::fencing::protection::{HaProtection, ProtectionGap, keeps_quorum};
use statemachine::simulation::{PlacementSimulation, PredictedOutcome};
use statemachine::state::ReleaseClass;
use statemachine::{Fold, HostId, VmId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailoverOutcome {
    /// On a surviving host.
    KeepsRunning,
    /// On a surviving host, because the single voter is lost.
    Pauses,
    Restarts,
    /// The VM is protected, but the simulated host loss did not place it.
    NoCapacity,
    NotHighlyAvailable,
    StorageClass,
    NoQuorum,
    Disarmed,
    NoFencing,
}

impl FailoverOutcome {
    pub(crate) const ALL: [FailoverOutcome; 9] = [
        FailoverOutcome::KeepsRunning,
        FailoverOutcome::Pauses,
        FailoverOutcome::Restarts,
        FailoverOutcome::NoCapacity,
        FailoverOutcome::NotHighlyAvailable,
        FailoverOutcome::StorageClass,
        FailoverOutcome::NoQuorum,
        FailoverOutcome::Disarmed,
        FailoverOutcome::NoFencing,
    ];
}

pub(crate) struct Prediction {
    pub vm: VmId,
    pub name: String,
    /// Where the VM runs before the failure.
    pub host: HostId,
    pub outcome: FailoverOutcome,
}

/// One prediction for each running VM. Fails if the two commands contradict each other.
pub(crate) fn predict(fold: &Fold, voters: &[HostId], victim: HostId) -> Result<Vec<Prediction>, String> {
    let protection = HaProtection::new(&fold.state, voters);
    let simulated_outcomes = simulate_host_loss(fold, voters, victim);
    let loses_single_voter = protection.single_voter().is_some() && voters.contains(&victim);
    let mut predictions = Vec::new();
    for (id, vm) in fold.state.vms.iter() {
        let Some(permit) = vm.permit else { continue };
        let outcome = if permit.host == victim {
            classify(protection.gaps(vm).first(), simulated_outcomes.get(id))
                .map_err(|why| format!("vm {}: {why}", vm.name))?
        } else if loses_single_voter && permit.release == ReleaseClass::Lease {
            FailoverOutcome::Pauses
        } else {
            FailoverOutcome::KeepsRunning
        };
        predictions.push(Prediction { vm: *id, name: vm.name.clone(), host: permit.host, outcome });
    }
    Ok(predictions)
}

/// As `hostd_service::operations::simulation`, except that no simulated host objects to a placement.
fn simulate_host_loss(fold: &Fold, voters: &[HostId], victim: HostId) -> BTreeMap<VmId, PredictedOutcome> {
    let simulation = PlacementSimulation::host_loss(fold, fold.stamp.wall_ms, &[victim]);
    let Some(mut simulation) = simulation.filter(|_| keeps_quorum(&fold.state, voters, &[victim])) else {
        return BTreeMap::new();
    };
    while let Some(command) = simulation.next_command() {
        simulation.execute(command);
    }
    simulation.outcomes()
}

fn classify(gap: Option<&ProtectionGap>, simulated: Option<&PredictedOutcome>) -> Result<FailoverOutcome, String> {
    match (gap, simulated) {
        (None, Some(PredictedOutcome::Starts(_))) => Ok(FailoverOutcome::Restarts),
        (None, Some(PredictedOutcome::Waits(_))) => Ok(FailoverOutcome::NoCapacity),
        (None, _) | (_, Some(PredictedOutcome::Starts(_) | PredictedOutcome::Migrates(_))) => {
            Err(format!("`vm show` reports the gap {gap:?}, but `simulate` reports {simulated:?}"))
        }
        (Some(ProtectionGap::NotHighlyAvailable), _) => Ok(FailoverOutcome::NotHighlyAvailable),
        (Some(ProtectionGap::StorageClass), _) => Ok(FailoverOutcome::StorageClass),
        (Some(ProtectionGap::NoQuorum { .. }), _) => Ok(FailoverOutcome::NoQuorum),
        (Some(ProtectionGap::Disarmed), _) => Ok(FailoverOutcome::Disarmed),
        (Some(ProtectionGap::NoFencing { .. }), _) => Ok(FailoverOutcome::NoFencing),
        (Some(gap), _) => Err(format!("`vm show` reports a gap that no scenario contains: {gap}")),
    }
}
