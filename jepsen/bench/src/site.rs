//! A three-process cluster of either Quorate or etcd.

use std::path::Path;

use tokio::sync::mpsc;

use super::Peer;
use super::etcd::Etcd;
use super::process::{Process, resident_mib};
use super::quorate::Quorate;

/// How many processes a site has.
pub const MEMBERS: usize = 3;
/// Capacity of a watcher's channel.
pub const WATCH_BUFFER_EVENTS: usize = 1024;
/// Number of distinct objects that commits change.
pub const TARGET_VM_COUNT: usize = 64;

pub enum Site {
    Quorate(Quorate),
    Etcd(Etcd),
}

/// What to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteKind {
    Quorate,
    Etcd,
}

impl SiteKind {
    pub fn name(self) -> &'static str {
        match self {
            SiteKind::Quorate => "quorate",
            SiteKind::Etcd => "etcd",
        }
    }

    /// Quorate, followed by the peer if there is one.
    pub fn with_peer(peer: Option<Peer>) -> Vec<SiteKind> {
        let peer = peer.map(|Peer::Etcd| SiteKind::Etcd);
        std::iter::once(SiteKind::Quorate).chain(peer).collect()
    }
}

impl Site {
    /// Starts a new site in an emptied directory.
    pub async fn start(kind: SiteKind, dir: &Path) -> anyhow::Result<Site> {
        let dir = std::path::absolute(dir)?.join(kind.name());
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        std::fs::create_dir_all(&dir)?;
        Ok(match kind {
            SiteKind::Quorate => Site::Quorate(Quorate::start(&dir).await?),
            SiteKind::Etcd => Site::Etcd(Etcd::start(&dir).await?),
        })
    }

    /// One commit, acknowledged. Clients are spread over the members.
    pub async fn commit(&self, client: usize, payload: &str) -> anyhow::Result<()> {
        match self {
            Site::Quorate(site) => site.commit(client, payload).await,
            Site::Etcd(site) => site.commit(client, payload).await,
        }
    }

    /// One linearizable read, through the member of this client.
    pub async fn read(&self, client: usize) -> anyhow::Result<()> {
        match self {
            Site::Quorate(site) => site.read(client).await,
            Site::Etcd(site) => site.read(client).await,
        }
    }

    /// A stream of what is committed from now on, from the member of this watcher.
    pub async fn watch(&self, watcher: usize) -> anyhow::Result<mpsc::Receiver<String>> {
        match self {
            Site::Quorate(site) => site.watch(watcher).await,
            Site::Etcd(site) => site.watch(watcher).await,
        }
    }

    /// Index of the member that leads.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        match self {
            Site::Quorate(site) => site.leader().await,
            Site::Etcd(site) => site.leader().await,
        }
    }

    pub fn kill(&mut self, member: usize) {
        match self {
            Site::Quorate(site) => site.members[member].kill(),
            Site::Etcd(site) => site.members[member].kill(),
        }
    }

    /// Restarts a killed member and waits until it responds.
    pub async fn restart(&mut self, member: usize) -> anyhow::Result<()> {
        match self {
            Site::Quorate(site) => site.restart(member).await,
            Site::Etcd(site) => site.restart(member).await,
        }
    }

    /// Process ids, by member.
    pub fn pids(&self) -> Vec<u32> {
        let members = match self {
            Site::Quorate(site) => &site.members,
            Site::Etcd(site) => &site.members,
        };
        members.iter().map(Process::id).collect()
    }

    /// Resident memory of each member, in MiB.
    pub fn resident_mib(&self) -> Vec<f64> {
        self.pids().into_iter().filter_map(resident_mib).collect()
    }
}
