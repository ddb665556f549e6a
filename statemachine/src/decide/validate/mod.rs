//! Validation of user input: names, addresses, paths and sizes. Every length is bounded here, so that the log and the
//! hosts never see an unexpected one.

pub(super) mod document;
mod first_boot;
mod host_devices;
mod identity;
mod limits;
mod spec;

pub(in crate::decide) use host_devices::mapping_name;
pub(in crate::decide) use limits::slots;
pub(in crate::decide) use spec::{interface_name, migration_policy, new_ssh_keys, retained_variables, vm_spec};

use super::Context;
use crate::command::Actor;
use crate::ids::{DiskId, VmId};
use crate::names;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::Capacity;

const MAX_HOST_THREADS: u32 = 4096;
const MAX_HOST_MEMORY_MIB: u64 = 64 << 20;

const PATH_MAX: usize = 1024;
/// virtio-blk GET_ID returns 20 bytes.
pub(in crate::decide) const DISK_ID_MAX: usize = 20;
pub(in crate::decide) const NOTE_MAX: usize = 256;
pub(in crate::decide) const DETAIL_MAX: usize = 512;

pub(in crate::decide) fn invalid(field: &str, why: impl Into<String>) -> Rejection {
    Rejection::Invalid { field: field.to_owned(), why: why.into() }
}

fn as_field_error(field: &str, checked: Result<(), String>) -> Result<(), Rejection> {
    checked.map_err(|why| invalid(field, why))
}

/// Validates the name of a host, or of an object that follows the same rules, such as a site or a group.
pub(in crate::decide) fn name(field: &str, name: &str) -> Result<(), Rejection> {
    as_field_error(field, names::check_host(name))
}

fn device_name(field: &str, name: &str) -> Result<(), Rejection> {
    as_field_error(field, names::check_device(name))
}

/// Returns the normalized VM name. Names are looked up before ids, so a name must not be the id of another VM.
pub(in crate::decide) fn vm_name(context: &Context<'_>, name: &str) -> Result<String, Rejection> {
    let name = names::normalize_vm(name).map_err(|why| invalid("VM name", why))?;
    match name.parse::<VmId>() {
        Ok(id) if context.state.vms.contains(&id) => Err(invalid("VM name", reasons::NAME_IS_VM_ID)),
        // Future VM ids are predictable, so requests for such a VM would reach this one.
        Ok(_) if matches!(context.request.actor, Actor::User { .. }) => Err(invalid("VM name", reasons::NAME_LIKE_ID)),
        _ => Ok(name),
    }
}

pub(crate) fn text(field: &str, text: &str, max: usize) -> Result<(), Rejection> {
    if text.len() > max {
        return Err(invalid(field, reasons::text_too_long(&text.len(), &max)));
    }
    if text.chars().any(char::is_control) {
        return Err(invalid(field, reasons::CONTROL_CHARACTERS));
    }
    Ok(())
}

/// Checks that a list has at most `max` items, and no name twice.
pub(in crate::decide) fn distinct_names(
    field: &str,
    mut names: impl ExactSizeIterator<Item = String>,
    max: usize,
) -> Result<(), Rejection> {
    if names.len() > max {
        return Err(invalid(field, reasons::too_many_items(&max)));
    }
    let mut seen = std::collections::BTreeSet::new();
    let duplicate = names.find(|name| !seen.insert(name.clone()));
    duplicate.map_or(Ok(()), |name| Err(invalid(field, reasons::listed_twice(&name))))
}

pub(in crate::decide) fn address(address: &str) -> Result<(), Rejection> {
    match address.parse::<std::net::SocketAddr>() {
        Ok(socket) if !socket.ip().is_unspecified() && socket.port() != 0 => Ok(()),
        _ => Err(invalid("address", reasons::host_address_invalid(&format!("{address:?}")))),
    }
}

pub(in crate::decide) fn capacity(capacity: &Capacity) -> Result<(), Rejection> {
    if capacity.cpu_threads == 0 || capacity.cpu_threads > MAX_HOST_THREADS {
        return Err(invalid("capacity", reasons::HOST_THREADS_OUT_OF_RANGE));
    }
    if capacity.memory_mib > MAX_HOST_MEMORY_MIB {
        return Err(invalid("capacity", reasons::HOST_MEMORY_TOO_LARGE));
    }
    Ok(())
}

/// Validates a path or a reference to a stored disk.
fn disk_location(field: &str, location: &str) -> Result<(), Rejection> {
    match DiskId::from_path(location) {
        Some(disk) if disk.path() == location => Ok(()),
        _ => path(field, location),
    }
}

pub(in crate::decide) fn path(field: &str, path: &str) -> Result<(), Rejection> {
    text(field, path, PATH_MAX)?;
    let has_dot_component = path.split('/').any(|part| part == ".." || part == ".");
    match path.starts_with('/') && !has_dot_component && !path.ends_with('/') {
        true => Ok(()),
        false => Err(invalid(field, reasons::path_not_absolute(&format!("{path:?}")))),
    }
}
