//! `GET /v1/vms/{vm}/migrations/{migration}?lane=N&of=N`, upgraded: one connection of an incoming migration, from the
//! source host that the log names. Only for hosts.

use axum::extract::{Path, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hostd_agent::storage::mirror::MIRROR_PROTOCOL;
use statemachine::ids::{MigrationId, VmId};

use super::extract::Params;
use super::failure::Failure;
use crate::migration::Channel;
use crate::migration::direct::CHANNEL_PROTOCOL;
use crate::migration::https::MIGRATION_PROTOCOL;
use crate::operations::{Requester, migrations};

pub async fn take_in(
    requester: Requester,
    Path((vm, migration)): Path<(VmId, MigrationId)>,
    Params(channel): Params<Channel>,
    mut request: Request,
) -> Result<Response, Failure> {
    migrations::accept_channel(requester, vm, migration, channel, hyper::upgrade::on(&mut request)).await?;
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, MIGRATION_PROTOCOL)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// `GET /v1/vms/{vm}/migrations/{migration}/channels/{number}`, upgraded: a connection that both hosts pass to their
/// VMMs.
pub(crate) async fn accept_direct_channel(
    requester: Requester,
    Path((vm, migration, number)): Path<(VmId, MigrationId, u16)>,
    mut request: Request,
) -> Result<Response, Failure> {
    migrations::accept_direct_channel(requester, vm, migration, number, hyper::upgrade::on(&mut request)).await?;
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, CHANNEL_PROTOCOL)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// `GET /v1/vms/{vm}/migrations/{migration}/disks`, upgraded: the target host fetches the guest's local disks.
pub(crate) async fn send_disks(
    requester: Requester,
    Path((vm, migration)): Path<(VmId, MigrationId)>,
    mut request: Request,
) -> Result<Response, Failure> {
    migrations::accept_mirror(requester, vm, migration, hyper::upgrade::on(&mut request))?;
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, MIRROR_PROTOCOL)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}
