//! `/v1/vms/{vm}/agent`: guest agent requests. Any host accepts them and forwards them to the host that runs the guest.

use hostd_api::guest::{AgentView, EmptyResponse, Exec, ExecResponse, Freeze, Frozen};
use hostd_api::vm::EmptyBody;

use super::route::routes;
use crate::operations::guests;

routes! {
    tag: "vms";

    /// The health of the guest agent, and the guest's file system usage.
    GET "/v1/vms/{vm}/agent" [CheckedByOperation]
    show(requester, vm: Path) -> AgentView
        => guests::show(&requester, &vm).await?;

    /// Runs a command in the guest and waits for it to exit.
    POST "/v1/vms/{vm}/agent/exec" [CheckedByOperation, VmAgent]
    exec(requester, vm: Path, body: Body<Exec>) -> ExecResponse
        => guests::exec(&requester, &vm, body).await?;

    /// Flushes and freezes the guest's file systems until `thaw` or the time limit.
    POST "/v1/vms/{vm}/agent/freeze" [CheckedByOperation, VmAgent]
    freeze(requester, vm: Path, body: Body<Freeze>) -> Frozen
        => guests::freeze(&requester, &vm, body).await?;

    /// Thaws the guest's file systems. Fails if they were already thawed, or cannot be thawed yet.
    POST "/v1/vms/{vm}/agent/thaw" [CheckedByOperation, VmAgent]
    thaw(requester, vm: Path, _: Body<EmptyBody>) -> EmptyResponse
        => guests::thaw(&requester, &vm).await?;

    /// Sets the guest's clock to its host's.
    POST "/v1/vms/{vm}/agent/set-time" [CheckedByOperation, VmAgent]
    set_time(requester, vm: Path, _: Body<EmptyBody>) -> EmptyResponse
        => guests::set_time(&requester, &vm).await?;

    /// Reboots the guest's operating system gracefully, unlike `reset`.
    POST "/v1/vms/{vm}/agent/reboot" [CheckedByOperation, VmPower]
    reboot(requester, vm: Path, _: Body<EmptyBody>) -> EmptyResponse
        => guests::reboot(&requester, &vm).await?;
}
