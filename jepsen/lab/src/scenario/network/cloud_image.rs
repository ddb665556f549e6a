//! `lab show cloud-image`: a cloud image on the README's cluster, without any network option. The guest has nothing of
//! Quorate or the lab, so all commands reach it through `quorate vm ssh`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hostd_api::PORT;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::download::Download;
use super::migration::pause_s;
use super::server::{LAB_ADDRESS, Server};
use super::{CLIENT_HOST, MTU, TIMEOUT, listed_address};
use crate::image;
use crate::scenario::guest::Guest;
use crate::scenario::install::{self, ExtraChecks};
use crate::scenario::migrate::parse_command_seq;
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::{ResultTable, format_median_and_max};
use crate::state::HostId;

const BUILD_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cloud-image");
const VM: &str = "web2";
/// A shared disk is a faster way into a host than its agent.
const TRANSFER_DISK: &str = "nas";
const IMAGE: &str = "/root/debian-13.qcow2";
/// The host's disk has no room for more.
const IMAGE_BYTES_MAX: u64 = 1 << 30;
const NFS_SERVER: HostId = HostId(1);
const NFS_PORT: u16 = 2049;
/// For the upload, the boot and each migration, which take minutes in an emulator.
const LONG_TIMEOUT_S: u64 = 2400;
/// Each login attempt takes CPU time from the booting guest.
const LOGIN_INTERVAL: Duration = Duration::from_secs(20);
const SSH_OUTPUT: &str = "/root/download.out";

pub(crate) async fn run(stage: &ScenarioContext, image: Option<&Path>, runs: u32) -> Result<()> {
    let mut table = ResultTable::default();
    let image = image.map_or_else(|| build_image(stage), |path| Ok(path.to_owned()))?;
    let bytes = image.metadata().with_context(|| format!("read the image {}", image.display()))?.len();
    ensure!(bytes <= IMAGE_BYTES_MAX, "the image {} is larger than 1 GiB; compress it with qemu-img", image.display());
    stage.fill_shared_disk(TRANSFER_DISK, &image)?;
    install::install_cluster_until(stage, ExtraChecks::SharedStorage, "/boot/").await?;

    let guest = create(stage, bytes).await?;
    check_guest(stage, &mut table).await?;
    download_across_migrations(stage, &guest, runs, &mut table).await?;
    table.print();
    Ok(())
}

fn build_image(stage: &ScenarioContext) -> Result<PathBuf> {
    let script = std::fs::read(BUILD_SCRIPT).with_context(|| format!("read {BUILD_SCRIPT}"))?;
    let path = stage.dir.cache().join(format!("cloud-image-{}.qcow2", &blake3::hash(&script).to_hex()[..16]));
    if !path.exists() {
        stage.log_step("build the cloud image (first run only)");
        let partial = path.with_extension("partial");
        image::run(Command::new(BUILD_SCRIPT).arg(&partial))?;
        std::fs::rename(&partial, &path).with_context(|| format!("move the image to {}", path.display()))?;
    }
    Ok(path)
}

/// Types a line on the client host, and returns its output.
async fn run_on_client(stage: &ScenarioContext, line: &str) -> Result<String> {
    println!("{CLIENT_HOST}# {line}");
    let script = format!("export HOME=/root; {line}");
    let output = stage.run_with_timeout(CLIENT_HOST, &["/bin/sh", "-c", &script], LONG_TIMEOUT_S).await?;
    output.stdout.lines().chain(output.stderr.lines()).for_each(|line| println!("  {line}"));
    ensure!(output.code == 0, "`{line}` exited with {}: {}", output.code, output.stderr.trim());
    Ok(output.stdout)
}

/// The command line that runs a script in the guest. The script must not contain single quotes.
fn ssh(script: &str) -> String {
    format!("quorate vm ssh {VM} -- -n -o StrictHostKeyChecking=accept-new -o BatchMode=yes '{script}'")
}

async fn create(stage: &ScenarioContext, image_bytes: u64) -> Result<Guest> {
    stage.log_step("create the VM on NFS, and log in");
    run_on_client(stage, &format!("head -c {image_bytes} /dev/disk/by-id/virtio-{TRANSFER_DISK} >{IMAGE}")).await?;
    run_on_client(stage, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519").await?;
    run_on_client(stage, &format!("quorate storage create data --nfs {}:/srv/vms", NFS_SERVER.address())).await?;
    // UEFI occasionally crashes the emulator, and less memory shortens the migrations.
    let options = "--storage data --firmware bios --vcpus 1 --memory 320MiB";
    run_on_client(stage, &format!("quorate vm create {VM} --image {IMAGE} {options} --start --no-wait")).await?;
    let log_in = async || {
        tokio::time::sleep(LOGIN_INTERVAL).await;
        run_on_client(stage, &ssh("true")).await.map(Some)
    };
    stage.wait_until("the guest accepts the key", Duration::from_secs(LONG_TIMEOUT_S), log_in).await?;
    Guest::lookup(stage, CLIENT_HOST, VM).await
}

async fn check_guest(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    stage.log_step("the guest has its address and its name, and reaches neither a host nor the NFS server");
    let ip = listed_address(stage, VM).await?;
    let ports = stage.hosts().map(|host| (host, PORT)).chain([(NFS_SERVER, NFS_PORT)]);
    let targets: Vec<String> = ports.map(|(host, port)| format!("{}/{port}", host.address())).collect();
    // One login suffices for all checks. Linux reports ICMP admin-prohibited as EHOSTUNREACH.
    let script = format!(
        "ip -o -4 address show scope global; cat /sys/class/net/e*/mtu; resolvectl query {VM}.default.internal; \
         for target in {}; do bash -c \": </dev/tcp/$target\" 2>&1; done; true",
        targets.join(" ")
    );
    let output = run_on_client(stage, &ssh(&script)).await?;
    let rejections = targets.iter().map(|target| ("connection", format!("{target}: No route to host")));
    let settings = [
        ("address", format!("inet {ip}/20")),
        ("MTU", format!("\n{MTU}\n")),
        ("DNS", format!("{VM}.default.internal: {ip} ")),
    ];
    for (what, expected) in settings.into_iter().chain(rejections) {
        ensure!(output.contains(&expected), "{what}: the guest's output lacks {expected:?}");
        table.row(what, expected.trim(), expected.trim());
    }
    Ok(())
}

async fn download_across_migrations(
    stage: &ScenarioContext,
    guest: &Guest,
    runs: u32,
    table: &mut ResultTable,
) -> Result<()> {
    // Emulated hosts copy about 1 MiB/s. The balloon reports the freed pages, which are then not copied.
    stage.log_step("free the guest's caches, and allow slow migrations");
    let drop_caches = "sync; echo 3 >/proc/sys/vm/drop_caches; echo 1 >/proc/sys/vm/compact_memory";
    run_on_client(stage, &ssh(&format!("cloud-init status --wait; sudo sh -c \"{drop_caches}\""))).await?;
    run_on_client(stage, &format!("quorate vm set {VM} --migrate-downtime 3000ms --migrate-timeout 3000s")).await?;

    stage.log_step("curl starts a download, in an SSH session that has to last as long");
    let server = Server::listen(stage)?;
    let curl = ssh(&format!("curl -sS http://{LAB_ADDRESS}:{}/file | sha256sum", server.port));
    run_on_client(stage, &format!("({curl}; echo \"ssh exited with $?\") >{SSH_OUTPUT} 2>&1 &")).await?;
    let mut download = Download::start(respond(server.accept().await?.0).await?)?;

    let (mut durations_s, mut pauses_s) = (Vec::new(), Vec::new());
    let mut source = guest.current_host(stage, CLIENT_HOST).await?;
    for run in 1..=runs {
        let target = stage.hosts().find(|host| *host > source).unwrap_or(HostId(1));
        stage.log_step(&format!("migration {run} of {runs}, to {target}"));
        let started = Instant::now();
        let migration = parse_command_seq(
            &run_on_client(stage, &format!("quorate vm migrate {VM} --to {target} --wait --timeout 15m")).await?,
        )?;
        durations_s.push(started.elapsed().as_secs_f64());
        download.wait_for_progress().await.with_context(|| format!("download after the migration to {target}"))?;
        pauses_s.push(pause_s(stage, source, migration).await?);
        source = target;
    }
    table.row("live migrations", runs.to_string(), "");
    table.row("  duration", format_median_and_max(&mut durations_s), "");
    table.row("  pause until the state was sent", format_median_and_max(&mut pauses_s), "");

    stage.log_step("end the download");
    let (sent, _connection) = download.finish().await?;
    let read_output = async || {
        let output = stage.sh(CLIENT_HOST, &format!("cat {SSH_OUTPUT}")).await?;
        Ok(output.contains("ssh exited").then_some(output))
    };
    let output = stage.wait_until("the SSH session has ended", TIMEOUT, read_output).await?;
    sent.verify(&output, &server, table)?;
    ensure!(output.trim().ends_with("ssh exited with 0"), "the SSH session failed: {output}");
    table.row("exit code of the SSH session", "0", "0");
    Ok(())
}

/// Reads an HTTP request, and starts a response whose body ends with the connection.
async fn respond(connection: TcpStream) -> Result<TcpStream> {
    let mut lines = BufReader::new(connection).lines();
    while lines.next_line().await.context("read curl's request")?.is_some_and(|line| !line.is_empty()) {}
    let mut connection = lines.into_inner().into_inner();
    connection.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.context("respond to curl")?;
    Ok(connection)
}
