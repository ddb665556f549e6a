//! Validates the location of a Ceph domain, whose values reach command lines and mount options.

use super::RuleResult;
use crate::decide::validate;
use crate::reasons;
use crate::storage::ceph::is_msgr2;
use crate::storage::{CephAccess, DomainPlace};

const MAX_NAME_BYTES: usize = 128;

const MONITORS_MAX: usize = 16;

pub(super) fn check_cephfs(ceph: &CephAccess, file_system: &str, path: &str) -> RuleResult {
    check_access(ceph)?;
    check_name("Ceph file system", file_system)?;
    if path != "/" {
        validate::path("Ceph path", path)?;
    }
    // The kernel splits the source of a mount at the first slash, and mount.ceph at `:/` and `@`.
    match path.contains([':', '@', '=', ',']) || path.contains("//") {
        true => Err(validate::invalid("Ceph path", reasons::CEPH_PATH_INVALID)),
        false => Ok(()),
    }
}

pub(super) fn check_rbd(ceph: &CephAccess, pool: &str, image: &str) -> RuleResult {
    check_access(ceph)?;
    check_name("RBD pool", pool)?;
    check_name("RBD image", image)
}

fn check_access(ceph: &CephAccess) -> RuleResult {
    let monitors = &ceph.monitors;
    if !(1..=MONITORS_MAX).contains(&monitors.len()) {
        return Err(validate::invalid("monitor", reasons::ceph_monitor_count(&MONITORS_MAX)));
    }
    for (index, monitor) in monitors.iter().enumerate() {
        validate::address(monitor)?;
        if monitors[..index].contains(monitor) {
            return Err(validate::invalid("monitor", reasons::listed_twice(monitor)));
        }
        if is_msgr2(monitor) != ceph.uses_msgr2() {
            return Err(validate::invalid("monitor", reasons::CEPH_PROTOCOLS_MIXED));
        }
    }
    if ceph.client.starts_with("client.") {
        return Err(validate::invalid("Ceph client", reasons::CEPH_CLIENT_HAS_PREFIX));
    }
    check_name("Ceph client", &ceph.client)
}

fn check_name(field: &str, name: &str) -> RuleResult {
    let has_valid_chars = name.chars().all(|character| character.is_ascii_alphanumeric() || ".-_".contains(character));
    match has_valid_chars && (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.starts_with('-') {
        true => Ok(()),
        false => Err(validate::invalid(field, reasons::CEPH_NAME_INVALID)),
    }
}

/// Whether both are the same image or directory. Clusters that share a monitor are one.
pub(super) fn is_same_location(location: &DomainPlace, other: &DomainPlace) -> bool {
    use DomainPlace::{Cephfs, Rbd};
    let Some((access, other_access)) = location.ceph().zip(other.ceph()) else { return false };
    let is_same_object = match (location, other) {
        (Rbd { pool, image, .. }, Rbd { pool: other_pool, image: other_image, .. }) => {
            (pool, image) == (other_pool, other_image)
        }
        (Cephfs { file_system, path, .. }, Cephfs { file_system: other_system, path: other_path, .. }) => {
            (file_system, path) == (other_system, other_path)
        }
        _ => false,
    };
    is_same_object && access.monitors.iter().any(|monitor| other_access.monitors.contains(monitor))
}
