//! Drops the privileges of the process before it reads a packet from a guest.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use landlock::{
    ABI, Access, AccessFs, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, Scope,
};
use rustix::fs::{Gid, Uid};

const LANDLOCK_ABI: ABI = ABI::V6;

/// Confines the calling thread, which must be the only one. Both paths must be absolute.
pub(crate) fn enter(user: u32, directory: &Path, resolv_conf: &Path) -> Result<()> {
    rustix::thread::set_no_new_privs(true).context("cannot set no_new_privs")?;
    // Rules name directories, because both files are replaced by renaming. resolv.conf is often a symbolic link.
    let target = resolv_conf.canonicalize().ok();
    let parents = [Some(resolv_conf), target.as_deref()].into_iter().flatten().filter_map(Path::parent);
    let readable = [directory, Path::new("/etc"), Path::new("/run")].into_iter().chain(parents);
    restrict_files(readable.map(Path::to_owned)).context("cannot apply the Landlock rules")?;
    become_user(user).with_context(|| format!("cannot switch to user {user}; start quorate-netd as root"))
}

/// Denies all file access except reading beneath `directories`, as far as the kernel supports Landlock.
fn restrict_files(directories: impl Iterator<Item = PathBuf>) -> Result<(), RulesetError> {
    let mut ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
        .scope(Scope::from_all(LANDLOCK_ABI))?
        .create()?;
    for directory in directories.filter_map(|path| PathFd::new(path).ok()) {
        ruleset = ruleset.add_rule(PathBeneath::new(directory, AccessFs::ReadFile))?;
    }
    ruleset.restrict_self().map(drop)
}

/// Changing all three user ids from root also clears the capabilities.
fn become_user(user: u32) -> rustix::io::Result<()> {
    let (user, group) = (Uid::from_raw(user), Gid::from_raw(user));
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_res_gid(group, group, group)?;
    rustix::thread::set_thread_res_uid(user, user, user)
}
