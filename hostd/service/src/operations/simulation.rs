//! Simulates a host failure, maintenance or VM start on a copy of the state. Hosts run their preflight checks, as for a
//! real placement.

use std::collections::BTreeMap;
use std::time::Duration;

use hostd_api::problem::Code;
use hostd_api::simulation::{PredictedOutcomeKind as FateName, PredictedOutcomeView, RehearsalView, Scenario};
use hostd_api::{Problem, find};
use statemachine::command::{Actor, Command, Request};
use statemachine::fencing::protection;
use statemachine::fold::{Decision, Fold};
use statemachine::simulation::{PlacementSimulation, PredictedOutcome};
use statemachine::{Event, HostId, VmId};

use super::Reader;
use crate::member::Member;
use crate::preflight::{self, UnresponsiveHosts};
use crate::work_limit::WorkLimit;

/// Each simulation has its own copy of the state, and its preflight checks share the connections that carry heartbeats.
pub(super) static SIMULATIONS: WorkLimit = WorkLimit::new("simulations", 8, Duration::from_secs(20));

/// [`simulate_scenario`] for an authorized caller.
pub async fn simulate(reader: &Reader, scenario: Scenario) -> Result<RehearsalView, Problem> {
    let _slot = SIMULATIONS.acquire().await?;
    simulate_scenario(&reader.host.member, scenario).await
}

pub async fn simulate_scenario(member: &Member, scenario: Scenario) -> Result<RehearsalView, Problem> {
    let fold = member.current_fold();
    let problem = |rejection| Problem::from(&rejection);
    let host = |name: &String| find::host(&fold.state, name).map_err(problem);
    let mut remarks = Vec::new();
    let simulation = match scenario {
        Scenario::HostLoss(names) => {
            let lost_hosts = names.iter().map(host).collect::<Result<Vec<HostId>, Problem>>()?;
            let voters = member.raft_view().voters;
            let absent =
                [lost_hosts.clone(), hostd_node::address_report::disconnected_voters(member, &fold.state)].concat();
            if !protection::keeps_quorum(&fold.state, &voters, &absent) {
                let remaining_voters = protection::remaining_voters(&fold.state, &voters, &absent);
                let message = format!(
                    "{remaining_voters} of {} voters would be left, which is not a majority: no VM can start until quorum is \
                     restored",
                    voters.len()
                );
                remarks.push(message);
                return Ok(RehearsalView { applied_seq: fold.head.seq, remarks, vms: Vec::new() });
            }
            let no_host_error = || Problem::new(Code::BadRequest, "no host would be left");
            PlacementSimulation::host_loss(&fold, member.now_ms(), &lost_hosts).ok_or_else(no_host_error)?
        }
        Scenario::Maintenance(name) => {
            PlacementSimulation::maintenance(&fold, member.now_ms(), host(&name)?).map_err(problem)?
        }
        Scenario::Start(name) => {
            return simulate_start(member, &fold, find::vm(&fold.state, &name).map_err(problem)?).await;
        }
    };
    let outcomes = run_simulation(member, simulation).await;
    let vms = outcomes.into_iter().map(|(vm, outcome)| outcome_view(&fold, vm, outcome)).collect();
    Ok(RehearsalView { applied_seq: fold.head.seq, remarks, vms })
}

async fn run_simulation(member: &Member, mut simulation: PlacementSimulation) -> BTreeMap<VmId, PredictedOutcome> {
    let mut unresponsive_hosts = UnresponsiveHosts::new();
    while let Some(command) = simulation.next_command() {
        let command =
            preflight::preflight_on_fold(member.node(), simulation.fold(), command, &mut unresponsive_hosts).await;
        simulation.execute(command);
    }
    simulation.outcomes()
}

async fn simulate_start(member: &Member, fold: &Fold, id: VmId) -> Result<RehearsalView, Problem> {
    // The importer checks this before it shuts the VM down on the source.
    let after_cutover = fold.state.is_locked_by_import(id).then(|| without_import_holds(fold));
    let remarks = after_cutover.iter().map(|_| "this assumes that all imported VMs have been cut over".to_owned());
    let (remarks, fold) = (remarks.collect(), after_cutover.as_ref().unwrap_or(fold));
    let vm = fold.state.vms.get(&id).ok_or_else(|| Problem::new(Code::NotFound, "the VM no longer exists"))?;
    // Decide the real command, because the scheduler alone knows nothing of disks in use or suspended guests.
    let command = Command::VmStart { vm: id, host: None };
    let command = preflight::preflight_on_fold(member.node(), fold, command, &mut UnresponsiveHosts::new()).await;
    let request = Request {
        actor: Actor::Root(member.local_host_id()),
        origin: member.local_host_id(),
        idempotency: None,
        command,
    };
    let granted = |event: &Event| match event {
        Event::VmPermitGranted(granted) => Some(PredictedOutcome::Starts(granted.host)),
        _ => None,
    };
    let waits_for_job =
        || PredictedOutcome::Waits("it waits for a storage job, and starts when the job ends".to_owned());
    let outcome = match fold.decide(&request, member.now_ms()) {
        Decision::Rejected(rejection) => PredictedOutcome::Waits(format!("the start would be rejected: {rejection}")),
        _ if vm.permit.is_some() => PredictedOutcome::Waits("it is already running".to_owned()),
        Decision::Batch { batch, .. } => batch.events.iter().find_map(granted).unwrap_or_else(waits_for_job),
        Decision::NoChange(_) => waits_for_job(),
    };
    Ok(RehearsalView { applied_seq: fold.head.seq, remarks, vms: vec![outcome_view(fold, id, outcome)] })
}

fn without_import_holds(fold: &Fold) -> Fold {
    let mut fold = fold.clone();
    fold.state.vm_imports.retain(|_, _| false);
    fold
}

fn outcome_view(fold: &Fold, vm: VmId, fate: PredictedOutcome) -> PredictedOutcomeView {
    let vm_record = fold.state.vms.get(&vm);
    let host = |id: HostId| fold.state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone());
    let (name, from) =
        vm_record.map_or((String::new(), None), |vm| (vm.name.clone(), vm.permit.map(|it| host(it.host))));
    let (fate, to, why) = match fate {
        PredictedOutcome::Starts(to) => (FateName::Starts, Some(host(to)), None),
        PredictedOutcome::Migrates(to) => (FateName::Moves, Some(host(to)), None),
        PredictedOutcome::Waits(why) => (FateName::Waits, None, Some(why)),
    };
    PredictedOutcomeView { vm, name, from, fate, to, why }
}
