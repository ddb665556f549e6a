//! `quorate vm reboot`.

use hostd_api::vm::{DesiredView, EmptyBody, VmView};
use statemachine::Seq;
use statemachine::view::VmStatus;

use super::Context;
use super::job::confirm;
use super::vm::wait_for;
use crate::args::Wait;
use crate::exit::Failure;
use crate::output;
use crate::wait::PollResult;

pub async fn run(context: &Context, vm: &str, wait: Wait) -> Result<(), Failure> {
    let response = context.client.vm_action(vm, "reboot", &EmptyBody {}).await?;
    if !wait.wait {
        return confirm(context, &response, &format!("VM {vm} is being rebooted"));
    }
    let running = wait_for(context, vm, &response, wait, has_rebooted).await.map_err(|failure| match failure {
        Failure::WaitTimeout(why) => Failure::WaitTimeout(format!(
            "{why}; if the guest does not shut down, run `quorate vm stop {vm} --power-off`, which loses unsaved data, \
             and start it"
        )),
        failure => failure,
    })?;
    let host = running.host_name.as_deref().unwrap_or("-");
    confirm(context, &response, &format!("VM {} is Up on host {host}", running.name))
}

fn has_rebooted(vm: &VmView, since: Seq) -> PollResult<()> {
    if !vm.rebooting && vm.desired != DesiredView::Running {
        let exit = vm.last_exit.as_ref().filter(|exit| exit.at > since).map(output::exit_line);
        let why = exit.unwrap_or_else(|| "it was stopped by another command".to_owned());
        return PollResult::Failed(format!("VM {} did not start again: {why}", vm.name));
    }
    match vm.status == VmStatus::Up && vm.epoch.is_some_and(|epoch| Seq::from(epoch) > since) {
        true => PollResult::Done(()),
        false => PollResult::Pending(format!("status is {}", vm.status)),
    }
}
