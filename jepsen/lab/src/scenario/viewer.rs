//! A minimal RFB (RFC 6143) client behind `quorate vm vnc`. It types keys and checks that updates keep arriving.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use flate2::{Decompress, FlushDecompress};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::stage::ScenarioContext;
use crate::lifecycle;
use crate::net;
use crate::state::{HostId, LabState};

const SHARED_SESSION: u8 = 1;
const PROTOCOL_VERSION_BYTES: usize = 12;
const SERVER_INIT_BYTES: usize = 24;
const RECTANGLE_HEADER_BYTES: usize = 12;

const SECURITY_NONE: u8 = 1;
const SET_ENCODINGS: u8 = 2;
const KEY_EVENT: u8 = 4;
const FRAMEBUFFER_UPDATE: u8 = 0;

const ZRLE: i32 = 16;
const DESKTOP_SIZE: i32 = -223;
/// Update requests for the whole framebuffer, whatever its size.
const INCREMENTAL_UPDATE: [u8; 10] = [3, 1, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
const FULL_UPDATE: [u8; 10] = [3, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
const RETURN_KEYSYM: u32 = 0xff0d;
/// Between two keys. A guest that reads more slowly than that loses some, as of a person.
const KEY_INTERVAL: Duration = Duration::from_millis(60);
const TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) struct Viewer {
    /// Ends the connection when it is dropped.
    _processes: [Child; 2],
    to_server: ChildStdin,
    from_server: ChildStdout,
    zlib: Decompress,
    /// Tiles that came.
    pub tiles: usize,
}

/// `quorate vm vnc`, listening on a loopback port in the lab's network namespace.
pub(crate) struct VncProxy {
    process: Child,
    pub netns: String,
    pub port: String,
    /// The URL of the host, and a file with an admin token for it.
    pub server: String,
    pub token: PathBuf,
}

impl VncProxy {
    /// Connects from outside the hosts, through the given host.
    pub(crate) async fn start(stage: &ScenarioContext, via: HostId, vm: &str) -> Result<Self> {
        let LabState { config, .. } = LabState::load(&stage.dir)?.context("the lab is gone")?;
        let directory = stage.dir.root().join("viewer");
        std::fs::create_dir_all(&directory).context("make a directory for a viewer")?;
        let (ca_file, token) = (directory.join("ca.pem"), directory.join("token"));
        std::fs::write(&ca_file, stage.sh(via, "cat /var/lib/quorate/identity/ca.pem").await?)?;
        std::fs::write(&token, stage.sh(via, "quorate token create --purpose admin --ttl 3h").await?)?;

        let quorate = lifecycle::binaries_directory()?.join("quorate").display().to_string();
        let server = format!("https://{}:7443", via.address());
        // No window opens where `remote-viewer` is installed.
        let mut proxy = Command::from(net::command_in_netns(&config.netns, "env"));
        proxy.args(["PATH=/nonexistent", &quorate, "--server", &server, "--ca"]).arg(&ca_file);
        proxy.arg("--token-file").arg(&token).args(["vm", "vnc", vm]).kill_on_drop(true);
        let mut proxy = proxy.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().context("start quorate")?;
        let mut stderr_lines = BufReader::new(proxy.stderr.take().context("no pipe")?).lines();
        let port = loop {
            let line = stderr_lines.next_line().await?.context("`quorate vm vnc` printed no port")?;
            if let Some((_, port)) = line.split_once("127.0.0.1:") {
                break port.chars().take_while(char::is_ascii_digit).collect::<String>();
            }
        };
        tokio::spawn(async move {
            while let Ok(Some(line)) = stderr_lines.next_line().await {
                println!("  viewer | {line}")
            }
        });
        Ok(Self { process: proxy, netns: config.netns, port, server, token })
    }
}

impl Viewer {
    pub(crate) async fn open(stage: &ScenarioContext, via: HostId, vm: &str) -> Result<Viewer> {
        let VncProxy { process: proxy, netns, port, .. } = VncProxy::start(stage, via, vm).await?;
        let mut netcat = Command::from(net::command_in_netns(&netns, "busybox"));
        netcat.args(["nc", "127.0.0.1", &port]).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut netcat = netcat.spawn().context("start nc")?;
        let (to_server, from_server) = netcat.stdin.take().zip(netcat.stdout.take()).context("no pipes")?;
        let zlib = Decompress::new(true);
        let mut viewer = Viewer { _processes: [proxy, netcat], to_server, from_server, zlib, tiles: 0 };
        viewer.handshake().await?;
        Ok(viewer)
    }

    async fn handshake(&mut self) -> Result<()> {
        self.read::<PROTOCOL_VERSION_BYTES>().await?;
        self.to_server.write_all(b"RFB 003.008\n").await?;
        ensure!(self.read().await? == [1, SECURITY_NONE], "the VNC server requires a password");
        self.to_server.write_all(&[SECURITY_NONE]).await?;
        ensure!(self.read().await? == [0; 4], "the VNC server rejected the client");
        self.to_server.write_all(&[SHARED_SESSION]).await?;
        let server_init = self.read::<SERVER_INIT_BYTES>().await?;
        let mut name = vec![0; usize::from(server_init[SERVER_INIT_BYTES - 1])];
        self.from_server.read_exact(&mut name).await?;
        let encodings = [ZRLE, DESKTOP_SIZE].map(i32::to_be_bytes).concat();
        self.to_server.write_all(&[&[SET_ENCODINGS, 0, 0, 2][..], &encodings, &FULL_UPDATE].concat()).await?;
        self.read_update().await
    }

    async fn read<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        let read = tokio::time::timeout(TIMEOUT, self.from_server.read_exact(&mut bytes)).await;
        read.context("timed out waiting for the VNC server")?.context("the VNC connection was lost")?;
        Ok(bytes)
    }

    /// Reads one update and requests the next.
    pub(crate) async fn read_update(&mut self) -> Result<()> {
        let [FRAMEBUFFER_UPDATE, _, high, low] = self.read().await? else { bail!("expected a framebuffer update") };
        let mut is_resized = false;
        for _ in 0..u16::from_be_bytes([high, low]) {
            let rectangle_header: [u8; RECTANGLE_HEADER_BYTES] = self.read().await?;
            let encoding = i32::from_be_bytes([
                rectangle_header[8],
                rectangle_header[9],
                rectangle_header[10],
                rectangle_header[11],
            ]);
            match encoding {
                DESKTOP_SIZE => is_resized = true,
                ZRLE => self.read_tile().await?,
                other => bail!("the VNC server sent unrequested encoding {other}"),
            }
        }
        self.to_server.write_all(if is_resized { &FULL_UPDATE } else { &INCREMENTAL_UPDATE }).await?;
        Ok(())
    }

    /// Decodes only if the zlib stream continued across the migration.
    async fn read_tile(&mut self) -> Result<()> {
        let mut compressed = vec![0; u32::from_be_bytes(self.read().await?) as usize];
        self.from_server.read_exact(&mut compressed).await?;
        let mut pixels = Vec::with_capacity(64 << 10);
        let before = self.zlib.total_in();
        self.zlib.decompress_vec(&compressed, &mut pixels, FlushDecompress::Sync).context("corrupt ZRLE data")?;
        ensure!(self.zlib.total_in() - before == compressed.len() as u64, "corrupt ZRLE data");
        self.tiles += 1;
        Ok(())
    }

    /// Types a line, as a person does who looks at what appears.
    pub(crate) async fn type_line(&mut self, line: &str) -> Result<()> {
        for key in line.chars().map(u32::from).chain([RETURN_KEYSYM]) {
            for is_down in [1, 0] {
                let [a, b, c, d] = key.to_be_bytes();
                self.to_server.write_all(&[KEY_EVENT, is_down, 0, 0, a, b, c, d]).await?;
            }
            tokio::time::sleep(KEY_INTERVAL).await;
        }
        Ok(())
    }
}
