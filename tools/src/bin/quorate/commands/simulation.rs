//! `quorate simulate ...`.

use hostd_api::simulation::Scenario;

use super::Context;
use crate::args::RehearseCommand;
use crate::exit::Failure;
use crate::output;

pub async fn run(context: &Context, command: RehearseCommand) -> Result<(), Failure> {
    let scenario = match command {
        RehearseCommand::HostLoss { hosts } => Scenario::HostLoss(hosts),
        RehearseCommand::Maintenance { host } => Scenario::Maintenance(host),
        RehearseCommand::SiteFailure => return super::standby::rehearse(context).await,
        RehearseCommand::Start { vm } => Scenario::Start(vm),
    };
    let view = context.client.rehearse(&scenario).await?;
    output::show(context.format, &output::Simulation { view, is_start: matches!(scenario, Scenario::Start(_)) })
}
