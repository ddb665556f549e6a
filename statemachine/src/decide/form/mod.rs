//! The form of what people type: names, addresses, paths, sizes. Everything is bounded here, so nothing
//! later in the log or on a host meets a length it did not expect.

mod spec;

pub(in crate::decide) use spec::{migration_policy, retained_variables, slots, vm_spec};

use super::Context;
use crate::command::Actor;
use crate::ids::{DiskId, VmId};
use crate::names;
use crate::rejection::Rejection;
use crate::state::Capacity;

const PATH_MAX: usize = 1024;
/// virtio-blk GET_ID returns 20 bytes.
pub(in crate::decide) const DISK_ID_MAX: usize = 20;
pub(in crate::decide) const NOTE_MAX: usize = 256;
pub(in crate::decide) const DETAIL_MAX: usize = 512;

pub(in crate::decide) fn invalid(field: &str, why: impl Into<String>) -> Rejection {
    Rejection::Invalid { field: field.to_owned(), why: why.into() }
}

fn named(field: &str, checked: Result<(), String>) -> Result<(), Rejection> {
    checked.map_err(|why| invalid(field, why))
}

/// Names of hosts, and of what they are in.
pub(in crate::decide) fn name(field: &str, name: &str) -> Result<(), Rejection> {
    named(field, names::host(name))
}

fn device(field: &str, name: &str) -> Result<(), Rejection> {
    named(field, names::device(name))
}

/// The name as it is kept. Names are looked up before ids, so the id of another VM cannot be one.
pub(in crate::decide) fn vm_name(context: &Context<'_>, name: &str) -> Result<String, Rejection> {
    let name = names::vm(name).map_err(|why| invalid("vm name", why))?;
    match name.parse::<VmId>() {
        Ok(id) if context.state.vms.contains(&id) => Err(invalid("vm name", "it is the id of another VM")),
        // The ids of VMs to come can be worked out, and what is meant for those would reach this one.
        Ok(_) if matches!(context.request.actor, Actor::User { .. }) => Err(invalid("vm name", "it looks like an id")),
        _ => Ok(name),
    }
}

pub(in crate::decide) fn text(field: &str, text: &str, max: usize) -> Result<(), Rejection> {
    if text.len() > max {
        return Err(invalid(field, format!("it has {} bytes, at most {max} are allowed", text.len())));
    }
    if text.chars().any(char::is_control) {
        return Err(invalid(field, "it holds a control character"));
    }
    Ok(())
}

pub(in crate::decide) fn address(address: &str) -> Result<(), Rejection> {
    match address.parse::<std::net::SocketAddr>() {
        Ok(socket) if !socket.ip().is_unspecified() && socket.port() != 0 => Ok(()),
        _ => {
            Err(invalid("address", format!("{address:?} is not an IP address with a port that other hosts can reach")))
        }
    }
}

pub(in crate::decide) fn capacity(capacity: &Capacity) -> Result<(), Rejection> {
    if capacity.cpu_threads == 0 || capacity.cpu_threads > 4096 {
        return Err(invalid("capacity", "a host has 1 to 4096 CPU threads"));
    }
    if capacity.memory_mib > 64 << 20 {
        return Err(invalid("capacity", "a host has at most 64 TiB of memory"));
    }
    Ok(())
}

/// A path, or a stored disk.
fn place(field: &str, place: &str) -> Result<(), Rejection> {
    match DiskId::of_path(place) {
        Some(disk) if disk.path() == place => Ok(()),
        _ => path(field, place),
    }
}

pub(in crate::decide) fn path(field: &str, path: &str) -> Result<(), Rejection> {
    text(field, path, PATH_MAX)?;
    let climbs = path.split('/').any(|part| part == ".." || part == ".");
    match path.starts_with('/') && !climbs && !path.ends_with('/') {
        true => Ok(()),
        false => Err(invalid(field, format!("{path:?} is not an absolute path without . and .. in it"))),
    }
}
