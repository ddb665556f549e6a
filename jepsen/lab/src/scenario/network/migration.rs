//! Live-migrates a guest over all hosts while it has a busy and an idle TCP connection to the lab.

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::download::Download;
use super::server::{OutputLog, PING_REPLY, Server};
use super::{NetworkGuest, TIMEOUT};
use crate::scenario::migrate::{field_value, migrate_to, parse_command_seq};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::{ResultTable, format_median_and_max};
use crate::state::HostId;

const PING_INTERVAL_S: f64 = 0.05;
/// The guest's side of the idle connection, which sends nothing until the lab writes to the FIFO.
const IDLE_CLIENT_SCRIPT: &str = r#"read -r line </run/wake; echo "$line"; read -r line; echo "got $line""#;

pub(crate) async fn run(
    stage: &ScenarioContext,
    guest: &NetworkGuest,
    peer: &NetworkGuest,
    runs: u32,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step(&format!("{} opens a download and an idle connection to the lab", guest.vm.name));
    let download_server = Server::listen(stage)?;
    let mut download = Download::start(download_server.connect_from(stage, guest, "sha256sum").await?)?;
    guest.sh(stage, "mkfifo /run/wake").await?;
    let idle_connection = Server::listen(stage)?.connect_from(stage, guest, IDLE_CLIENT_SCRIPT).await?;
    // The peer does not migrate, so the migrations do not delay the connection that carries its output.
    let pings = OutputLog::start(stage, peer, &format!("ping -i {PING_INTERVAL_S} {}", guest.ip)).await?;

    let (mut gaps_s, mut pauses_s) = (Vec::new(), Vec::new());
    let mut source = guest.first_host;
    for run in 1..=runs {
        let target = stage.hosts().find(|host| *host > source).unwrap_or(HostId(1));
        stage.log_step(&format!("migration {run} of {runs}, to {target}"));
        let since_ns = stage.now_ns();
        pings.wait_for_more(stage, &format!("the guest replies to pings on {source}"), PING_REPLY, 1).await?;
        let migration = parse_command_seq(&migrate_to(stage, &guest.vm, target).await?)?;
        // Without this check, a download that works only on its first host would recover in every round.
        download.wait_for_progress().await.with_context(|| format!("download after the migration to {target}"))?;
        pings.wait_for_more(stage, &format!("the guest replies to pings on {target}"), PING_REPLY, 1).await?;
        let replies = pings.matching(PING_REPLY, since_ns);
        let gap_s = replies.windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap_or_default() as f64 / 1e9;
        let pause_s = pause_s(stage, source, migration).await?;
        println!("  longest gap between ping replies {gap_s:.3} s, pause until the state was sent {pause_s:.3} s");
        gaps_s.push(gap_s);
        pauses_s.push(pause_s);
        source = target;
    }
    peer.sh(stage, "killall ping").await?;
    table.row("live migrations", runs.to_string(), "");
    table.row("  pause until the state was sent", format_median_and_max(&mut pauses_s), "");
    table.row(&format!("  longest gap of a ping every {PING_INTERVAL_S} s"), format_median_and_max(&mut gaps_s), "");

    stage.log_step("end the download, and use the idle connection");
    let (sent, connection) = download.finish().await?;
    let received = read_line(&mut BufReader::new(connection)).await.context("the guest's checksum")?;
    sent.verify(&received, &download_server, table)?;

    guest.sh(stage, "echo hello >/run/wake").await?;
    let mut idle_connection = BufReader::new(idle_connection);
    let first_line = read_line(&mut idle_connection).await.context("the guest's first line on the idle connection")?;
    idle_connection.write_all(b"welcome\n").await.context("write to the idle connection")?;
    let second_line =
        read_line(&mut idle_connection).await.context("the guest's second line on the idle connection")?;
    let (actual, expected) = (format!("{first_line}, {second_line}"), "hello, got welcome");
    ensure!(actual == expected, "the idle connection carried {actual:?}, expected {expected:?}");
    table.row("idle connection afterwards", actual, expected);
    Ok(())
}

async fn read_line(connection: &mut BufReader<TcpStream>) -> Result<String> {
    let mut line = String::new();
    tokio::time::timeout(TIMEOUT, connection.read_line(&mut line)).await.context("the read timed out")??;
    Ok(line.trim().to_owned())
}

/// The time from the pause until the source had sent the guest's state, from the source's log file or journal.
pub(crate) async fn pause_s(stage: &ScenarioContext, source: HostId, migration: u64) -> Result<f64> {
    let find = format!(
        "{{ cat /var/log/hostd.log 2>/dev/null || journalctl -o cat -u hostd; }} \
         | grep 'sent the whole guest state' | grep -w 'migration={migration}'"
    );
    let line = stage.sh(source, &find).await?;
    let pause_us: Option<u64> = field_value(&line, "stood_us").and_then(|value| value.parse().ok());
    Ok(pause_us.with_context(|| format!("the log line of {source} has no stood_us: {line}"))? as f64 / 1e6)
}
