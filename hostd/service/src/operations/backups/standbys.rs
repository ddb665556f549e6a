//! Standby VMs and their failover.

use std::collections::{BTreeMap, BTreeSet};

use backup_protocol::{Operation, Response};
use hostd_api::Problem;
use hostd_api::backup::{FailoverPrediction, StandbyAdd, StandbyFailover, StandbySelection, StandbyState, StandbyView};
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::backup::{ObservedClaims, StandbyChange};
use statemachine::command::{Actor, Command, Request, StandbyCommand};
use statemachine::fold::Decision;
use statemachine::{Fold, VmId, names};

use super::{find_repository, tasks, worker};
use crate::backup::{RepositoryClient, claims};
use crate::member::Member;
use crate::operations::simulation::SIMULATIONS;
use crate::operations::{Reader, Writer};
use crate::preflight::{self, UnresponsiveHosts};

const SELECTION_ERROR_BYTES_MAX: usize = 1024;

const MESSAGE_BYTES_MAX: usize = 2048;

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<StandbyView>, Problem> {
    reader.list(query, |state| StandbyView::all(state, reader.host.member.now_ms())).await
}

/// `known` has the VMs that may be named, and whether `all` includes each. `missing` completes the error for any other.
fn select(
    selection: &StandbySelection,
    candidates: &[(VmId, String, bool)],
    not_found_suffix: &str,
) -> Result<BTreeSet<VmId>, Problem> {
    let problem = |code, cause: String| Problem::new(code, crate::text::one_line(&cause, SELECTION_ERROR_BYTES_MAX));
    let find = |text: &String| {
        let (name, id) = (names::to_nfc(text), text.parse().ok().map(VmId));
        match candidates.iter().filter(|(vm, vm_name, _)| *vm_name == name || Some(*vm) == id).collect::<Vec<_>>()[..] {
            [only_match] => Ok(only_match.0),
            [] => Err(problem(Code::NotFound, format!("no VM named {text} {not_found_suffix}"))),
            _ => Err(problem(Code::BadRequest, format!("several VMs have the name {text}; give the ID of one"))),
        }
    };
    match (selection.all, selection.vms.is_empty()) {
        (true, true) if candidates.is_empty() => Err(problem(Code::NotFound, format!("no VM {not_found_suffix}"))),
        (true, true) => {
            Ok(candidates.iter().filter(|(.., is_selected_by_all)| *is_selected_by_all).map(|(vm, ..)| *vm).collect())
        }
        (false, false) => selection.vms.iter().map(find).collect(),
        _ => Err(Problem::new(Code::BadRequest, "select either all VMs, or VMs by name")),
    }
}

async fn select_replicated(
    writer: &Writer,
    selection: &StandbySelection,
    is_selected_by_all: impl Fn(&StandbyView) -> bool,
) -> Result<BTreeSet<VmId>, Problem> {
    writer.require_site_admin()?;
    let views = StandbyView::all(&writer.current_fold().await?.state, writer.host.member.now_ms());
    let candidates: Vec<_> = views.iter().map(|it| (it.id, it.name.clone(), is_selected_by_all(it))).collect();
    select(selection, &candidates, "is replicated; see `quorate standby list`")
}

/// The settings of a request, and the claims in its repository.
async fn resolve_change_and_claims(
    writer: &Writer,
    body: &StandbyAdd,
) -> Result<(StandbyChange, BTreeMap<VmId, ObservedClaims>), Problem> {
    writer.require_site_admin()?;
    let repository = match &body.repository {
        Some(name) => writer.resolve(|state| find_repository(state, name)).await?,
        None => tasks::sole_repository(writer).await?,
    };
    let cluster = match &body.cluster {
        Some(name) => Some(writer.resolve_cluster(name).await?),
        None => None,
    };
    let domain = writer.resolve_optional_domain(body.storage.as_deref()).await?;
    let (member, storage) = (writer.host.member.clone(), writer.host.storage.clone());
    let files = claims::read(&RepositoryClient { member, storage, name: repository.clone() }).await;
    let files =
        files.map_err(|cause| Problem::new(Code::StorageFailed, crate::text::one_line(&cause, MESSAGE_BYTES_MAX)))?;
    let (networks, rpo_minutes) = (body.networks.clone(), body.rpo_minutes);
    Ok((StandbyChange { repository, cluster, domain, networks, rpo_minutes }, ObservedClaims::from_files(&files)))
}

pub async fn enable(writer: &Writer, body: StandbyAdd) -> Result<WriteResponse, Problem> {
    let (change, mut claims) = resolve_change_and_claims(writer, &body).await?;
    let fold = writer.current_fold().await?;
    let state = &fold.state;
    let is_selected_by_all = |id: &VmId| state.needs_backups(*id) && !state.pool_members.contains(id);
    let candidates: Vec<_> = state.vms.iter().map(|(id, vm)| (*id, vm.name.clone(), is_selected_by_all(id))).collect();
    let vms = select(&body.selection, &candidates, "is in this site; see `quorate vm list`")?;
    let vms = vms.into_iter().map(|vm| (vm, claims.remove(&vm).unwrap_or_default())).collect();
    writer.write(StandbyCommand::Enable { vms, change }.into()).await
}

pub async fn add(writer: &Writer, body: StandbyAdd) -> Result<WriteResponse, Problem> {
    let (change, claims) = resolve_change_and_claims(writer, &body).await?;
    let (repository, access) = worker::open(&writer.host, &change.repository).await?;
    let Response::Backups(backups) = worker::call(&access, Operation::List).await? else {
        return Err(worker::unexpected_response());
    };
    // The newest backup comes last, and gives the name.
    let names: BTreeMap<_, _> = backups.into_iter().map(|it| (it.label.vm_id, it.label.vm_name)).collect();
    let offered = claims.into_iter().filter(|(_, it)| !it.has_ended);
    let named_claims = offered.filter_map(|(vm, it)| Some((vm, (names.get(&vm.to_string())?.clone(), it.highest?))));
    let (mut vms, local_site) = (named_claims.collect::<BTreeMap<_, _>>(), writer.host.member.site());
    let candidates: Vec<_> =
        vms.iter().map(|(vm, (name, claim))| (*vm, name.clone(), claim.site != local_site)).collect();
    let not_found_suffix = format!(
        "is offered in repository {repository}; on its site, run `quorate standby enable`, and wait for its first backup"
    );
    let selected = select(&body.selection, &candidates, &not_found_suffix)?;
    vms.retain(|vm, _| selected.contains(vm));
    // A site without any domain gets its built-in one.
    let command_for_domain = |domain| StandbyCommand::Add { vms, change: StandbyChange { domain, ..change } };
    writer.write_on_domain(body.storage.as_deref(), command_for_domain).await
}

pub async fn disable(writer: &Writer, selection: StandbySelection) -> Result<WriteResponse, Problem> {
    let vms = select_replicated(writer, &selection, |it| it.state == StandbyState::Primary).await?;
    writer.write(StandbyCommand::Disable { vms }.into()).await
}

pub async fn failover(writer: &Writer, body: StandbyFailover) -> Result<WriteResponse, Problem> {
    // One incomplete copy must not keep the others from failing over in a disaster.
    let is_selected_by_all = |it: &StandbyView| it.is_following() && it.has_copy && !it.has_ended;
    let vms = select_replicated(writer, &body.selection, is_selected_by_all).await?;
    if !body.source_is_off {
        check_guests_can_start(&writer.host.member, &vms).await?;
    }
    writer.write(StandbyCommand::Failover { vms, source_is_off: body.source_is_off }.into()).await
}

/// A planned failover stops the guests on the other site, so it must not begin if they cannot start here.
async fn check_guests_can_start(member: &Member, vms: &BTreeSet<VmId>) -> Result<(), Problem> {
    let would_stop = |it: &StandbyView| {
        vms.contains(&it.id) && it.was_running && it.state != StandbyState::TakingOver && it.holder != member.site()
    };
    let mut predictions = predict_failovers(member, would_stop).await?.items.into_iter();
    predictions.find_map(|it| Some((it.standby.name, it.error?))).map_or(Ok(()), |(name, cause)| {
        let cause = format!("cannot fail VM {name} over, because it would not start on this site: {cause}");
        let action = "fix that, or stop the VM on the other site and back it up first";
        Err(Problem::new(Code::BadRequest, crate::text::one_line(&cause, MESSAGE_BYTES_MAX)).action(action))
    })
}

pub async fn cancel(writer: &Writer, selection: StandbySelection) -> Result<WriteResponse, Problem> {
    writer.write(StandbyCommand::Cancel { vms: select_replicated(writer, &selection, |_| true).await? }.into()).await
}

pub async fn unblock(writer: &Writer) -> Result<WriteResponse, Problem> {
    writer.write(StandbyCommand::Unblock.into()).await
}

pub async fn simulate_failover(reader: &Reader) -> Result<List<FailoverPrediction>, Problem> {
    predict_failovers(&reader.host.member, |_| true).await
}

/// Fails standby VMs over in a copy of the state, with the real rules and the preflight checks of the hosts.
async fn predict_failovers(
    member: &Member,
    is_selected: impl Fn(&StandbyView) -> bool,
) -> Result<List<FailoverPrediction>, Problem> {
    let _slot = SIMULATIONS.acquire().await?;
    let (mut fold, origin) = (Fold::clone(&*member.read_linearizable().await?), member.local_host_id());
    let apply = |fold: &mut Fold, actor, command| {
        match fold.decide(&Request { actor, origin, idempotency: None, command }, member.now_ms()) {
            Decision::Batch { batch, encoded, .. } => fold.append(&batch, &encoded),
            Decision::NoChange(_) => {}
            Decision::Rejected(cause) => return Some(Problem::from(&cause).detail_with_action()),
        }
        None
    };
    let mut standbys = StandbyView::all(&fold.state, member.now_ms());
    standbys.retain(|it| it.is_following() && !it.has_ended && is_selected(it));
    standbys.sort_by_key(|it| std::cmp::Reverse(fold.state.priority(it.id)));
    let (mut list, mut unresponsive_hosts) =
        (List { applied_seq: fold.head.seq, items: Vec::new() }, UnresponsiveHosts::new());
    for standby in standbys {
        let vm = standby.id;
        let failover = StandbyCommand::Failover { vms: [vm].into(), source_is_off: true };
        let mut error = apply(&mut fold, Actor::Root(origin), failover.into());
        if error.is_none() {
            // A merge only delays the start.
            fold.state.jobs.retain(|_, job| job.vm != Some(vm));
            let place_command =
                preflight::preflight_on_fold(member.node(), &fold, Command::VmPlace { vm }, &mut unresponsive_hosts)
                    .await;
            error = apply(&mut fold, Actor::LeaderTask(origin), place_command);
        }
        let host = fold.state.vms.get(&vm).and_then(|it| fold.state.hosts.get(&it.permit?.host));
        list.items.push(FailoverPrediction { standby, host: host.map(|host| host.name.clone()), error });
    }
    Ok(list)
}
