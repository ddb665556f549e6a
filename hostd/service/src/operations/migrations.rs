//! The connections between the two hosts of a live migration.

use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::ids::{MigrationId, VmId};

use super::Requester;
use crate::migration::channels::MAX_CHANNELS;
use crate::migration::target::may_send;
use crate::migration::{Channel, direct};
use crate::reconcile::vmm_client::VmmClient;

/// Accepts one connection of an incoming live migration. Only the source host that the log names may open it.
pub async fn accept_channel(
    Requester { host, caller, .. }: Requester,
    vm: VmId,
    migration: MigrationId,
    channel: Channel,
    upgrade: hyper::upgrade::OnUpgrade,
) -> Result<(), Problem> {
    let member = &host.member;
    may_send(&member.fold(), caller, member.own(), vm, migration)?;
    let Channel { number, of } = channel;
    if of > MAX_CHANNELS || number >= of {
        let message = format!(
            "invalid connection {number} of {of}: connections are numbered from 0, and at most {MAX_CHANNELS} are \
             allowed"
        );
        return Err(Problem::new(Code::BadRequest, message));
    }
    let not_yet = |why: &str| not_ready(vm, why);
    let cancel = member.cancel().clone();
    if number == 0 {
        let socket = host.agent.incoming_socket(vm, migration).ok_or_else(|| not_yet("no VMM is waiting for it"))?;
        VmmClient::connect(&socket).await.map_err(|error| not_yet(&error.to_string()))?;
        host.incoming.begin((vm, migration), of, upgrade, socket, cancel);
    } else if !host.incoming.go_on((vm, migration), number, upgrade, cancel) {
        return Err(not_yet("its first connection is not established"));
    }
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
    may_send(&member.fold(), caller, member.own(), vm, migration)?;
    if number >= MAX_CHANNELS {
        let message = format!("invalid channel {number}: channels are numbered from 0 to {}", MAX_CHANNELS - 1);
        return Err(Problem::new(Code::BadRequest, message));
    }
    let socket = host.agent.incoming_socket(vm, migration).ok_or_else(|| not_ready(vm, "no VMM is waiting for it"))?;
    let key = direct::vmm_key(&socket, migration).await.map_err(|error| match error.is_refusal() {
        true => Problem::new(Code::BadRequest, format!("cannot open a direct channel for VM {vm}: {error}")),
        false => not_ready(vm, &error.to_string()),
    })?;
    direct::accept((vm, migration), number, upgrade, (socket, key), member.cancel().clone());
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
