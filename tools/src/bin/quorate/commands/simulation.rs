//! `quorate simulate ...`.

use hostd_api::simulation::Scenario;

use super::Context;
use crate::args::SimulateCommand;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn run(context: &Context, command: SimulateCommand) -> Result<(), Failure> {
    let scenario = match command {
        SimulateCommand::HostFailure { hosts } => Scenario::HostLoss(hosts),
        SimulateCommand::Maintenance { host } => Scenario::Maintenance(host),
        SimulateCommand::SiteFailure => return super::standby::rehearse(context).await,
        SimulateCommand::Start { vm } => Scenario::Start(vm),
    };
    let view = context.client.rehearse(&scenario).await?;
    output::show(context.format, &output::Simulation { view, is_start: matches!(scenario, Scenario::Start(_)) })
}
