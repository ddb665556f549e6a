//! `lab show security-groups`: security groups, a rate limit and a capture on Debian's kernel, with real guests.

use anyhow::{Result, ensure};

use super::{CLIENT_HOST, NetworkGuest, TIMEOUT, check_dhcp_lease, start_guest};
use crate::scenario::guest::{AGENT_INITRD, KERNEL};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    stage.enable_network().await?;
    stage.form_ready_cluster().await?;
    stage.log_step("boot two guests, and let only web1 reach port 5432 of db1");
    let web = start_guest(stage, "web1", HostId(1), KERNEL, AGENT_INITRD).await?;
    let db = start_guest(stage, "db1", HostId(2), KERNEL, AGENT_INITRD).await?;
    for line in [
        "security-group create web",
        "security-group create db --no-outbound",
        "security-group allow db in tcp 5432,5433 from group web",
        "vm nic web1 net0 --groups web --rate-in 2Mbit --rate-out 4Mbit",
        "vm nic db1 net0 --groups db",
    ] {
        quorate(stage, line).await?;
    }
    for guest in [&web, &db] {
        check_dhcp_lease(stage, guest, &mut table).await?;
    }
    super::faults::wait_until_healthy(stage).await?;
    check_verdicts(stage, &web, &db, &mut table).await?;
    check_idle_connection(stage, &web, &db, &mut table).await?;
    check_mirror_and_capture(stage, &web, &db, &mut table).await?;
    table.print();
    Ok(())
}

async fn quorate(stage: &ScenarioContext, line: &str) -> Result<String> {
    stage.sh(CLIENT_HOST, &format!("quorate {line}")).await
}

async fn listen(stage: &ScenarioContext, guest: &NetworkGuest, port: u16, command: &str) -> Result<()> {
    guest.spawn(stage, &format!("nc -l -p {port} -e sh -c '{command}'")).await?;
    guest.sh(stage, &format!("until netstat -ltn | grep -q ':{port} '; do sleep 0.2; done")).await.map(drop)
}

async fn check_verdicts(
    stage: &ScenarioContext,
    web: &NetworkGuest,
    db: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("`network explain` beside real connections");
    for (from, to, port, expected) in [(web, db, 5432, "allowed"), (web, db, 22, "blocked"), (db, web, 5432, "blocked")]
    {
        listen(stage, to, port, "echo allowed").await?;
        let observed = from
            .sh(stage, &format!("nc -w 5 {} {port} -e sh -c 'cat >&2' 2>&1 | grep -x allowed || echo blocked", to.ip))
            .await?;
        let connection = format!("{} {}:{port}", from.vm.name, to.vm.name);
        let explained = quorate(stage, &format!("network explain {connection} | sed -n 's/^result: //p'")).await?;
        let (actual, expected) =
            (format!("{}, {}", observed.trim(), explained.trim()), format!("{expected}, {expected}"));
        ensure!(actual == expected, "{connection}: the packets and `explain` give {actual}");
        table.row(&format!("{connection}: packets, explain"), actual, &expected);
    }
    Ok(())
}

/// The client has a low port, so only the copied state lets the server's data through.
async fn check_idle_connection(
    stage: &ScenarioContext,
    web: &NetworkGuest,
    db: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    const BYTES: &str = "1000000";
    stage.log_step("a connection is silent during a migration, and then the server sends first");
    let send = format!("touch /run/open; until [ -e /run/go ]; do sleep 0.2; done; head -c {BYTES} /dev/zero");
    listen(stage, db, 5433, &send).await?;
    let receive = "dd bs=1 count=1 >/dev/null; cut -d. -f1 /proc/uptime >/run/begin; wc -c >/run/bytes; cut -d. -f1 /proc/uptime >/run/end";
    web.spawn(stage, &format!("nc -p 700 {} 5433 -e sh -c '{receive}'", db.ip)).await?;
    db.sh(stage, "until [ -e /run/open ]; do sleep 0.2; done").await?;
    web.migrate_to_client_host(stage).await?;
    db.sh(stage, "touch /run/go").await?;
    let read = async || {
        web.sh(stage, "test -s /run/end && echo $(($(cat /run/bytes) + 1)) $(($(cat /run/end) - $(cat /run/begin)))")
            .await
            .map(Some)
    };
    let result = stage.wait_until("web1 has received the data", TIMEOUT, read).await?;
    let (bytes, seconds) = result.trim().split_once(' ').unwrap_or_default();
    ensure!(bytes == BYTES && seconds.parse::<u32>()? >= 3, "web1 has received {bytes} bytes in {seconds} s");
    table.row("bytes after the migration", bytes, BYTES);
    table.row("  seconds at 2 Mbit/s", seconds, "4 or 5");
    Ok(())
}

async fn check_mirror_and_capture(
    stage: &ScenarioContext,
    web: &NetworkGuest,
    db: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("db1 becomes a mirror port beside web1, and another host captures what it receives");
    db.migrate_to_client_host(stage).await?;
    quorate(stage, "vm nic db1 net0 --groups none --mirror on").await?;
    // Each request and each reply has 1000 bytes `Q`.
    web.spawn(stage, "ping -s 1004 -p 51 $(ip route | awk '/default/ { print $3 }')").await?;
    let script =
        "quorate vm capture db1 --count 8 --for 60s --write /run/db1.pcapng && tr -cd Q </run/db1.pcapng | wc -c";
    let bytes: usize = stage.sh(HostId(1), script).await?.trim().parse()?;
    ensure!(bytes >= 6000, "the capture of 8 mirrored frames has only {bytes} bytes of the pings");
    table.row("ping payload in 8 mirrored frames", bytes.to_string(), ">= 6000");
    Ok(())
}
