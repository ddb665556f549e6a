//! Maps an RBD image with the kernel client.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::CephDomain;
use super::cluster::{Cluster, RBD};
use crate::error::{ignore_kind, reject};
use crate::medium::Access;
use crate::system::{BlockDevice, System, file_name, read_attribute, sorted_entries};
use crate::{Error, PathContext, Result};

const EINVAL_MARKER: &str = "(22)";
/// With `exclusive-lock`, the hosts would pass the lock around for each write, and blocklist a slow holder. The others
/// depend on it. In the order in which they can be disabled.
const LOCKING_FEATURES: [&str; 4] = ["journaling", "fast-diff", "object-map", "exclusive-lock"];

pub(super) struct Mapping {
    device: BlockDevice,
    sysfs: PathBuf,
}

impl Mapping {
    fn from_link(system: &System, link: &Path) -> Option<Mapping> {
        let name = file_name(&fs::read_link(link).ok()?);
        let sysfs = system.path("sys/bus/rbd/devices").join(name.strip_prefix("rbd")?);
        Some(Mapping { device: system.device(&name), sysfs })
    }

    pub(super) fn attribute(&self, name: &str) -> String {
        read_attribute(&self.sysfs.join(name))
    }

    /// The kernel reuses the number of an unmapped device, but no two clients have the same id.
    fn retired_link(&self, domain: &CephDomain<'_>) -> PathBuf {
        domain.local_path.with_extension(format!("retired-{}", self.attribute("client_id")))
    }
}

pub(super) fn find_mapping(domain: &CephDomain<'_>, pool: &str, image: &str) -> Option<Mapping> {
    Mapping::from_link(&domain.system, &domain.local_path)
        .filter(|it| it.attribute("pool") == pool && it.attribute("name") == image)
}

pub(super) fn map(domain: &CephDomain<'_>, cluster: &Cluster<'_>, pool: &str, image: &str) -> Result {
    let (name, features) = (format!("{pool}/{image}"), cluster.image_info(pool, image)?.features);
    let locking_features: Vec<_> =
        LOCKING_FEATURES.into_iter().filter(|it| features.iter().any(|feature| feature == it)).collect();
    if !locking_features.is_empty() {
        return reject(format!(
            "RBD image {name} has an exclusive lock, but all hosts write to it; run `rbd feature disable {name} {}`",
            locking_features.join(" ")
        ));
    }
    let mode = if domain.access == Access::Inspect { "ro" } else { "rw" };
    let protocol = if domain.ceph.uses_msgr2() { ",ms_mode=prefer-crc" } else { "" };
    // No `osd_request_timeout`: an aborted write could still reach an OSD after a later one.
    let run_map = |extra_options: &str| {
        cluster.run(RBD, &["device", "map", &name, "--options", &format!("{mode},noshare{protocol}{extra_options}")])
    };
    // Windows reads into a shared dummy page, which fails the checksum without `rxbounce`. Linux before 5.17 and `rbd`
    // before 16.2.8 reject that option.
    let output = match run_map(",rxbounce") {
        Err(Error::ProgramFailed { message, .. })
            if message.contains("rxbounce") || message.contains(EINVAL_MARKER) =>
        {
            run_map("")
        }
        result => result,
    }?;
    let node = domain.system.path(output.trim());
    ignore_kind(ErrorKind::NotFound, fs::remove_file(&domain.local_path).io_context("remove", &domain.local_path))?;
    symlink(&node, &domain.local_path).io_context("create", &domain.local_path)?;
    match find_mapping(domain, pool, image) {
        Some(_) => Ok(()),
        None => Err(RBD.error(format!("{:?} is not a mapping of {name}", output.trim()))),
    }
}

/// The device stays mapped, because volumes are built on it until they are moved to its successor.
pub(super) fn retire(domain: &CephDomain<'_>, pool: &str, image: &str) -> Result {
    let Some(current) = find_mapping(domain, pool, image) else { return Ok(()) };
    fs::rename(&domain.local_path, current.retired_link(domain)).io_context("rename", &domain.local_path)
}

pub(super) fn unmap_retired(domain: &CephDomain<'_>) -> Result {
    let prefix = format!("{}.retired-", file_name(&domain.local_path));
    let links = domain.local_path.parent().map(sorted_entries).unwrap_or_default();
    for link in links.iter().filter(|link| file_name(link).starts_with(&prefix)) {
        if let Some(retired) = Mapping::from_link(&domain.system, link).filter(|it| it.retired_link(domain) == *link) {
            if !retired.device.holders().is_empty() {
                continue;
            }
            let node = retired.device.node().display().to_string();
            domain.system.run(RBD, &["--conf", "/dev/null", "--no-mon-config", "device", "unmap", &node])?;
        }
        fs::remove_file(link).io_context("remove", link)?;
    }
    Ok(())
}
