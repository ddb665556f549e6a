//! Aborts hung NFS requests, so that a guest whose lease has expired can quiesce before the watchdog resets the host.
//!
//! The mount's own timeout comes too late, and NFSv4 has none while its TCP connection is up. A timeout that is short
//! enough would fail requests whenever a server is busy. Aborting happens only when the alternative is a reset.
//!
//! An aborted write can still be in the send queue of a socket, and would reach the disk when the network is back. So
//! the connections are destroyed too, and the host is reset after all if that fails.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const NFS_PORT: u16 = 2049;
/// For each step. The steps take milliseconds, and the device allows 5 to 10 s for all of them.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Mount {
    path: PathBuf,
    port: u16,
}

pub(crate) struct Aborter {
    /// Where hostd mounts storage domains. Other mounts belong to other software and are left alone.
    directory: PathBuf,
    /// The server ports of connections that may hold aborted writes.
    tainted: BTreeSet<u16>,
    /// The guest for which requests were aborted last.
    guest: Option<String>,
    aborting: Option<JoinHandle<()>>,
}

impl Aborter {
    pub(crate) fn new(run_dir: &Path) -> Aborter {
        let directory = run_dir.canonicalize().unwrap_or_else(|_| run_dir.to_owned()).join("mounts");
        Aborter { directory, tainted: BTreeSet::new(), guest: None, aborting: None }
    }

    /// Takes the guest that has not quiesced in time, if any, and aborts the NFS requests that may block it. Returns the
    /// guest for which the host must be reset: that one, or an earlier one whose writes may still be in a socket.
    pub(crate) async fn overdue_guest(&mut self, overdue: Option<String>) -> Option<String> {
        if overdue.is_some() {
            self.guest.clone_from(&overdue);
            self.abort_requests().await;
        }
        if let Some(task) = &mut self.aborting
            && timeout(STEP_TIMEOUT, task).await.is_ok()
        {
            self.aborting = None;
        }
        if self.aborting.is_none() && !self.tainted.is_empty() {
            match destroy_connections(&self.tainted).await {
                Ok(()) => self.tainted.clear(),
                Err(error) => tracing::error!("cannot destroy the NFS connections, so the host is reset: {error}"),
            }
        }
        if self.tainted.is_empty() { overdue } else { self.guest.clone() }
    }

    async fn abort_requests(&mut self) {
        let table = tokio::fs::read("/proc/self/mounts").await.unwrap_or_default();
        let mounts = nfs_mounts(&String::from_utf8_lossy(&table), &self.directory);
        if mounts.is_empty() || self.aborting.is_some() {
            return;
        }
        tracing::warn!(guest = self.guest, "the guest has not quiesced: aborting the NFS requests of this host");
        self.tainted.extend(mounts.iter().map(|mount| mount.port));
        self.aborting = Some(tokio::task::spawn_blocking(move || {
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

/// Destroys the TCP connections to these ports, with their send queues. Every server is included, because pNFS and
/// trunking use addresses that the mount table does not list. NFS clients reconnect by themselves.
async fn destroy_connections(ports: &BTreeSet<u16>) -> io::Result<()> {
    let before = sockets(ports, None).await?;
    sockets(ports, Some("--kill")).await?;
    // `ss --kill` reports no error on a kernel without CONFIG_INET_DIAG_DESTROY.
    match sockets(ports, None).await?.intersection(&before).count() {
        0 => Ok(()),
        left => Err(io::Error::other(format!("`ss --kill` left {left} open; it needs CONFIG_INET_DIAG_DESTROY"))),
    }
}

/// Runs `ss` on the connections to these ports, and returns their cookies, which the kernel never reuses.
async fn sockets(ports: &BTreeSet<u16>, action: Option<&str>) -> io::Result<BTreeSet<String>> {
    let filter: Vec<String> = ports.iter().map(|port| format!("dport = :{port}")).collect();
    let mut ss = Command::new("ss");
    ss.args(["--no-header", "--tcp", "--numeric", "--extended"]).args(action).kill_on_drop(true);
    ss.args(["state", "connected", "exclude", "time-wait"]).arg(format!("( {} )", filter.join(" or ")));
    let output = timeout(STEP_TIMEOUT, ss.output()).await?.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot run `ss`: {error}; {}", distro::Package::Iproute.install_hint()))
    })?;
    if !output.status.success() {
        return Err(io::Error::other(format!("`ss` failed: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    let cookie = |line: &str| line.split_whitespace().find(|field| field.starts_with("sk:")).unwrap_or(line).to_owned();
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(cookie).collect())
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
        let mut aborter = Aborter::new(run_dir.path());
        assert_eq!(aborter.overdue_guest(Some("db".to_owned())).await.as_deref(), Some("db"));
        assert_eq!(aborter.overdue_guest(None).await, None);
        client.write_all(b"without an NFS mount, no connection is touched").unwrap();

        aborter.tainted.insert(address.port());
        let overdue = aborter.overdue_guest(None).await;
        let is_open = client.write_all(b"late write").is_ok();
        assert_eq!(overdue.as_deref(), is_open.then_some("db"));
    }
}
