//! TCP connections to a guest on a network, from any host. They come from the network's gateway address, and survive
//! live migrations like the guest's other connections.

use std::time::Duration;

use hostd_api::problem::Code;
use hostd_api::{PORT_PROTOCOL, Problem};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio_util::sync::CancellationToken;

use super::Requester;
use super::console::Stream;
use crate::auth::Right;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// An open connection to a port of a guest.
pub struct Connection {
    shutdown: CancellationToken,
    guest_stream: Box<dyn Stream>,
}

/// Connects to the first address of the VM `name`. It needs the same permission as the VM's console.
pub async fn connect(requester: Requester, name: &str, port: u16) -> Result<Connection, Problem> {
    requester.require_unless_forwarded(Right::Operate)?;
    let (member, networks) = (&requester.host.member, &requester.host.networks);
    let fold = member.current_fold();
    let (vm, vm_record) = requester.caller.authorized_vm(&fold.state, name)?;
    let name = &vm_record.name;
    let Some(ip) = fold.state.current_addresses(vm).map(|(_, address)| address.ip).next() else {
        let problem = Problem::new(Code::BadRequest, format!("VM {name} has no NIC on an overlay network"));
        return Err(problem.action(format!(
            "connect to its address on the LAN, or add such a NIC with `quorate vm hotplug {name} --nic \
             id=ID,network=default`"
        )));
    };
    let permit = vm_record.permit.ok_or_else(|| {
        Problem::new(Code::NotRunning, format!("VM {name} is not running")).action(format!("`quorate vm start {name}`"))
    })?;
    let guest_stream: Box<dyn Stream> = if permit.host == member.local_host_id() {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, networks.connect(vm, (ip, port).into())).await;
        let stream = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            let problem =
                Problem::new(Code::NotRunning, format!("cannot connect to port {port} of VM {name} at {ip}: {error}"));
            problem.action(format!(
                "the guest may still be booting; check with `quorate vm console {name}` that it uses DHCP and listens \
                 on that port"
            ))
        })?;
        // Keystrokes must not wait for an acknowledgement. Only a closed socket rejects this.
        let _ = stream.set_nodelay(true);
        Box::new(stream)
    } else if requester.is_forwarded() {
        return Err(
            Problem::new(Code::Retry, format!("VM {name} no longer runs on this host")).action("retry the request")
        );
    } else {
        Box::new(
            member
                .peers()
                .open_upgraded(&fold, permit.host, &format!("/v1/vms/{vm}/ports/{port}"), PORT_PROTOCOL)
                .await?,
        )
    };
    tracing::info!(vm = name, who = member.caller_name(requester.caller), port, "a connection to a guest was opened");
    Ok(Connection { shutdown: member.cancel_token().clone(), guest_stream })
}

impl Connection {
    /// Relays bytes until both directions are closed, or hostd stops. Run it under the request's `Revocation`.
    pub async fn serve(mut self, mut client: impl AsyncRead + AsyncWrite + Unpin) {
        tokio::select! {
            relayed = copy_bidirectional(&mut client, &mut self.guest_stream) => tracing::debug!(?relayed, "a connection to a guest ended"),
            () = self.shutdown.cancelled() => {}
        }
    }
}
