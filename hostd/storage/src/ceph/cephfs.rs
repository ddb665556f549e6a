//! Mounts a directory of CephFS with the kernel client.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::CephDomain;
use super::cluster::Cluster;
use crate::error::{ignore_kind, reject};
use crate::medium::Access;
use crate::program::Program;
use crate::system::{System, file_name, read_attribute};
use crate::{PathContext, Result};

const MOUNT: Program = Program { name: "mount.ceph", package: distro::Package::Ceph };
const UNMOUNT: Program = Program { name: "umount", package: distro::Package::Mount };
/// `recover_session=no`: the kernel would otherwise leave the blocklist by itself, with a new nonce. `wsync`: a created
/// or deleted volume is reported only once the MDS has it.
const MOUNT_OPTIONS: &str =
    "conf=/dev/null,secretfile=/dev/stdin,noshare,recover_session=no,wsync,mount_timeout=30,nosuid,nodev,noexec";

/// Reads the kernel's mount table, because a `stat` of the directory would block on the MDS.
pub(super) fn is_mounted(domain: &CephDomain<'_>) -> Result<bool> {
    let (mount_table, entry) =
        (domain.system.path("proc/self/mounts"), format!("/{} ceph ", file_name(&domain.local_path)));
    Ok(String::from_utf8_lossy(&fs::read(&mount_table).io_context("read", &mount_table)?).contains(&entry))
}

/// Holds the name of the client's directory in debugfs. A blocklisted mount no longer reveals it.
pub(super) fn client_file(domain: &CephDomain<'_>) -> PathBuf {
    domain.local_path.with_extension("client")
}

fn remove_client_file(domain: &CephDomain<'_>) -> Result {
    let file = client_file(domain);
    ignore_kind(ErrorKind::NotFound, fs::remove_file(&file).io_context("remove", &file))
}

pub(super) fn mount(domain: &CephDomain<'_>, cluster: &Cluster<'_>, file_system: &str, path: &str) -> Result {
    remove_client_file(domain)?;
    fs::create_dir_all(&domain.local_path).io_context("create", &domain.local_path)?;
    let mode = if domain.access == Access::Inspect { "ro" } else { "rw" };
    let protocol = if domain.ceph.uses_msgr2() { ",ms_mode=prefer-crc" } else { "" };
    let options = format!("{mode},name={},mds_namespace={file_system},{MOUNT_OPTIONS}{protocol}", domain.ceph.client);
    let source = format!("{}:{path}", domain.ceph.monitors.join(","));
    cluster.run_with_key(MOUNT, &[&source, &domain.local_path.to_string_lossy(), "-n", "-o", &options])?;
    // Only fencing needs the name, and `client_address` reports the error.
    let _ = client_name(domain);
    Ok(())
}

/// Always lazy, because guests may have files open. `--force` fails their requests for good.
pub(super) fn unmount(domain: &CephDomain<'_>, options: &[&str]) -> Result {
    if is_mounted(domain)? {
        let mount_point = domain.local_path.to_string_lossy();
        let arguments = ["--no-canonicalize", "--internal-only", "--lazy", &*mount_point];
        domain.system.run(UNMOUNT, &[options, &arguments[..]].concat())?;
    }
    remove_client_file(domain)?;
    ignore_kind(ErrorKind::NotFound, fs::remove_dir(&domain.local_path).io_context("remove", &domain.local_path))
}

fn extended_attribute(path: &Path, name: &str) -> Result<String> {
    let mut value = [0u8; 64];
    let length = rustix::fs::getxattr(path, name, &mut value[..]).io_context("identify the Ceph client of", path)?;
    Ok(String::from_utf8_lossy(&value[..length]).trim_end_matches('\0').to_owned())
}

fn client_name(domain: &CephDomain<'_>) -> Result<String> {
    let (file, mount_point) = (client_file(domain), &domain.local_path);
    let cached_name = read_attribute(&file);
    if !cached_name.is_empty() {
        return Ok(cached_name);
    }
    let name = format!(
        "{}.{}",
        extended_attribute(mount_point, "ceph.cluster_fsid")?,
        extended_attribute(mount_point, "ceph.client_id")?
    );
    fs::write(&file, &name).io_context("write", &file).map(|()| name)
}

pub(super) fn client_address(domain: &CephDomain<'_>) -> Result<String> {
    match instance_address(&domain.system, &client_name(domain)?) {
        Some(address) => Ok(address),
        None => reject(
            "the address of the CephFS client is not in /sys/kernel/debug/ceph; that needs Linux 5.12, a mounted debugfs \
             and no kernel lockdown",
        ),
    }
}

/// Parses `instance: client.4305 (3)192.0.2.1:0/3282362581`.
fn instance_address(system: &System, client: &str) -> Option<String> {
    let status = read_attribute(&system.path("sys/kernel/debug/ceph").join(client).join("status"));
    let instance = status.lines().find_map(|line| line.strip_prefix("instance:"))?;
    instance.rsplit([' ', ')']).next().map(str::to_owned)
}
