//! Guest agent requests and memory dumps. Any host accepts them and forwards them to the host that runs the guest.

use axum::http::header;
use hostd_api::guest::{
    AgentView, EmptyResponse, Exec, ExecResponse, Freeze, Frozen, GuestPasswordBody, GuestSshKeys, GuestSshKeysBody,
    GuestUserBody, TrimResponse,
};
use hostd_api::vm::EmptyBody;

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::{guests, memory_dump};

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

    /// Sets the password of a user of the guest.
    POST "/v1/vms/{vm}/agent/set-password" [CheckedByOperation, VmAgent]
    set_password(requester, address: Address, vm: Path, body: Body<GuestPasswordBody>) -> EmptyResponse
        => guests::set_password(&requester, address, &vm, body).await?;

    /// The authorized SSH keys of a user of the guest.
    POST "/v1/vms/{vm}/agent/list-ssh-keys" [CheckedByOperation, VmAgent] { freshness: Some(Freshness::BestEffort) }
    list_ssh_keys(requester, vm: Path, body: Body<GuestUserBody>) -> GuestSshKeys
        => guests::list_ssh_keys(&requester, &vm, body).await?;

    /// Authorizes SSH keys for a user of the guest.
    POST "/v1/vms/{vm}/agent/add-ssh-keys" [CheckedByOperation, VmAgent]
    add_ssh_keys(requester, address: Address, vm: Path, body: Body<GuestSshKeysBody>) -> GuestSshKeys
        => guests::add_ssh_keys(&requester, address, &vm, body).await?;

    /// Removes authorized SSH keys, regardless of their options and comments. Fails if the user lacks one of them.
    POST "/v1/vms/{vm}/agent/remove-ssh-keys" [CheckedByOperation, VmAgent]
    remove_ssh_keys(requester, address: Address, vm: Path, body: Body<GuestSshKeysBody>) -> GuestSshKeys
        => guests::remove_ssh_keys(&requester, address, &vm, body).await?;

    /// Discards the unused blocks of the guest's file systems, and waits up to 5 minutes for the result.
    POST "/v1/vms/{vm}/agent/trim" [CheckedByOperation, VmAgent]
    trim(requester, address: Address, vm: Path, _: Body<EmptyBody>) -> TrimResponse
        => guests::trim(&requester, address, &vm).await?;

    /// The guest's memory. The guest is paused during the download, and needs no agent.
    GET "/v1/vms/{vm}/memory-dump" [CheckedByOperation, VmAgent] {
        freshness: Some(Freshness::Latest),
        response_note: "An ELF core file, which is complete only if it has the size in `Content-Length`",
    }
    memory_dump(requester, address: Address, vm: Path, revocation: Revocation) -> File("application/octet-stream")
        => {
            let dump = memory_dump::start(&requester, address, &vm).await?;
            (
                [(header::CONTENT_TYPE, "application/octet-stream"), (header::CACHE_CONTROL, "no-store")],
                [(header::CONTENT_LENGTH, dump.size_bytes)],
                axum::body::Body::from_stream(revocation.guard_stream(dump.content)),
            )
        };
}
