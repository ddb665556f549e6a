//! Aborts hung NFS requests, so that a guest whose lease has expired can quiesce before the watchdog resets the host.
//!
//! The mount's own timeout comes too late, and NFSv4 has none while its TCP connection is up. A timeout that is short
//! enough would fail requests whenever a server is busy. Aborting happens only when the alternative is a reset.
//!
//! An aborted write can still be in the send queue of a socket, and would reach the disk when the network is back. So
//! the connections are destroyed too, and the host is reset after all if that fails. On a kernel that cannot destroy
//! connections nothing is aborted, because that would make the reset certain even if the guest quiesces a moment later.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::files::StateFile;
use crate::program::STEP_TIMEOUT;
use crate::sockets;

const NFS_PORT: u16 = 2049;
/// A drain issues further requests after an abort, so the abort is repeated.
const ABORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Mount {
    path: PathBuf,
    port: u16,
}

pub(crate) struct NfsAborter {
    /// Where hostd mounts storage domains. Other mounts belong to other software and are left alone.
    mounts_dir: PathBuf,
    /// The server ports of connections that may hold aborted writes.
    tainted_ports: BTreeSet<u16>,
    /// The guest for which requests were aborted last.
    overdue_guest: Option<String>,
    /// Holds `guest` and `tainted` for a restarted process.
    state_file: StateFile,
    abort_task: Option<JoinHandle<()>>,
    next_abort_at: Instant,
    can_destroy_connections: Arc<AtomicBool>,
}

impl NfsAborter {
    pub(crate) fn new(run_dir: &Path) -> NfsAborter {
        let mounts_dir = run_dir.canonicalize().unwrap_or_else(|_| run_dir.to_owned()).join("mounts");
        let state_file = StateFile::new(run_dir, "nfs-tainted.json");
        let (overdue_guest, tainted_ports) = state_file.load().unwrap_or_default();
        let (next_abort_at, can_destroy_connections) = (Instant::now(), Arc::default());
        NfsAborter {
            mounts_dir,
            tainted_ports,
            overdue_guest,
            state_file,
            abort_task: None,
            next_abort_at,
            can_destroy_connections,
        }
    }

    /// Saves the first abort the time of the probe.
    pub(crate) fn probe_in_background(&self) {
        let result = self.can_destroy_connections.clone();
        tokio::spawn(async move { result.fetch_or(sockets::probe_destroy().await.is_ok(), Ordering::Relaxed) });
    }

    /// Takes the guest that has not quiesced in time, if any, and aborts the NFS requests that may block it. Returns
    /// the guest whose aborted writes may still be in a socket, for which the host must be reset even if it quiesced.
    pub(crate) async fn abort_for(&mut self, overdue_guest: Option<String>) -> Option<String> {
        if overdue_guest.is_some() && self.abort_task.is_none() && Instant::now() >= self.next_abort_at {
            (self.overdue_guest, self.next_abort_at) = (overdue_guest, Instant::now() + ABORT_INTERVAL);
            let mount_table = tokio::fs::read("/proc/self/mounts").await.unwrap_or_default();
            let mounts = nfs_mounts(&String::from_utf8_lossy(&mount_table), &self.mounts_dir);
            if !mounts.is_empty() && self.can_abort(sockets::probe_destroy).await {
                self.abort_requests(mounts);
            }
        }
        if let Some(task) = &mut self.abort_task
            && timeout(STEP_TIMEOUT, task).await.is_ok()
        {
            self.abort_task = None;
        }
        if self.abort_task.is_none() && !self.tainted_ports.is_empty() {
            // Every server is included, because pNFS and trunking use addresses that the mount table does not list. NFS
            // clients reconnect by themselves.
            match sockets::destroy_by_port(&self.tainted_ports).await {
                Ok(()) => self.set_tainted(BTreeSet::new()),
                Err(error) => tracing::error!("cannot destroy the NFS connections, so the host is reset: {error}"),
            }
        }
        self.overdue_guest.clone().filter(|_| !self.tainted_ports.is_empty())
    }

    /// A failed probe is repeated, because `ss` may have been installed since.
    async fn can_abort(&self, probe: impl AsyncFnOnce() -> io::Result<()>) -> bool {
        if !self.can_destroy_connections.load(Ordering::Relaxed) {
            match probe().await {
                Ok(()) => self.can_destroy_connections.store(true, Ordering::Relaxed),
                Err(error) => tracing::error!("cannot abort the NFS requests, so the host may be reset: {error}"),
            }
        }
        self.can_destroy_connections.load(Ordering::Relaxed)
    }

    fn set_tainted(&mut self, ports: BTreeSet<u16>) {
        self.state_file.store((!ports.is_empty()).then_some((&self.overdue_guest, &ports)));
        self.tainted_ports = ports;
    }

    fn abort_requests(&mut self, mounts: Vec<Mount>) {
        tracing::warn!(
            guest = self.overdue_guest,
            "the guest has not quiesced: aborting the NFS requests of this host"
        );
        self.set_tainted(mounts.iter().map(|mount| mount.port).chain(self.tainted_ports.iter().copied()).collect());
        self.abort_task = Some(tokio::task::spawn_blocking(move || {
            // A pool thread must not keep the private mount namespace.
            let thread = std::thread::Builder::new().spawn(move || force_unmount_copies(&mounts));
            match thread.map(std::thread::JoinHandle::join) {
                Ok(Ok(Ok(()))) | Ok(Err(_)) => {}
                Ok(Ok(Err(error))) | Err(error) => tracing::error!("cannot abort the NFS requests: {error}"),
            }
        }));
    }
}

/// `MNT_FORCE` fails all pending requests of a file system (`nfs_umount_begin` in Linux). The call is made in a private
/// mount namespace, so the host's mounts stay.
fn force_unmount_copies(mounts: &[Mount]) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    let results: Vec<_> = mounts.iter().map(|mount| umount2(&mount.path, MntFlags::MNT_FORCE)).collect();
    Ok(results.into_iter().collect::<nix::Result<()>>()?)
}

/// The NFS mounts below `directory` in a table like `/proc/self/mounts`.
fn nfs_mounts(table: &str, directory: &Path) -> Vec<Mount> {
    let parse = |line: &str| {
        let [_, path, "nfs" | "nfs4", options, ..] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let path = PathBuf::from(path.replace("\\040", " "));
        let options: Vec<&str> = options.split(',').collect();
        let port = options.iter().find_map(|option| option.strip_prefix("port=")?.parse().ok());
        // Requests on other transports could not be removed from their send queues.
        let is_tcp = options.contains(&"proto=tcp") || options.contains(&"proto=tcp6");
        let port = port.filter(|port| *port != 0).unwrap_or(NFS_PORT);
        (is_tcp && path.starts_with(directory)).then_some(Mount { path, port })
    };
    table.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_tcp_nfs_mounts_of_hostd_are_selected() {
        let table = "nas:/a /run/my\\040q/mounts/a nfs4 rw,vers=4.2,softerr,proto=tcp,timeo=100 0 0\n\
                     nas:/b /run/my\\040q/mounts/b nfs rw,vers=3,proto=tcp6,port=2050,mountport=20048 0 0\n\
                     nas:/c /run/my\\040q/mounts/c nfs rw,vers=3,proto=rdma,mountproto=tcp 0 0\n\
                     tmpfs /run/my\\040q/mounts/d tmpfs rw,proto=tcp 0 0\n\
                     nas:/home /home nfs4 rw,hard,proto=tcp 0 0\n";
        let mount = |name: &str, port| Mount { path: Path::new("/run/my q/mounts").join(name), port };
        assert_eq!(nfs_mounts(table, Path::new("/run/my q/mounts")), [mount("a", 2049), mount("b", 2050)]);
    }

    /// Holds on a kernel without socket destruction too, and without root.
    #[tokio::test]
    async fn the_host_is_spared_only_if_the_connections_are_really_gone() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        let run_dir = tempfile::tempdir().unwrap();
        crate::suspension::Suspension::new(run_dir.path()).announce_support().unwrap();
        let mut aborter = NfsAborter::new(run_dir.path());
        assert_eq!(aborter.abort_for(Some("db".to_owned())).await, None);
        client.write_all(b"without an NFS mount, no connection is touched").unwrap();

        aborter.set_tainted([address.port()].into());
        // The process is restarted between the abort and the destruction of the connections.
        let mut aborter = NfsAborter::new(run_dir.path());
        assert_eq!(aborter.tainted_ports, [address.port()].into());
        let overdue = aborter.abort_for(None).await;
        let is_open = client.write_all(b"late write").is_ok();
        assert_eq!(overdue.as_deref(), is_open.then_some("db"));
    }

    #[tokio::test]
    async fn nothing_is_aborted_until_a_probe_has_destroyed_a_connection() {
        let run_dir = tempfile::tempdir().unwrap();
        let aborter = NfsAborter::new(run_dir.path());
        assert!(!aborter.can_abort(async || Err(io::Error::other("no CONFIG_INET_DIAG_DESTROY"))).await);
        assert!(aborter.can_abort(async || Ok(())).await);
        assert!(aborter.can_abort(async || panic!("a successful probe is not repeated")).await);
    }
}
