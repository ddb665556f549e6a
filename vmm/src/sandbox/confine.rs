//! The process-wide restrictions, applied in the order that the kernel requires. Each is a per-thread property that
//! later threads inherit, so this runs while the process is single-threaded.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use confinement::PrivateRoot;
use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset, RulesetAttr,
    RulesetCreatedAttr, RulesetError, RulesetStatus, Scope,
};
use rustix::fs::{Gid, Uid};
use rustix::thread::{CapabilitySet, CapabilitySets, UnshareFlags};
use vmm_control::VmmConfig;

use super::UserId;

/// The newest Landlock ABI requested. An older kernel enforces the subset that it supports.
const LANDLOCK_ABI: ABI = ABI::V6;
/// Upper bound on capability numbers; the sets are 64 bits wide.
const MAX_CAPABILITY_BITS: u32 = 64;

#[derive(Debug, thiserror::Error)]
pub enum ConfineError {
    #[error("the process has {0} threads, but must be single-threaded; this is a bug in the VMM")]
    Threads(usize),
    #[error("cannot list this process's threads; check that /proc is mounted")]
    Proc(#[source] io::Error),
    #[error("cannot drop {privilege}")]
    DropPrivilege {
        privilege: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("the kernel rejected the Landlock rules")]
    Landlock(#[source] RulesetError),
}

/// The directories in which the sandboxed process may create, change and remove files. Disks are not included: they are
/// already open or are passed as descriptors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedPaths {
    directories: BTreeSet<PathBuf>,
}

impl AllowedPaths {
    /// The directories that this configuration needs.
    pub fn from_config(config: &VmmConfig, control: &Path) -> Self {
        let parent = |path: &Path| path.parent().unwrap_or(Path::new("/")).to_owned();
        Self { directories: [config.run_dir.clone(), parent(&config.started_marker), parent(control)].into() }
    }
}

/// Applies all restrictions except the seccomp filters.
pub(super) fn enter(allowed_paths: &AllowedPaths, user: Option<UserId>) -> Result<(), ConfineError> {
    let threads = fs::read_dir("/proc/self/task").map_err(ConfineError::Proc)?.count();
    if threads != 1 {
        return Err(ConfineError::Threads(threads));
    }
    let drop_error =
        |privilege| move |errno: rustix::io::Errno| ConfineError::DropPrivilege { privilege, source: errno.into() };
    rustix::thread::set_no_new_privs(true).map_err(drop_error("the right to gain new privileges"))?;
    allow_realtime_priority();
    unshare_network()?;
    restrict_files(allowed_paths)?;
    // This needs a capability, so do it before dropping them.
    empty_bounding_set().map_err(drop_error("capabilities"))?;
    if let Some(user) = user {
        become_user(user).map_err(drop_error("root"))?;
    }
    drop_capabilities().map_err(drop_error("capabilities"))
}

/// Sets RLIMIT_RTPRIO, so that the lease thread can get real-time priority without a capability.
fn allow_realtime_priority() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let current = getrlimit(Resource::Rtprio);
    let rtprio_limit = Rlimit { current: Some(1), maximum: Some(1) };
    if current.current.is_some()
        && let Err(error) = setrlimit(Resource::Rtprio, rtprio_limit)
    {
        tracing::debug!(%error, "cannot set RLIMIT_RTPRIO; the lease thread will have normal priority");
    }
}

/// Enters an empty network namespace. The taps stay open and in the namespace where hostd created them.
fn unshare_network() -> Result<(), ConfineError> {
    // SAFETY: a new network namespace shares nothing that memory safety depends on.
    match unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) } {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::PERM) => {
            tracing::warn!(
                "the sandbox stays in the host's network namespace, because leaving it requires root; network \
                 sockets are still denied"
            );
            Ok(())
        }
        Err(errno) => {
            Err(ConfineError::DropPrivilege { privilege: "access to the host's network", source: errno.into() })
        }
    }
}

/// Switches to `user` and the group of the same ID, with no supplementary groups. Credentials are per thread, so the
/// process must be single-threaded.
fn become_user(user: UserId) -> rustix::io::Result<()> {
    let (user, group) = (Uid::from_raw(user), Gid::from_raw(user));
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_res_gid(group, group, group)?;
    rustix::thread::set_thread_res_uid(user, user, user)
}

fn restrict_files(allowed_paths: &AllowedPaths) -> Result<(), ConfineError> {
    let rights = AccessFs::ReadFile
        | AccessFs::WriteFile
        | AccessFs::Truncate
        | AccessFs::ReadDir
        | AccessFs::MakeReg
        | AccessFs::MakeSock
        | AccessFs::RemoveFile;
    let paths = allowed_paths.directories.iter().map(|path| (path.as_path(), rights));
    if apply_landlock(paths).map_err(ConfineError::Landlock)? == RulesetStatus::NotEnforced {
        // Seccomp allows `openat`, so the process could otherwise open every file that any user may.
        let directories: Vec<&Path> = allowed_paths.directories.iter().map(PathBuf::as_path).collect();
        let privilege = "access to the host's files, which needs Landlock or a mount namespace";
        PrivateRoot::new(&[], &directories)
            .and_then(|root| root.enter())
            .map_err(|source| ConfineError::DropPrivilege { privilege, source })?;
        tracing::info!("this kernel has no Landlock; a mount namespace restricts the sandbox's files");
    }
    Ok(())
}

/// Restricts a helper binary to reading system files and writing in one directory. Called in the child process before
/// exec, and before it changes its user.
pub(crate) fn restrict_helper(directory: &Path) -> io::Result<()> {
    const SYSTEM_PATHS: [&str; 7] = ["/usr", "/lib", "/lib64", "/etc", "/dev/null", "/dev/random", "/dev/urandom"];
    let read_rights = AccessFs::ReadFile | AccessFs::ReadDir | AccessFs::Execute;
    let paths = SYSTEM_PATHS.map(|path| (Path::new(path), read_rights));
    let state_directory = (directory, AccessFs::from_all(LANDLOCK_ABI) & !AccessFs::Execute);
    if apply_landlock(paths.into_iter().chain([state_directory])).map_err(io::Error::other)?
        == RulesetStatus::NotEnforced
    {
        PrivateRoot::new(&SYSTEM_PATHS.map(Path::new), &[directory])?.enter()?;
    }
    Ok(())
}

/// Denies all file access except to the given paths, and TCP bind and connect (Linux 6.7 and later). Unlike seccomp,
/// Landlock also applies to io_uring operations.
fn apply_landlock<'a>(
    paths: impl Iterator<Item = (&'a Path, BitFlags<AccessFs>)>,
) -> Result<RulesetStatus, RulesetError> {
    let mut ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))
        .and_then(|ruleset| ruleset.handle_access(AccessNet::from_all(LANDLOCK_ABI)))
        .and_then(|ruleset| ruleset.scope(Scope::from_all(LANDLOCK_ABI)))
        .and_then(Ruleset::create)?;
    for (path, rights) in paths {
        // A missing path cannot be opened later either, and that failure gives a better message.
        let Ok(path_fd) = PathFd::new(path) else { continue };
        let is_file = !path.is_dir();
        let rights = if is_file { rights & AccessFs::from_file(LANDLOCK_ABI) } else { rights };
        ruleset = ruleset.add_rule(PathBeneath::new(path_fd, rights))?;
    }
    ruleset.restrict_self().map(|status| status.ruleset)
}

fn empty_bounding_set() -> rustix::io::Result<()> {
    for bit in 0..MAX_CAPABILITY_BITS {
        let capability = CapabilitySet::from_bits_retain(1 << bit);
        match rustix::thread::remove_capability_from_bounding_set(capability) {
            // Past the kernel's last capability, or the user is unprivileged.
            Err(rustix::io::Errno::INVAL | rustix::io::Errno::PERM) => break,
            other => other?,
        }
    }
    Ok(())
}

fn drop_capabilities() -> rustix::io::Result<()> {
    rustix::thread::clear_ambient_capability_set()?;
    let empty_set = CapabilitySet::empty();
    rustix::thread::set_capabilities(
        None,
        CapabilitySets { effective: empty_set, permitted: empty_set, inheritable: empty_set },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_configured_directories_are_accessible_with_landlock() {
        // SAFETY: queries the ABI version; no pointer is passed.
        let version = unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0, 0, 1) };
        assert!(version >= 1, "this kernel has no Landlock");
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (mine, not_mine) = (own.path().join("console.log"), other.path().join("disk"));
        fs::write(&not_mine, "secret").unwrap();
        let allowed_paths = AllowedPaths { directories: [own.path().to_owned()].into() };
        // Restrict only the spawned thread.
        let thread = std::thread::spawn(move || {
            rustix::thread::set_no_new_privs(true).unwrap();
            restrict_files(&allowed_paths).unwrap();
            fs::write(&mine, "mine").unwrap();
            assert_eq!(fs::read(&not_mine).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
            assert_eq!(fs::remove_file(&not_mine).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        });
        thread.join().unwrap();
    }

    #[test]
    fn only_configured_directories_exist_without_landlock_with_tmpfs() {
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let allowed_paths = AllowedPaths { directories: [own.path().to_owned()].into() };
        for is_helper in [false, true] {
            let log = own.path().join(format!("{is_helper}.log"));
            let sandboxed = || {
                if is_helper {
                    restrict_helper(own.path()).unwrap();
                } else {
                    restrict_files(&allowed_paths).unwrap();
                }
                fs::write(&log, "mine").unwrap();
                assert!(!other.path().exists());
                assert_eq!(Path::new("/usr/bin").exists(), is_helper);
            };
            confinement::without_system_call(libc::SYS_landlock_create_ruleset, sandboxed).unwrap();
            assert_eq!(fs::read(&log).unwrap(), b"mine");
        }
    }

    #[test]
    fn tcp_connect_is_denied_with_landlock() {
        // SAFETY: queries the ABI version; no pointer is passed.
        let has_network_rules = unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0, 0, 1) } >= 4;
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let thread = std::thread::spawn(move || {
            rustix::thread::set_no_new_privs(true).unwrap();
            restrict_files(&AllowedPaths::default()).unwrap();
            std::net::TcpStream::connect(address).err().map(|error| error.kind())
        });
        assert_eq!(thread.join().unwrap(), has_network_rules.then_some(io::ErrorKind::PermissionDenied));
    }
}
