//! Tries each feature, because distributions backport and disable features regardless of the kernel's version.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use hostd_api::host_capability::{CGROUP_V2, IO_URING, IOMMU, LANDLOCK, PRESSURE, SELINUX, SOCKET_ABORT, WIREGUARD};
use rustix::io::Errno;
use statemachine::state::CapabilityStatus::{self, Available, Missing, Unknown};
use statemachine::state::HostCapability;

use super::netlink;
use crate::text::one_line;

const IO_URING_PARAMS_WORDS: usize = 30;
const IO_URING_FLAGS_INDEX: usize = 2;

/// Loading a kernel module can hang.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The status and its detail. An error means that the status is unknown.
pub(super) type Finding = io::Result<(CapabilityStatus, String)>;

/// Probes this host, for hostd and `quorate host check`.
pub async fn probe() -> io::Result<Vec<HostCapability>> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Not a thread of the pool: the teardown of an io_uring interrupts a later system call of its creator.
    std::thread::Builder::new().spawn(move || drop(sender.send(probe_all(Path::new("/")))))?;
    common::program::with_timeout(TIMEOUT, async { receiver.await.map_err(io::Error::other) }).await
}

fn probe_all(root: &Path) -> Vec<HostCapability> {
    let findings = [
        (LANDLOCK, probe_landlock()),
        (SELINUX, probe_selinux(root)),
        (IOMMU, probe_iommu(root)),
        (WIREGUARD, probe_wireguard()),
        (SOCKET_ABORT, probe_socket_abort()),
        (CGROUP_V2, probe_cgroup(root)),
        (PRESSURE, probe_pressure(root)),
        (IO_URING, probe_io_uring()),
    ];
    Vec::from(findings.map(|(name, finding)| {
        let (status, detail) = finding.unwrap_or_else(|error| (Unknown, format!("the probe failed: {error}")));
        HostCapability { name: name.to_owned(), status, detail: one_line(&detail, HostCapability::MAX_TEXT) }
    }))
}

fn make_finding(status: CapabilityStatus, detail: &str) -> Finding {
    Ok((status, detail.to_owned()))
}

/// `causes` has the errors that prove the feature's absence. Any other, such as a lack of memory, proves nothing.
fn missing_on_errno(error: impl Into<io::Error>, causes: &[(Errno, &str)]) -> Finding {
    let error: io::Error = error.into();
    match causes.iter().find(|(errno, _)| error.raw_os_error() == Some(errno.raw_os_error())) {
        Some((_, cause)) => make_finding(Missing, cause),
        None => Err(error),
    }
}

const NOT_BUILT: &str = "not in this kernel";
const DISABLED: &str = "disabled at boot";

fn probe_io_uring() -> Finding {
    /// The newest feature that the VMM's rings need.
    const IORING_SETUP_R_DISABLED: u32 = 1 << 6;
    // An `io_uring_params`, whose third field has the flags.
    let mut parameters = [0_u32; IO_URING_PARAMS_WORDS];
    parameters[IO_URING_FLAGS_INDEX] = IORING_SETUP_R_DISABLED;
    // SAFETY: the kernel accesses only the 120 bytes of the parameters.
    let ring = unsafe { libc::syscall(libc::SYS_io_uring_setup, 1_usize, parameters.as_mut_ptr()) };
    if ring < 0 {
        let causes = [
            (Errno::NOSYS, NOT_BUILT),
            (Errno::PERM, "disabled by a sysctl or a seccomp filter"),
            (Errno::ACCESS, "denied by the security policy"),
            (Errno::INVAL, "older than Linux 5.10"),
        ];
        return missing_on_errno(io::Error::last_os_error(), &causes);
    }
    // SAFETY: the descriptor is new, and has no other owner.
    drop(unsafe { OwnedFd::from_raw_fd(ring as RawFd) });
    // A VMM has dropped its privileges when it gets a further disk.
    match fs::read_to_string("/proc/sys/kernel/io_uring_disabled").is_ok_and(|value| value.trim() == "1") {
        true => make_finding(Missing, "restricted to privileged processes"),
        false => make_finding(Available, "enabled"),
    }
}

fn probe_landlock() -> Finding {
    const LANDLOCK_CREATE_RULESET_VERSION: usize = 1;
    // SAFETY: with this flag, the call accesses no memory and creates no descriptor.
    let abi =
        unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0_usize, 0_usize, LANDLOCK_CREATE_RULESET_VERSION) };
    if abi < 0 {
        let causes = [(Errno::NOSYS, NOT_BUILT), (Errno::OPNOTSUPP, DISABLED), (Errno::PERM, "denied by seccomp")];
        return missing_on_errno(io::Error::last_os_error(), &causes);
    }
    Ok((Available, format!("ABI {abi}")))
}

pub(super) fn probe_selinux(root: &Path) -> Finding {
    // Here and below: an absent file proves nothing if its file system is not mounted.
    fs::metadata(root.join("sys/fs"))?;
    match fs::read_to_string(root.join("sys/fs/selinux/enforce")) {
        Ok(mode) => make_finding(Available, if mode.trim() == "0" { "permissive" } else { "enforcing" }),
        Err(error) => missing_on_errno(error, &[(Errno::NOENT, "disabled")]),
    }
}

pub(super) fn probe_iommu(root: &Path) -> Finding {
    fs::metadata(root.join("sys/class"))?;
    // IOMMU groups are no evidence, because mediated devices have them too.
    match fs::read_dir(root.join("sys/class/iommu")).map(Iterator::count) {
        Ok(0) => make_finding(Missing, "absent or disabled"),
        Ok(_) => make_finding(Available, "enabled"),
        Err(error) => missing_on_errno(error, &[(Errno::NOENT, NOT_BUILT)]),
    }
}

fn probe_wireguard() -> Finding {
    match netlink::find_family("wireguard") {
        Ok(()) => make_finding(Available, "loaded"),
        Err(error) => missing_on_errno(error, &[(Errno::NOENT, "the kernel module cannot be loaded")]),
    }
}

pub(super) fn probe_socket_abort() -> Finding {
    // The watchdog aborts connections with this program.
    if let Err(error) = Command::new("ss").arg("--version").output() {
        return make_finding(Missing, &format!("cannot run `ss`: {error}"));
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    match netlink::destroy_listener(SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.local_addr()?.port())) {
        Ok(()) => make_finding(Available, "enabled"),
        Err(Errno::PERM) => make_finding(Unknown, "needs root"),
        Err(error) => {
            let no_module = (Errno::NOENT, "the kernel module tcp_diag cannot be loaded");
            missing_on_errno(error, &[(Errno::OPNOTSUPP, NOT_BUILT), (Errno::PROTONOSUPPORT, NOT_BUILT), no_module])
        }
    }
}

/// The mount point of cgroup v2 in the file system at `root`.
pub fn cgroup2_mount(root: &Path) -> Option<PathBuf> {
    let mounts = ["sys/fs/cgroup", "sys/fs/cgroup/unified"].map(|path| root.join(path));
    mounts.into_iter().find(|mount| mount.join("cgroup.procs").exists() && mount.join("cgroup.controllers").exists())
}

pub(super) fn probe_cgroup(root: &Path) -> Finding {
    fs::metadata(root.join("sys/fs"))?;
    match cgroup2_mount(root) {
        Some(mount) if mount.ends_with("unified") => make_finding(Available, "hybrid of versions 1 and 2"),
        Some(_) => make_finding(Available, "version 2"),
        None if root.join("sys/fs/cgroup/memory").exists() => make_finding(Missing, "version 1"),
        None => make_finding(Missing, "not mounted"),
    }
}

pub(super) fn probe_pressure(root: &Path) -> Finding {
    fs::metadata(root.join("proc/self"))?;
    match fs::read(root.join("proc/pressure/cpu")) {
        Ok(_) => make_finding(Available, "enabled"),
        Err(error) => missing_on_errno(error, &[(Errno::NOENT, "absent or disabled"), (Errno::OPNOTSUPP, DISABLED)]),
    }
}
