//! `lab show inbound`: the lab connects to a guest through port forwards, and then through a floating address.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::server::LAB_ADDRESS;
use super::{CLIENT_HOST, TIMEOUT, check_dhcp_lease, faults, lab_netns, start_guest};
use crate::control::PowerAction;
use crate::net;
use crate::scenario::guest::{AGENT_INITRD, KERNEL};
use crate::scenario::migrate::migrate_to;
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

const FLOATING_IP: &str = "10.77.0.100";
/// Many full-size segments in each direction.
const ECHO_BYTES: usize = 32 << 10;

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.enable_network().await?;
    stage.form_ready_cluster().await?;
    let stage = &*stage;
    let quorate = async |line: &str| stage.sh(CLIENT_HOST, &format!("quorate {line}")).await;
    stage.log_step("boot a guest with an echo server, and forward a port to it");
    let guest = start_guest(stage, "web1", HostId(1), KERNEL, AGENT_INITRD).await?;
    quorate("network forward create 8007 web1:7").await?;
    check_dhcp_lease(stage, &guest, &mut table).await?;
    guest.spawn(stage, "nc -ll -p 7 -e cat").await?;
    faults::wait_until_healthy(stage).await?;
    let mut connections = Vec::new();
    for host in stage.hosts() {
        connections.push(connect(stage, &format!("{}:8007", host.address())).await?);
    }
    let clients = guest.sh(stage, &format!("netstat -tn | grep -c ':7 .*{LAB_ADDRESS}:'")).await?;
    ensure!(clients.trim() == "3", "the guest has {clients} connections from the lab's address, expected 3");
    table.row("forwarded connections with the client's address", clients.trim(), "3");
    migrate_to(stage, &guest.vm, HostId(2)).await?;
    for (host, connection) in stage.hosts().zip(&mut connections) {
        echo(connection).await.with_context(|| format!("the connection through {host} after the migration"))?;
        table.row(&format!("  through {host}, after a migration"), "echoes", "echoes");
    }

    stage.log_step("give it a floating address, migrate it, and power its former host off");
    quorate("network forward delete 8007").await?;
    quorate("network create office --uplink br0").await?;
    quorate(&format!("network floating range set office {FLOATING_IP} --subnet 10.77.0.0/24 --gateway none")).await?;
    quorate("network floating create web1").await?;
    let mut connection = connect(stage, &format!("{FLOATING_IP}:7")).await?;
    migrate_to(stage, &guest.vm, HostId(1)).await?;
    stage.power(HostId(2), PowerAction::Off).await?;
    echo(&mut connection).await.context("the floating connection without the former host")?;
    table.row("floating connection without the former host", "echoes", "echoes");
    table.print();
    Ok(())
}

async fn connect(stage: &ScenarioContext, address: &str) -> Result<TcpStream> {
    let target: SocketAddr = address.parse()?;
    let attempt = async || {
        let socket = net::open_in_netns(&lab_netns(stage), || TcpSocket::new_v4().context("open a socket in the lab"))?;
        let mut connection = socket.connect(target).await?;
        echo(&mut connection).await.map(|()| Some(connection))
    };
    stage.wait_until(&format!("{address} responds"), TIMEOUT, attempt).await
}

async fn echo(connection: &mut TcpStream) -> Result<()> {
    let (sent, mut received) = ((0..ECHO_BYTES).map(|at| (at % 251) as u8).collect::<Vec<_>>(), vec![0; ECHO_BYTES]);
    let (mut reader, mut writer) = connection.split();
    let exchange = async { tokio::try_join!(writer.write_all(&sent), reader.read_exact(&mut received)) };
    tokio::time::timeout(TIMEOUT, exchange).await.context("the connection stalled")??;
    ensure!(received == sent, "the echo differs from the data that was sent");
    Ok(())
}
