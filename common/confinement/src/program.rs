//! The restrictions that a child process applies before it executes a parser.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use landlock::{
    ABI, Access, AccessFs, Ruleset, RulesetAttr, RulesetCreated, RulesetCreatedAttr, RulesetStatus, path_beneath_rules,
};
use rustix::fs::{Gid, Uid};
use rustix::process::{Pid, Signal, geteuid, getpid, getppid, set_parent_process_death_signal};
use rustix::thread::{CapabilitySet, CapabilitySets};

use crate::broker::{self, FileBroker, SetupError};
use crate::{PrivateRoot, filter, has_landlock};

/// What a program needs to run. qemu-img reads the limits of block devices in /sys.
const SYSTEM_PATHS: [&str; 10] = [
    "/usr",
    "/bin",
    "/lib",
    "/lib64",
    "/etc/alternatives",
    "/etc/ld.so.cache",
    "/sys/dev",
    "/sys/devices",
    "/dev/null",
    "/dev/urandom",
];
/// A program has this uid plus its pid, so it cannot signal another. The ranges below belong to VMMs and to netd.
pub(crate) const FIRST_UID: u32 = 0x7c00_0000;

/// Whether this process is root with the capabilities that [`confine`] needs, which a container may lack.
pub fn is_privileged() -> bool {
    let needed = CapabilitySet::SYS_ADMIN | CapabilitySet::SYS_PTRACE;
    geteuid().is_root()
        && rustix::thread::capabilities(None).is_ok_and(|sets| sets.effective.contains(needed))
        // A kernel without user namespaces has no such file.
        && std::fs::read_to_string("/proc/self/uid_map").ok().is_none_or(|map| maps_all_uids(&map))
}

/// Root of a rootless container has all capabilities, but cannot switch to a uid that its namespace lacks.
pub(crate) fn maps_all_uids(uid_map: &str) -> bool {
    uid_map.split_whitespace().eq(["0", "0", "4294967295"])
}

/// Makes `command` run without privileges, sockets or child processes. Besides the system's programs and libraries, it
/// can open only these existing files, by exactly these names. It is killed when the thread that spawns it exits. If
/// the caller is not root, the program keeps the caller's user.
///
/// Spawn the command once, wait for it, and call [`FileBroker::finish`] before interpreting its result.
pub fn confine(
    command: &mut Command,
    readable_paths: &[PathBuf],
    writable_paths: &[PathBuf],
) -> io::Result<FileBroker> {
    let landlock = has_landlock().then(landlock_rules).transpose()?;
    // Some systems with Landlock deny user namespaces.
    let needs_root = geteuid().is_root() || landlock.is_none();
    let root = needs_root.then(|| PrivateRoot::new(&SYSTEM_PATHS.map(Path::new), &[])).transpose()?;
    let groups = nfs_groups(writable_paths.iter().chain(readable_paths));
    let mut restrictions = Restrictions { root, landlock, groups, filter: filter::compile(), parent: getpid() };
    let (broker, socket) = FileBroker::start(readable_paths, writable_paths)?;
    // SAFETY: system calls on what was prepared before the fork; nothing is allocated.
    unsafe { command.pre_exec(move || broker::send_setup_result(&socket, restrictions.apply())) };
    Ok(broker)
}

/// The NFS 4.2 client sends `fallocate` and `SEEK_DATA` with the credentials of the process and not those of the open
/// file, so the program needs the groups of its files on NFS. The broker reports a file that is inaccessible.
fn nfs_groups<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Vec<Gid> {
    let on_nfs =
        paths.filter(|path| rustix::fs::statfs(*path).is_ok_and(|it| it.f_type == rustix::fs::NFS_SUPER_MAGIC));
    let mut groups: Vec<Gid> = on_nfs.filter_map(|path| Some(Gid::from_raw(path.metadata().ok()?.gid()))).collect();
    groups.dedup();
    groups
}

fn landlock_rules() -> io::Result<RulesetCreated> {
    Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V3))
        .and_then(Ruleset::create)
        .and_then(|rules| rules.add_rules(path_beneath_rules(SYSTEM_PATHS, AccessFs::from_read(ABI::V3))))
        .map_err(io::Error::other)
}

struct Restrictions {
    root: Option<PrivateRoot>,
    landlock: Option<RulesetCreated>,
    groups: Vec<Gid>,
    filter: Vec<libc::sock_filter>,
    parent: Pid,
}

impl Restrictions {
    /// Returns the filter's listener.
    fn apply(&mut self) -> Result<OwnedFd, SetupError> {
        let setup_error = |step: &'static str| move |cause: io::Error| SetupError { step, cause };
        if let Some(root) = &self.root {
            root.enter().map_err(setup_error("creating its mount namespace"))?;
        }
        drop_privileges(&self.groups).map_err(setup_error("changing its user"))?;
        // After the change of user, which clears the signal.
        exit_with_parent(self.parent).map_err(setup_error("setting its parent death signal"))?;
        if let Some(rules) = self.landlock.take()
            && !rules.restrict_self().is_ok_and(|status| status.ruleset != RulesetStatus::NotEnforced)
        {
            return Err(SetupError { step: "applying its Landlock rules", cause: io::Error::last_os_error() });
        }
        filter::install_with_listener(&self.filter).map_err(setup_error("installing its seccomp filter"))
    }
}

fn drop_privileges(groups: &[Gid]) -> io::Result<()> {
    if geteuid().is_root() {
        let id = FIRST_UID + std::process::id();
        // A server with `manage-gids` accepts only the primary group.
        let (user, group) = (Uid::from_raw(id), groups.first().copied().unwrap_or(Gid::from_raw(id)));
        rustix::thread::set_thread_groups(groups)?;
        rustix::thread::set_thread_res_gid(group, group, group)?;
        rustix::thread::set_thread_res_uid(user, user, user)?;
    }
    let none = CapabilitySet::empty();
    Ok(rustix::thread::set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?)
}

fn exit_with_parent(parent: Pid) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // The parent may have died before the signal was set.
    if getppid() == Some(parent) { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
}
