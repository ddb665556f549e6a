//! `quorate standby ...`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use hostd_api::backup::{FailoverPrediction, StandbyAdd, StandbyFailover, StandbySelection, StandbyState, StandbyView};
use hostd_api::display::{format_local_time, printable};
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::write::WriteResponse;
use statemachine::{Seq, names};

use super::Context;
use crate::args::{parse_duration, parse_pair, unique_pairs};
use crate::commands::backup::args::InRepository;
use crate::commands::backup::ledger;
use crate::commands::job::print_success;
use crate::common::confirmation;
use crate::exit::Failure;
use crate::output::{self, Show, Table, format_interval, or_dash, serialized_name};

#[derive(Debug, Args)]
pub struct VmSelection {
    #[arg(required_unless_present = "all")]
    pub vms: Vec<String>,
    /// All VMs to which the command applies
    #[arg(long, conflicts_with = "vms")]
    pub all: bool,
}

impl From<VmSelection> for StandbySelection {
    fn from(VmSelection { vms, all }: VmSelection) -> StandbySelection {
        StandbySelection { vms, all }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum StandbyCommand {
    /// Show the replicated VMs, and how old the data of each standby is
    #[command(after_help = "Example:\n  quorate standby list")]
    List,
    /// Let other sites keep standby copies of VMs of this site, and take them over
    #[command(after_help = "Example:\n  quorate standby enable web1 db1")]
    Enable {
        #[command(flatten)]
        selection: VmSelection,
        #[command(flatten)]
        place: InRepository,
    },
    /// End the replication of VMs of this site
    #[command(after_help = "Example:\n  quorate standby disable web1")]
    Disable(VmSelection),
    /// Keep standby copies of VMs of another site, or change their settings
    #[command(after_help = "Example:\n  quorate standby create --all --storage data --network lan=dr-lan")]
    Create(StandbyAddArgs),
    /// Move VMs to this site; this also fails them back
    #[command(
        alias = "failback",
        after_help = "Examples:\n  \
        quorate standby failover web1                  # planned: stop it there, copy its last changes, start it here\n  \
        quorate standby failover --all --source-is-off # unplanned: start from the last update"
    )]
    Failover {
        #[command(flatten)]
        selection: VmSelection,
        /// Confirm that the VMs do not run on the other site, and accept the loss of their last changes
        #[arg(long)]
        source_is_off: bool,
    },
    /// Cancel planned failovers, on either site
    #[command(after_help = "Example:\n  quorate standby cancel web1")]
    Cancel(VmSelection),
    /// Let replicated VMs start although the repository's failover claims cannot be read
    #[command(after_help = "Example:\n  quorate standby unblock --no-failover-happened")]
    Unblock {
        /// Confirm that no other site has taken over any VM of this one
        #[arg(long, required = true)]
        no_failover_happened: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct StandbyAddArgs {
    #[command(flatten)]
    pub selection: VmSelection,
    #[command(flatten)]
    pub place: InRepository,
    /// Storage domain for new disks [default: the one with the most free space]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Cluster of new VMs [default: the one in the backup]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Connect the NICs on the other site's network or bridge OLD to the network NEW; repeatable
    ///
    /// OLD=OLD removes a mapping.
    #[arg(long, value_name = "OLD=NEW", value_parser = parse_pair)]
    pub network: Vec<(String, String)>,
    /// Age of a standby's data that raises an alarm [default: 30m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub rpo: Option<Duration>,
}

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run(context: &Context, command: StandbyCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        StandbyCommand::List => output::show(context.format, &list(context, None).await?),
        StandbyCommand::Create(args) => add(context, args).await,
        StandbyCommand::Failover { selection, source_is_off } => {
            failover(context, StandbyFailover { selection: selection.into(), source_is_off }).await
        }
        StandbyCommand::Unblock { .. } => {
            let response = client.call(routes::standbys_unblock_unblock_standbys()).await?;
            print_success(context, &response, "the replicated VMs of this site may start")
        }
        StandbyCommand::Disable(selection) => {
            let response =
                client.call(routes::standbys_disable_disable_standbys(&StandbySelection::from(selection))).await?;
            print_success(context, &response, "replication disabled; delete the standby VMs on the other site")
        }
        StandbyCommand::Enable { selection, place: repository_option } => {
            let body = StandbyAdd {
                selection: selection.into(),
                repository: repository_option.repository,
                ..Default::default()
            };
            let response = client.call(routes::standbys_enable_enable_standbys(&body)).await?;
            wait_for_standbys(context, &response, &body.selection, |it| {
                StandbyProgress::from_view(it, it.is_published || it.is_following())
            })
            .await
        }
        StandbyCommand::Cancel(selection) => {
            let selection = StandbySelection::from(selection);
            let response = client.call(routes::standbys_cancel_cancel_failover(&selection)).await?;
            wait_for_standbys(context, &response, &selection, |_| StandbyProgress::Done).await
        }
    }
}

async fn list(context: &Context, min_seq: Option<Seq>) -> Result<List<StandbyView>, Failure> {
    Ok(context.client.call(routes::standbys_list_standbys().min_seq(min_seq)).await?)
}

fn is_selected(selection: &StandbySelection, vm: &StandbyView) -> bool {
    selection.all || selection.vms.iter().any(|text| names::to_nfc(text) == vm.name || text.parse() == Ok(vm.id.0))
}

async fn add(context: &Context, args: StandbyAddArgs) -> Result<(), Failure> {
    let StandbyAddArgs { selection, place: repository_option, storage, cluster, network, rpo } = args;
    let body = StandbyAdd {
        selection: selection.into(),
        repository: repository_option.repository,
        cluster,
        storage,
        networks: unique_pairs("--network", network).map_err(Failure::Usage)?,
        rpo_minutes: rpo.map(|rpo| u32::try_from(rpo.as_secs() / 60).unwrap_or(u32::MAX)),
    };
    let response = context.client.call(routes::standbys_add_standbys(&body)).await?;
    let progress_of = |it: &StandbyView| {
        StandbyProgress::from_view(
            it,
            context.wait_options.no_wait
                || !it.is_following()
                || it.state != StandbyState::Copying && it.error.is_none(),
        )
    };
    wait_for_standbys(context, &response, &body.selection, progress_of).await?;
    warn_if_all_are_primary(context, &body.selection).await.map(drop)
}

/// Returns whether they are. That is no error, because a script may repeat a failover that has succeeded.
async fn warn_if_all_are_primary(context: &Context, selection: &StandbySelection) -> Result<bool, Failure> {
    let mut vms = list(context, None).await?.items;
    vms.retain(|vm| is_selected(selection, vm));
    let are_primary = !vms.is_empty() && vms.iter().all(|vm| vm.state == StandbyState::Primary);
    if are_primary {
        output::warn("warning: this site is already the primary of these VMs; the command is for the other site");
    }
    Ok(are_primary)
}

async fn failover(context: &Context, body: StandbyFailover) -> Result<(), Failure> {
    let no_wait = context.wait_options.no_wait;
    let are_primary = warn_if_all_are_primary(context, &body.selection).await?;
    if body.source_is_off {
        let mut predictions = fetch_predictions(context).await?;
        predictions.items.retain(|it| is_selected(&body.selection, &it.standby));
        if !predictions.items.is_empty() {
            output::advise(context.format, &predictions.table());
            // The repository may have been lost with the other site.
            let _ = tokio::time::timeout(LIST_TIMEOUT, warn_of_newer_backups(context, &predictions.items)).await;
            if context.should_prompt {
                confirmation::confirm("Take these VMs over without their last changes", None)?;
            }
        }
    }
    let response = context.client.call(routes::standbys_failover_fail_over(&body)).await?;
    if !are_primary && !body.source_is_off && !no_wait {
        output::advise(context.format, "the failover continues without this command; `quorate standby cancel` ends it");
    }
    let progress_of = |it: &StandbyView| match it.state {
        StandbyState::TakingOver => StandbyProgress::from_view(it, no_wait),
        _ if !it.is_following() || it.has_ended && body.selection.all => StandbyProgress::Done,
        _ => StandbyProgress::Failed,
    };
    wait_for_standbys(context, &response, &body.selection, progress_of).await
}

async fn warn_of_newer_backups(context: &Context, predictions: &[FailoverPrediction]) {
    let Ok(backups) = ledger::list_readable(context).await else { return };
    for FailoverPrediction { standby, .. } in predictions {
        let (id, holder) = (standby.id.to_string(), standby.holder.to_string());
        let newest =
            backups.iter().rfind(|it| it.vm_id == id && it.site == holder && it.repository == standby.repository);
        if let Some(newer) = newest.filter(|it| Some(it.at) > standby.recovery_point) {
            let (name, at) = (printable(&standby.name), format_local_time(newer.at));
            output::warn(&format!(
                "warning: VM {name} has a newer backup, of {at}; to keep that data, first wait until it is applied"
            ));
        }
    }
}

async fn fetch_predictions(context: &Context) -> Result<List<FailoverPrediction>, Failure> {
    Ok(context.client.call(routes::standbys_rehearsal_rehearse_failover()).await?)
}

/// `quorate simulate site-failure`.
pub(crate) async fn simulate_failover(context: &Context) -> Result<(), Failure> {
    let predictions = fetch_predictions(context).await?;
    if predictions.items.is_empty() {
        return Err(Failure::NotFound("this site has no standby VMs; run the command on the second site".to_owned()));
    }
    output::show(context.format, &predictions)
}

#[derive(PartialEq)]
enum StandbyProgress {
    Done,
    Waiting,
    Failed,
}

impl StandbyProgress {
    fn from_view(vm: &StandbyView, is_done: bool) -> StandbyProgress {
        match (is_done, &vm.error) {
            (true, _) => StandbyProgress::Done,
            (false, None) => StandbyProgress::Waiting,
            (false, Some(_)) => StandbyProgress::Failed,
        }
    }
}

/// Reports the steps of the selected VMs until each is done or has failed, and then prints their rows.
async fn wait_for_standbys(
    context: &Context,
    response: &WriteResponse,
    selection: &StandbySelection,
    step: impl Fn(&StandbyView) -> StandbyProgress,
) -> Result<(), Failure> {
    let (started, mut reported) = (Instant::now(), BTreeMap::new());
    loop {
        let mut vms = list(context, Some(response.seq)).await?;
        vms.items.retain(|vm| is_selected(selection, vm));
        let [failed, waiting] = [StandbyProgress::Failed, StandbyProgress::Waiting]
            .map(|it| Vec::from_iter(vms.items.iter().filter(|vm| step(vm) == it)));
        if waiting.is_empty() {
            output::show(context.format, &vms)?;
            let Some(vm) = failed.first() else { return Ok(()) };
            let why = vm.error.as_deref().unwrap_or(if vm.has_copy {
                "its failover was canceled"
            } else {
                "it has no complete copy here"
            });
            let advice = match vm.state {
                StandbyState::TakingOver => "; the failover continues when that is fixed, unless you cancel it",
                _ => "",
            };
            return Err(Failure::OperationFailed(printable(&format!("VM {}: {why}{advice}", vm.name))));
        }
        if let Some(timeout) = context.wait_options.timeout.filter(|timeout| started.elapsed() > *timeout) {
            let (vm, status) = (&waiting[0].name, printable(&standby_detail(waiting[0])));
            return Err(crate::wait::timed_out(&format!("VM {vm}"), timeout, &status));
        }
        for vm in waiting {
            let step = standby_detail(vm);
            if reported.insert(vm.id, step.clone()) != Some(step.clone()) {
                output::advise(context.format, &printable(&format!("{}: {step}", vm.name)));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(crate) fn standby_detail(vm: &StandbyView) -> String {
    let detail =
        vm.detail.iter().map(|detail| detail.clone() + &vm.job.map(|job| format!(" (job {job})")).unwrap_or_default());
    detail.chain(vm.error.clone()).collect::<Vec<_>>().join("; ")
}

impl Show for List<StandbyView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["VM", "STATE", "REPOSITORY", "RECOVERY POINT", "RPO", "DETAIL"]);
        for it in &self.items {
            table.row(vec![
                it.name.clone(),
                serialized_name(&it.state),
                it.repository.clone(),
                or_dash(it.recovery_point.map(format_local_time)),
                or_dash(it.is_following().then(|| format_interval(it.rpo_minutes))),
                standby_detail(it),
            ]);
        }
        table.sorted().render()
    }
}

impl Show for List<FailoverPrediction> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["VM", "LOSES ALL WRITES AFTER", "RESULT"]);
        for FailoverPrediction { standby, host, error } in &self.items {
            let result = match (host, error, standby.recovery_point) {
                (_, Some(why), _) => format!("does not start: {why}"),
                (Some(host), ..) => format!("starts on {host}"),
                (.., Some(_)) => "stays stopped, as it was then".to_owned(),
                (.., None) => "stays stopped, with the data that it last had on this site".to_owned(),
            };
            let update = standby.job.map(|job| format!("; job {job}, which applies a newer backup, is canceled"));
            let point = or_dash(standby.recovery_point.map(format_local_time));
            table.row(vec![standby.name.clone(), point, result + &update.unwrap_or_default()]);
        }
        table.sorted().render()
    }
}
