//! `quorate simulate ...`.

use clap::Subcommand;
use hostd_api::simulation::{PredictedOutcomeKind, RehearsalView, Scenario};
use serde::Serialize;

use super::Context;
use crate::commands::standby;
use crate::exit::Failure;
use crate::output::{self, Show, Table, or_dash};

#[derive(Debug, Subcommand)]
pub(crate) enum SimulateCommand {
    /// Simulate the simultaneous failure of these hosts
    #[command(after_help = "Examples:\n  quorate simulate host-failure n2\n  quorate simulate host-failure n2 n3")]
    HostFailure {
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Simulate putting a host into maintenance
    #[command(after_help = "Example:\n  quorate simulate maintenance n2")]
    Maintenance { host: String },
    /// Simulate an unplanned failover of all standby VMs to this site
    #[command(after_help = "Example:\n  quorate simulate site-failure")]
    SiteFailure,
    /// Simulate starting a VM
    #[command(after_help = "Example:\n  quorate simulate start web1")]
    Start { vm: String },
}

pub(crate) async fn run(context: &Context, command: SimulateCommand) -> Result<(), Failure> {
    let scenario = match command {
        SimulateCommand::HostFailure { hosts } => Scenario::HostLoss(hosts),
        SimulateCommand::Maintenance { host } => Scenario::Maintenance(host),
        SimulateCommand::SiteFailure => return standby::simulate_failover(context).await,
        SimulateCommand::Start { vm } => Scenario::Start(vm),
    };
    let view = context.client.simulate(&scenario).await?;
    output::show(context.format, &Simulation { view, is_start: matches!(scenario, Scenario::Start(_)) })
}

#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct Simulation {
    pub view: RehearsalView,
    /// The scenario is a start request. Unlike a failover, a rejected request does not wait for a host.
    #[serde(skip)]
    pub is_start: bool,
}

impl Show for Simulation {
    fn table(&self) -> String {
        let RehearsalView { remarks, vms, .. } = &self.view;
        let mut text: String = remarks.iter().map(|remark| format!("{remark}\n")).collect();
        if vms.is_empty() {
            if remarks.is_empty() {
                text.push_str("No guests are affected.\n");
            }
            return text;
        }
        let mut table = Table::with_header(&["VM", "NOW", "WOULD", "REASON"]);
        for vm in vms {
            let prediction = match (vm.fate, &vm.to) {
                (PredictedOutcomeKind::Starts, Some(target_host)) => format!("start on {target_host}"),
                (PredictedOutcomeKind::Moves, Some(target_host)) => format!("migrate to {target_host}"),
                _ if self.is_start => "not start".to_owned(),
                _ => "wait".to_owned(),
            };
            table.row(vec![vm.name.clone(), or_dash(vm.from.as_ref()), prediction, or_dash(vm.why.as_ref())]);
        }
        text.push_str(&table.render());
        text
    }
}
