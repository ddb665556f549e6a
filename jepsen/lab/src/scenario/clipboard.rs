//! `lab show clipboard`: TigerVNC and the portal exchange Korean text with Debian's `spice-vdagent` in a guest. Both
//! stay connected across a migration and a reset.
//!
//! The scripts in `jepsen/lab/viewers` run the viewers. Each prints a line once it is connected, responds with one line
//! to the commands `copy TEXT` and `paste`, and exits at the end of its input.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::guest::{GUEST_BOOT_TIMEOUT, Guest};
use super::stage::ScenarioContext;
use super::viewer::VncProxy;
use crate::image::root_disk::Kind;
use crate::state::HostId;
use crate::{image, net};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/viewers");
/// The viewers connect through this host, also after the guest has left it.
const SOURCE: HostId = HostId(1);
const DESTINATION: HostId = HostId(2);
const VM: &str = "desktop";
const DISK: &str = "shared";
const X_SERVER_READY: &str = "quorate-guest runs its X server";
const XCLIP: &str = "xclip -display :0 -selection clipboard";
const TIMEOUT: Duration = Duration::from_secs(240);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    stage.fill_shared_disk(DISK, &image::root_disk(&stage.dir, Kind::Clipboard, &mut |text| println!("{text}"))?)?;
    stage.form_ready_cluster().await?;
    let disk = format!("id=root,path=/dev/disk/by-id/virtio-{DISK}");
    let create = ["vm", "create", VM, "--machine", "q-bios-3", "--clipboard"];
    stage.quorate(SOURCE, &[&create[..], &["--vcpus", "1", "--memory", "384MiB", "--disk", &disk]].concat()).await?;
    let (guest, started_ns) = (Guest::lookup(stage, SOURCE, VM).await?, stage.now_ns());
    stage.quorate(SOURCE, &["vm", "start", VM, "--host", &SOURCE.to_string(), "--no-wait"]).await?;
    stage.wait_for_console(SOURCE, X_SERVER_READY, started_ns, GUEST_BOOT_TIMEOUT).await?;

    let proxy = VncProxy::start(stage, SOURCE, VM).await?;
    let mut viewers = [
        ScriptedViewer::start(&proxy.netns, "tigervnc", &[&format!("127.0.0.1::{}", proxy.port)]).await?,
        ScriptedViewer::start(&proxy.netns, "portal", &[&proxy.server, &proxy.token.to_string_lossy(), VM]).await?,
    ];
    check_copy_and_paste(stage, &guest, &mut viewers, "after the start").await?;

    let copied_text = "마이그레이션 전에 복사한 글";
    viewers[0].request(&format!("copy {copied_text}")).await?;
    expect_in_guest(stage, &guest, copied_text).await?;
    stage.quorate(SOURCE, &["vm", "migrate", VM, "--to", &DESTINATION.to_string(), "--wait", "--timeout=3m"]).await?;
    expect_in_guest(stage, &guest, copied_text).await?;
    check_copy_and_paste(stage, &guest, &mut viewers, "after a migration").await?;

    let reset_ns = stage.now_ns();
    stage.quorate(SOURCE, &["vm", "reset", VM]).await?;
    stage.wait_for_console(DESTINATION, X_SERVER_READY, reset_ns, GUEST_BOOT_TIMEOUT).await?;
    check_copy_and_paste(stage, &guest, &mut viewers, "after a reset").await?;
    for mut viewer in viewers {
        // Waiting closes the script's input.
        viewer.process.wait().await?;
    }
    Ok(())
}

async fn check_copy_and_paste(
    stage: &ScenarioContext,
    guest: &Guest,
    viewers: &mut [ScriptedViewer],
    phase: &str,
) -> Result<()> {
    stage.log_step(&format!("copy and paste {phase}"));
    for viewer in viewers.iter_mut() {
        let text = format!("안녕하세요, from {} {phase}", viewer.name);
        viewer.request(&format!("copy {text}")).await?;
        expect_in_guest(stage, guest, &text).await?;
    }
    let text = format!("반갑습니다, from the guest {phase}");
    guest.sh(stage, SOURCE, &format!("printf %s '{text}' | {XCLIP} >/dev/null 2>&1")).await?;
    for viewer in viewers {
        expect_text(stage, viewer.name, &text, async || viewer.request("paste").await).await?;
    }
    Ok(())
}

async fn expect_in_guest(stage: &ScenarioContext, guest: &Guest, text: &str) -> Result<()> {
    expect_text(stage, "the guest", text, async || guest.sh(stage, SOURCE, &format!("{XCLIP} -out")).await).await
}

async fn expect_text(
    stage: &ScenarioContext,
    side: &str,
    text: &str,
    mut paste: impl AsyncFnMut() -> Result<String>,
) -> Result<()> {
    let what = format!("{side} pastes {text:?}");
    let has_arrived = async || {
        let pasted = paste().await?;
        ensure!(pasted.trim_end_matches('\n') == text, "its clipboard has {pasted:?}");
        Ok(Some(()))
    };
    stage.wait_until(&what, TIMEOUT, has_arrived).await?;
    println!("  {what}");
    Ok(())
}

struct ScriptedViewer {
    name: &'static str,
    process: Child,
    responses: Lines<BufReader<ChildStdout>>,
}

impl ScriptedViewer {
    async fn start(netns: &str, name: &'static str, arguments: &[&str]) -> Result<Self> {
        let mut command = Command::from(net::command_in_netns(netns, &format!("{SCRIPTS}/{name}")));
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().with_context(|| format!("start the viewer {name}"))?;
        let responses = BufReader::new(process.stdout.take().context("no pipe")?).lines();
        let mut viewer = Self { name, process, responses };
        viewer.response().await?;
        Ok(viewer)
    }

    async fn request(&mut self, command: &str) -> Result<String> {
        let sent = self.process.stdin.as_mut().context("no pipe")?.write_all(format!("{command}\n").as_bytes()).await;
        sent.with_context(|| format!("the viewer {} has exited", self.name))?;
        self.response().await
    }

    async fn response(&mut self) -> Result<String> {
        let line = tokio::time::timeout(TIMEOUT, self.responses.next_line()).await;
        let line = line.with_context(|| format!("the viewer {} does not respond", self.name))??;
        line.with_context(|| format!("the viewer {} has exited", self.name))
    }
}
