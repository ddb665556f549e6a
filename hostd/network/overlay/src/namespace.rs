//! Network namespaces that are pinned by a bind mount, so that they outlive the process that created them.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

use crate::error::{OperationContext, Result, ignore_errnos};

/// `NSFS_MAGIC` in linux/magic.h.
const NSFS_MAGIC: i64 = 0x6e73_6673;

#[derive(Debug)]
pub struct Namespace {
    file: File,
    path: PathBuf,
}

impl Namespace {
    /// Opens the namespace that is pinned at `path`, or creates one there.
    pub(crate) fn open_or_create(path: &Path) -> Result<Namespace> {
        if let Some(namespace) = Namespace::open(path) {
            return Ok(namespace);
        }
        let create = || -> io::Result<File> {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            File::create(path)?;
            unshare(CloneFlags::CLONE_NEWNET)?;
            mount(Some("/proc/thread-self/ns/net"), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
            File::open(path)
        };
        let file = on_new_thread(create).with_operation(format!("create network namespace {}", path.display()))?;
        Ok(Namespace { file, path: path.to_owned() })
    }

    /// A new namespace that ends when it is dropped and its sockets are closed.
    pub(crate) fn anonymous() -> Result<Namespace> {
        let path = PathBuf::from("/proc/thread-self/ns/net");
        let create = || unshare(CloneFlags::CLONE_NEWNET).map_err(io::Error::from).and_then(|()| File::open(&path));
        Ok(Namespace { file: on_new_thread(create).with_operation("create a network namespace")?, path })
    }

    pub(crate) fn open(path: &Path) -> Option<Namespace> {
        let file = File::open(path).ok()?;
        let is_pinned = rustix::fs::fstatfs(&file).ok()?.f_type == NSFS_MAGIC;
        is_pinned.then(|| Namespace { file, path: path.to_owned() })
    }

    /// Runs `work` on a thread in this namespace. The sockets that it opens and the programs that it starts stay there.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        on_new_thread(|| {
            setns(&self.file, CloneFlags::CLONE_NEWNET).with_operation(format!("enter {}", self.path.display()))?;
            work()
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Removes the pin at `path`. The kernel frees the namespace when its last socket is closed.
    pub(crate) fn remove(path: &Path) -> Result {
        let unmount_result =
            ignore_errnos(&[libc::EINVAL], umount2(path, MntFlags::MNT_DETACH).map_err(io::Error::from));
        ignore_errnos(&[libc::ENOENT], unmount_result.and_then(|()| fs::remove_file(path)))
            .with_operation(format!("remove {}", path.display()))
    }
}

/// A thread of a pool must never change its namespace.
pub(crate) fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Reads `/proc/sys/net/NAME` of the calling thread's namespace.
pub(crate) fn is_sysctl_enabled(name: &str) -> bool {
    fs::read_to_string(format!("/proc/sys/net/{name}")).is_ok_and(|value| value.trim() != "0")
}

/// Sets `/proc/sys/net/NAME` in the calling thread's namespace, if the kernel has that setting.
pub(crate) fn set_sysctl(name: &str, is_on: bool) -> Result {
    let result = fs::write(format!("/proc/sys/net/{name}"), if is_on { "1" } else { "0" });
    ignore_errnos(&[libc::ENOENT], result).with_operation(format!("set net.{}", name.replace('/', ".")))
}

/// Docker loads `br_netfilter`, which would pass the frames between guests through the IP layer and its rules.
pub(crate) fn disable_bridge_netfilter() -> Result {
    const FLAGS: [&str; 2] = ["bridge/bridge-nf-call-iptables", "bridge/bridge-nf-call-ip6tables"];
    FLAGS.into_iter().filter(|flag| is_sysctl_enabled(flag)).try_for_each(|flag| set_sysctl(flag, false))
}

/// Overrides the settings that a new namespace inherits from the host.
pub(crate) fn reset_sysctls() -> Result {
    // ARP requests to link-local MAC addresses bypass the bridge and arrive on the tap. They would create neighbor
    // entries, whose limit is shared with the host.
    set_sysctl("ipv4/conf/all/arp_ignore", true)?;
    for scope in ["all", "default"] {
        set_sysctl(&format!("ipv6/conf/{scope}/disable_ipv6"), true)?;
        for name in ["rp_filter", "send_redirects", "accept_redirects", "accept_source_route", "proxy_arp"] {
            set_sysctl(&format!("ipv4/conf/{scope}/{name}"), false)?;
        }
    }
    Ok(())
}
