//! `GET /v1/vms/{vm}/console`, `/screen` and `/picture`: the serial console, the graphical (VNC) console and a PNG
//! screenshot, as raw bytes over an upgraded HTTP/1.1 connection.
//!
//! Any host serves them, and proxies over mutual TLS if the guest runs elsewhere. Consoles survive a live migration,
//! because the receiving host reconnects to the guest's new host. Browsers use a WebSocket ([`websocket`]).

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use utoipa::IntoParams;

use super::extract::revocation;
use super::failure::Failure;
use super::route::routes;
use super::websocket;
use crate::operations::console::{self, CloseReason, ConsoleKind, GRAPHICAL_CONSOLE, SCREENSHOT, SERIAL_CONSOLE};
use crate::operations::{Requester, serial_log};

const WEBSOCKET: &str = "websocket";

routes! {
    tag: "vms";

    /// The serial console of a running VM.
    ///
    /// Send `Connection: Upgrade` and `Upgrade: quorate-console`; raw bytes follow the 101. Alternatively open a \
    /// WebSocket,
    /// which carries the same bytes in binary frames. Empty frames are keepalives. The close frame has the reason; \
    /// for an
    /// error its code is 4000 plus the HTTP status.
    [CheckedByOperation, VmConsole]
    vms_console_open(requester, vm: Path, request: Request) -> Upgrade("Raw bytes in both directions follow")
        => open_connection(requester, vm, request, SERIAL_CONSOLE, false).await?;

    /// The graphical (VNC) console of a running VM with firmware.
    ///
    /// Send `Connection: Upgrade` and `Upgrade: quorate-screen`; RFB 3.8 without a password follows the 101. \
    /// Alternatively
    /// open a WebSocket, as for the serial console.
    [CheckedByOperation, VmConsole]
    vms_screen(requester, vm: Path, query: ServerQuery<ResumeQuery>, request: Request)
        -> Upgrade("RFB in both directions follows")
        => open_connection(requester, vm, request, GRAPHICAL_CONSOLE, query.is_resuming).await?;

    /// A screenshot of a running VM.
    ///
    /// Send `Connection: Upgrade` and `Upgrade: quorate-picture`; a PNG file follows the 101.
    [CheckedByOperation, VmConsole]
    vms_picture(requester, vm: Path, request: Request) -> Upgrade("A PNG file follows")
        => open_connection(requester, vm, request, SCREENSHOT, false).await?;

    /// The stored output of the serial console, from every host that ran the VM.
    [CheckedByOperation, VmConsole]
    vms_serial_log(requester, vm: Path)
        => serial_log::read(&requester, &vm).await?;

    /// A connection file for the guest's own Remote Desktop server.
    [CheckedByOperation, VmConsole]
    vms_rdp(requester, vm: Path)
        => console::rdp_file(&requester, &vm)?;
}

/// The headers of a 101 response, and of a 426, which must name the protocol to upgrade to (RFC 9110, 15.5.22).
fn upgrade_headers(console_kind: ConsoleKind) -> [(&'static str, &'static str); 2] {
    [("connection", "upgrade"), ("upgrade", console_kind.protocol)]
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ResumeQuery {
    /// Resume a VNC session that was established before the guest migrated. Used between hosts.
    #[serde(default)]
    #[serde(rename = "goes_on")]
    is_resuming: bool,
}

async fn open_connection(
    requester: Requester,
    name: String,
    mut request: Request,
    console_kind: ConsoleKind,
    is_resuming: bool,
) -> Result<Response, Failure> {
    let revocation = revocation(request.extensions());
    let requested_protocol =
        request.headers().get(header::UPGRADE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if requested_protocol.eq_ignore_ascii_case(WEBSOCKET) && console_kind.survives_migration() {
        let upgrade = websocket::accept_upgrade(request).await?;
        return Ok(match console::connect(requester, name, console_kind, is_resuming).await {
            Ok(connection) => upgrade.on_upgrade(move |socket| {
                websocket::relay(socket, move |client| async move {
                    revocation.guard(connection.serve(client)).await.unwrap_or_else(CloseReason::Rejected)
                })
            }),
            Err(problem) => {
                let audit_extension = axum::Extension(problem.clone());
                (audit_extension, upgrade.on_upgrade(|socket| websocket::close_with_error(socket, problem)))
                    .into_response()
            }
        });
    }
    console::authorize(&requester)?;
    if !requested_protocol.eq_ignore_ascii_case(console_kind.protocol) {
        let problem =
            Problem::new(Code::BadRequest, format!("the {} endpoint requires a connection upgrade", console_kind.name));
        let problem = problem.action(format!("send `Connection: Upgrade` and `Upgrade: {}`", console_kind.protocol));
        let failure = Failure::from(Problem { status: StatusCode::UPGRADE_REQUIRED.as_u16(), ..problem });
        return Ok((upgrade_headers(console_kind), failure).into_response());
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let connection = console::connect(requester, name, console_kind, is_resuming).await?;
    tokio::spawn(async move {
        match upgrade.await {
            Ok(upgraded) => drop(revocation.guard(connection.serve(TokioIo::new(upgraded))).await),
            Err(error) => tracing::debug!(%error, "the client did not complete the console upgrade"),
        }
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, upgrade_headers(console_kind)).into_response())
}
