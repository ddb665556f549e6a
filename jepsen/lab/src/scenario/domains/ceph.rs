//! Domains on RBD and CephFS under a verifying writer: snapshots, migrations, an outage of Ceph, and a stalled host that
//! is blocklisted. Then a GlusterFS mount. `jepsen/lab/domains/ceph` has the steps.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{CLIENT_HOST, SERVER, run_script};
use crate::control::PowerAction;
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;
use crate::{image, net};

const CLUSTER_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ceph-cluster");
const ADDRESS: &str = "10.77.0.254";
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// Ceph's daemons, which run on this machine in the lab's network namespace, because emulated hosts are too slow.
struct CephCluster {
    netns: String,
    files: PathBuf,
    directory: PathBuf,
    /// Ends the daemons when its standard input is closed.
    server: Option<Child>,
}

impl CephCluster {
    fn command(&self) -> Command {
        let mut command = net::command_in_netns(&self.netns, CLUSTER_SCRIPT);
        command.arg(&self.files).arg(&self.directory).arg(ADDRESS);
        command
    }

    fn run(&self, arguments: &[&str]) -> Result<String> {
        image::run(self.command().args(arguments))
    }

    async fn start(stage: &ScenarioContext) -> Result<CephCluster> {
        let files = image::ceph_files(&stage.dir, &mut |text| stage.log_step(text))?;
        let (netns, directory) = (format!("quorate-lab-{}", stage.dir.path_hash()), stage.dir.root().join("ceph"));
        if directory.exists() {
            std::fs::remove_dir_all(&directory).context("remove the Ceph cluster of an earlier run")?;
        }
        let mut cluster = CephCluster { netns, files, directory, server: None };
        let server = cluster.command().arg("serve").stdin(Stdio::piped()).spawn().context("start Ceph")?;
        let (server, started) = (cluster.server.insert(server), Instant::now());
        while !cluster.directory.join("key").exists() {
            let is_starting = server.try_wait()?.is_none() && started.elapsed() < START_TIMEOUT;
            ensure!(is_starting, "Ceph has not started; see the logs in {}", cluster.directory.display());
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Ok(cluster)
    }
}

impl Drop for CephCluster {
    fn drop(&mut self) {
        // `wait` closes the standard input.
        let _ = self.server.as_mut().map(Child::wait);
    }
}

pub(crate) async fn run(stage: &ScenarioContext, migrations: u32) -> Result<()> {
    let cluster = CephCluster::start(stage).await?;
    for host in stage.hosts() {
        stage.push(host, &cluster.directory.join("key"), "/root/domains/ceph-key").await?;
        run_script(stage, host, "ceph load-modules").await?;
    }
    for domain in ["rbd", "cephfs"] {
        run_on(stage, &cluster, domain, migrations).await?;
    }
    run_script(stage, SERVER, "ceph serve-gluster").await?;
    for host in stage.hosts() {
        run_script(stage, host, "ceph mount-gluster").await?;
    }
    for step in ["create gluster", "start gluster", "snapshots gluster", "migrate gluster 2", "delete gluster"] {
        run_script(stage, CLIENT_HOST, &format!("ceph {step}")).await?;
    }
    Ok(())
}

async fn run_on(stage: &ScenarioContext, cluster: &CephCluster, domain: &str, migrations: u32) -> Result<()> {
    let step = async |host: HostId, step: &str, argument: &str| {
        run_script(stage, host, &format!("ceph {step} {domain} {argument}")).await
    };
    for name in ["create", "register", "start", "snapshots"] {
        step(CLIENT_HOST, name, "").await?;
    }
    step(CLIENT_HOST, "migrate", &migrations.to_string()).await?;

    stage.log_step("all daemons of Ceph stop");
    cluster.run(&["signal", "STOP"])?;
    step(CLIENT_HOST, "outage", "").await?;
    cluster.run(&["signal", "CONT"])?;
    step(CLIENT_HOST, "recover", "").await?;

    // The loss of the leader would add an election, which the slow timers of emulated hosts make long.
    let victim = if stage.leader(SERVER).await? == CLIENT_HOST { HostId(3) } else { CLIENT_HOST };
    step(CLIENT_HOST, "stop", "").await?;
    for name in ["stop-watchdog", "start"] {
        step(victim, name, "").await?;
    }
    let client = stage.sh(victim, &format!("/root/domains/ceph client {domain}")).await?;
    // hostd stays stopped after the pause, so that only the blocklist keeps its guest from writing.
    stage.sh(victim, "systemctl kill --signal=STOP hostd").await?;
    stage.power(victim, PowerAction::Pause).await?;
    step(SERVER, "wait-for-failover", &victim.to_string()).await?;
    let blocklist = cluster.run(&["ceph", "osd", "blocklist", "ls"])?;
    let is_listed = blocklist.lines().any(|line| line.split(' ').next() == Some(client.trim()));
    ensure!(is_listed, "the client {client} of {victim} is not in Ceph's blocklist: {blocklist}");
    let vm_view = stage.quorate_json(SERVER, &["vm", "show", domain]).await?;
    let successor = stage.hosts().find(|host| vm_view["item"]["host_name"] == host.to_string().as_str());
    let successor = successor.context("the guest has no host")?;
    step(successor, "verify", "").await?;

    stage.power(victim, PowerAction::Resume).await?;
    step(victim, "be-rejected", "").await?;
    step(successor, "verify", "").await?;
    step(victim, "return", client.trim()).await?;
    step(SERVER, "stop", "").await?;
    for name in ["start", "start-watchdog", "delete"] {
        step(victim, name, "").await?;
    }
    Ok(())
}
