//! TCP servers at the lab's address, which guests reach through NAT.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use futures::FutureExt;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{NetworkGuest, TIMEOUT, lab_netns};
use crate::scenario::stage::ScenarioContext;
use crate::{clock, net};

pub(crate) const LAB_ADDRESS: &str = "10.77.0.254";

pub(crate) struct Server {
    listener: TcpListener,
    pub port: u16,
}

impl Server {
    pub(crate) fn listen(stage: &ScenarioContext) -> Result<Server> {
        let bind = || std::net::TcpListener::bind((LAB_ADDRESS, 0)).context("listen at the lab's address");
        let listener = net::open_in_netns(&lab_netns(stage), bind)?;
        listener.set_nonblocking(true)?;
        Ok(Server { port: listener.local_addr()?.port(), listener: TcpListener::from_std(listener)? })
    }

    pub(crate) async fn accept(&self) -> Result<(TcpStream, SocketAddr)> {
        let accepted = tokio::time::timeout(TIMEOUT, self.listener.accept()).await;
        accepted.context("no guest connected to the lab's server")?.context("accept a guest's connection")
    }

    /// Runs a script in the guest, with a new connection to this server as its stdin and stdout. The script must not
    /// contain single quotes.
    pub(crate) async fn connect_from(
        &self,
        stage: &ScenarioContext,
        guest: &NetworkGuest,
        script: &str,
    ) -> Result<TcpStream> {
        guest.spawn(stage, &format!("nc {LAB_ADDRESS} {} -e sh -c '{script}'", self.port)).await?;
        Ok(self.accept().await?.0)
    }

    /// Counts and closes the connections that have not been accepted.
    pub(crate) fn pending_connections(&self) -> usize {
        std::iter::from_fn(|| self.listener.accept().now_or_never()?.ok()).count()
    }
}

/// The output of a script in a guest, with the lab's time at the arrival of each line.
pub(crate) struct OutputLog {
    lines: Arc<Mutex<Vec<(u64, String)>>>,
}

impl OutputLog {
    pub(crate) async fn start(stage: &ScenarioContext, guest: &NetworkGuest, script: &str) -> Result<OutputLog> {
        let connection = Server::listen(stage)?.connect_from(stage, guest, script).await?;
        let lines = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&lines);
        tokio::spawn(async move {
            let mut reader = BufReader::new(connection).lines();
            while let Ok(Some(line)) = reader.next_line().await {
                log.lock().unwrap_or_else(PoisonError::into_inner).push((clock::now_ns(), line));
            }
        });
        Ok(OutputLog { lines })
    }

    /// The lines that contain `text` and arrived at or after `since_ns`.
    pub(crate) fn matching(&self, text: &str, since_ns: u64) -> Vec<(u64, String)> {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.iter().filter(|(t_ns, line)| *t_ns >= since_ns && line.contains(text)).cloned().collect()
    }

    /// Waits for `count` more lines that contain `text`.
    pub(crate) async fn wait_for_more(
        &self,
        stage: &ScenarioContext,
        what: &str,
        text: &str,
        count: usize,
    ) -> Result<()> {
        let since_ns = stage.now_ns();
        stage.wait_until(what, TIMEOUT, async || Ok((self.matching(text, since_ns).len() >= count).then_some(()))).await
    }
}

/// The text that identifies a reply in the output of ping.
pub(crate) const PING_REPLY: &str = "bytes from";
