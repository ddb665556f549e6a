//! The connections between the two hosts of a live migration.

use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::ids::{MigrationId, VmId};
use vmm_control::channel::MAX_CHANNELS;

use super::Requester;
use crate::migration::target::{self, check_sender};
use crate::migration::{Channel, direct};
use crate::reconcile::vmm_client::VmmClient;

/// Accepts the main stream of an incoming live migration. Only the source host that the log names may open it.
pub async fn accept_channel(
    Requester { host, caller, .. }: Requester,
    vm: VmId,
    migration: MigrationId,
    channel: Channel,
    upgrade: hyper::upgrade::OnUpgrade,
) -> Result<(), Problem> {
    let member = &host.member;
    check_sender(&member.current_fold(), caller, member.local_host_id(), vm, migration)?;
    target::check_single_connection(channel)?;
    let socket = host.agent.incoming_socket(vm, migration).ok_or_else(|| not_ready(vm, "no VMM is waiting for it"))?;
    VmmClient::connect(&socket).await.map_err(|error| not_ready(vm, &error.to_string()))?;
    target::accept((vm, migration), upgrade, socket, member.cancel_token().clone());
    Ok(())
}

/// Accepts one direct channel of an incoming live migration, and passes it to the waiting VMM.
pub async fn accept_direct_channel(
    Requester { host, caller, .. }: Requester,
    vm: VmId,
    migration: MigrationId,
    number: u16,
    upgrade: hyper::upgrade::OnUpgrade,
) -> Result<(), Problem> {
    let member = &host.member;
    check_sender(&member.current_fold(), caller, member.local_host_id(), vm, migration)?;
    if number >= MAX_CHANNELS {
        let message = format!("invalid channel {number}: channels are numbered from 0 to {}", MAX_CHANNELS - 1);
        return Err(Problem::new(Code::BadRequest, message));
    }
    let socket = host.agent.incoming_socket(vm, migration).ok_or_else(|| not_ready(vm, "no VMM is waiting for it"))?;
    let key = direct::vmm_key(&socket, migration).await.map_err(|error| match error.is_rejection() {
        true => Problem::new(Code::BadRequest, format!("cannot open a direct channel for VM {vm}: {error}")),
        false => not_ready(vm, &error.to_string()),
    })?;
    direct::accept((vm, migration), number, upgrade, (socket, key), member.cancel_token().clone());
    Ok(())
}

fn not_ready(vm: VmId, why: &str) -> Problem {
    Problem::new(Code::Retry, format!("cannot receive VM {vm} yet: {why}"))
}

/// Accepts the connection over which the target of a live migration fetches the guest's local disks.
pub fn accept_mirror(
    Requester { host, caller, .. }: Requester,
    vm: VmId,
    migration: MigrationId,
    upgrade: hyper::upgrade::OnUpgrade,
) -> Result<(), Problem> {
    crate::storage::mirror::serve(&host.storage, caller, (vm, migration), upgrade)
}
