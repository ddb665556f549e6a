//! Moves the host from one generation to another. A switch can start from any state between the two, so a rollback is
//! the same switch in the other direction.
//!
//! All interfaces of both generations are reset, and then configured from the files alone. A trial therefore tests
//! what the next boot will do.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::kernel::KernelNetworkState;
use crate::plan::{Backend, Generation};
use crate::program::{self, run};
use crate::store::ManagementAddress;
use crate::{files, ifupdown, keyfiles, network_manager, networkd};

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Enough for a link to come up, and for DHCP.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Collects errors, because a rollback has to do all that it can.
#[derive(Default)]
struct ErrorCollector {
    first_error: Option<Error>,
}

impl ErrorCollector {
    fn record<T: Default>(&mut self, result: Result<T>) -> T {
        result.unwrap_or_else(|error| {
            eprintln!("{error}");
            self.first_error.get_or_insert(error);
            T::default()
        })
    }

    fn into_result(self) -> Result {
        self.first_error.map_or(Ok(()), Err)
    }
}

/// Switches the files and the running network. Returns the first error after all steps.
pub(crate) fn switch(from: &Generation, to: &Generation) -> Result {
    let mut errors = ErrorCollector::default();
    let [restarts_networkd, restarts_network_manager] = [Backend::Networkd, Backend::NetworkManager]
        .map(|backend| from.uses_backend(backend) || to.uses_backend(backend));
    let resolv_conf = errors.record(read_resolv_conf());
    // `ifdown` needs the stanza, and stops the DHCP client. It fails if an interrupted switch has left either missing.
    for name in to.stanzas_up.iter().rev().filter(|name| !from.disabled_stanzas.contains(*name)) {
        ErrorCollector::default().record(run(&["ifdown", "--force", name]));
    }
    // A running NetworkManager would undo the reset. Its other wired interfaces keep their addresses.
    if restarts_network_manager {
        errors.record(run(&["systemctl", "stop", network_manager::SERVICE]));
    }
    errors.record(write_files(from, to));
    let reloads_network_manager = !restarts_network_manager && errors.record(network_manager::is_running());
    let names = to.interface_names();
    if reloads_network_manager && !names.is_subset(&from.interface_names()) {
        errors.record(network_manager::reload().and_then(|()| network_manager::wait_until_unmanaged(&names)));
    }
    let returned_connections: Vec<&String> = from.connections.difference(&to.connections).collect();
    if reloads_network_manager {
        returned_connections.iter().for_each(|uuid| errors.record(network_manager::disconnect(uuid)));
    }
    if restarts_networkd {
        errors.record(run(&["systemctl", "stop", networkd::SOCKET, networkd::SERVICE]));
    }
    errors.record(reset_links(from, to));
    errors.record(restore_resolv_conf(resolv_conf.as_deref()));
    if to.uses_backend(Backend::Networkd) || restarts_networkd && from.had_networkd {
        errors.record(run(&["systemctl", "start", networkd::SERVICE]));
    }
    // An interrupted `ifdown` leaves an interface marked as up. `--force` would configure a VLAN's parent twice.
    let ifupdown_running = errors.record(ifupdown::running_interfaces());
    for name in from.stanzas_up.iter().filter(|name| !to.disabled_stanzas.contains(*name)) {
        let force: &[&str] = if ifupdown_running.contains(name) { &["--force"] } else { &[] };
        // In its own scope, a DHCP client outlives the unit that runs this.
        errors.record(run(&[&["systemd-run", "--scope", "--quiet", "ifup", name], force].concat()));
    }
    if restarts_network_manager {
        errors.record(network_manager::start());
    } else if reloads_network_manager {
        errors.record(network_manager::reload());
        errors.record(restore_resolv_conf(resolv_conf.as_deref()));
    }
    if restarts_network_manager || reloads_network_manager {
        returned_connections.iter().for_each(|uuid| errors.record(network_manager::connect(uuid)));
    }
    errors.into_result()
}

/// Switches only the files, which is all that a boot needs.
pub(crate) fn write_files(from: &Generation, to: &Generation) -> Result {
    let mut errors = ErrorCollector::default();
    from.files.keys().filter(|path| !to.files.contains_key(*path)).for_each(|path| errors.record(files::remove(path)));
    to.files.iter().for_each(|(path, text)| errors.record(install(path, text.as_bytes())));
    if !from.disabled_stanzas.is_empty() || !to.disabled_stanzas.is_empty() {
        for file in errors.record(ifupdown::read()) {
            errors.record(files::write(&file.path, &file.with_interfaces_disabled(&to.disabled_stanzas)));
        }
    }
    errors.into_result()
}

/// Writes a file that a network manager or systemd reads.
fn install(path: &Path, bytes: &[u8]) -> Result {
    // NetworkManager ignores a profile that others can read.
    let is_profile = path.extension().is_some_and(|extension| extension == keyfiles::EXTENSION);
    files::write_with_mode(path, bytes, is_profile.then_some(0o600))?;
    // A new file has the label of its directory, with which NetworkManager could not replace `resolv.conf`. A failure
    // is only logged, because it must not stop a rollback.
    if Path::new("/sys/fs/selinux/enforce").exists() && program::is_installed("restorecon") {
        ErrorCollector::default().record(run(&["restorecon", &path.to_string_lossy()]));
    }
    Ok(())
}

/// udev may have looked for these stanzas at this boot while they were still disabled.
pub(crate) fn replay_hotplug(from: &Generation, to: &Generation) -> Result {
    let restored_names: Vec<&String> =
        from.stanzas_up.iter().filter(|name| !to.disabled_stanzas.contains(*name)).collect();
    let hotplugged = if restored_names.is_empty() { Vec::new() } else { ifupdown::hotplug_interfaces()? };
    restored_names.into_iter().filter(|name| hotplugged.contains(name)).try_for_each(|name| {
        run(&["systemctl", "start", "--no-block", &format!("ifup@{}.service", name.replace('-', "\\x2d"))]).map(drop)
    })
}

/// systemd reads this file before a boot can roll back. It is therefore written just before a commit, and deleted only
/// after one.
pub(crate) fn write_boot_file(generation: &Generation) -> Result {
    let path = Path::new(networkd::BOOT_FILE);
    generation.boot_file.as_ref().map_or_else(|| files::remove(path), |text| install(path, text.as_bytes()))
}

/// The files that differ from the generation.
pub(crate) fn edited_files(generation: &Generation) -> Result<Vec<PathBuf>> {
    let mut edited = Vec::new();
    let boot_file = generation.boot_file.as_ref().map(|text| (Path::new(networkd::BOOT_FILE), text));
    for (path, text) in generation.files.iter().map(|(path, text)| (path.as_path(), text)).chain(boot_file) {
        edited.extend((files::read(path)?.as_deref() != Some(text.as_bytes())).then(|| path.to_owned()));
    }
    for file in if generation.disabled_stanzas.is_empty() { Vec::new() } else { ifupdown::read()? } {
        edited.extend(
            (files::read(&file.path)? != Some(file.with_interfaces_disabled(&generation.disabled_stanzas)))
                .then_some(file.path),
        );
    }
    Ok(edited)
}

/// The last resort of a rollback, for a former configuration that does not provide the address and gateway: one that
/// was edited but never applied, or that was completed by hand.
pub(crate) fn ensure_address(ManagementAddress { address, interfaces, gateway }: &ManagementAddress) -> Result {
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    let has_gateway = |kernel: &KernelNetworkState| {
        gateway.is_none() || kernel.routes.iter().any(|it| it.destination().is_none() && it.gateway == *gateway)
    };
    let kernel = loop {
        match KernelNetworkState::read()? {
            kernel if kernel.link_with_address(address.addr()).is_some() && has_gateway(&kernel) => return Ok(()),
            kernel if Instant::now() > deadline => break kernel,
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    };
    let Some(name) = interfaces.iter().find(|name| kernel.link(name).is_some()) else {
        return Err(Error::Check(format!("the former configuration no longer provides {address}")));
    };
    run(&["ip", "link", "set", "dev", name, "up"])?;
    run(&["ip", "address", "replace", &address.to_string(), "dev", name])?;
    if let Some(gateway) = gateway {
        let onlink: &[&str] = if address.contains(gateway) { &[] } else { &["onlink"] };
        run(&[&["ip", "route", "replace", "default", "via", &gateway.to_string(), "dev", name], onlink].concat())?;
    }
    Err(Error::Check(format!(
        "the former configuration no longer provides {address} or its gateway, which are set only until the next boot"
    )))
}

/// The content of `resolv.conf`, if it is a file of its own with a name server.
pub(crate) fn read_resolv_conf() -> Result<Option<Vec<u8>>> {
    let path = Path::new(RESOLV_CONF);
    let has_server = |bytes: &Vec<u8>| bytes.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"nameserver"));
    Ok(if path.is_symlink() { None } else { files::read(path)?.filter(has_server) })
}

/// DHCP clients remove their name servers when they stop, and NetworkManager removes all if it has no connection.
pub(crate) fn restore_resolv_conf(resolv_conf: Option<&[u8]>) -> Result {
    resolv_conf.map_or(Ok(()), |content| install(Path::new(RESOLV_CONF), content))
}

fn reset_links(from: &Generation, to: &Generation) -> Result {
    let (kernel, mut errors) = (KernelNetworkState::read()?, ErrorCollector::default());
    let links: Vec<_> = kernel.links.iter().filter(|link| from.owns_link(link) || to.owns_link(link)).collect();
    let virtual_names: BTreeSet<&String> =
        links.iter().filter(|link| link.is_virtual()).map(|link| &link.name).collect();
    // The kernel deletes a VLAN interface with its parent.
    for link in
        links.iter().filter(|it| it.is_virtual() && it.parent().is_none_or(|parent| !virtual_names.contains(parent)))
    {
        errors.record(run(&["ip", "link", "delete", "dev", &link.name]));
    }
    for link in links.iter().filter(|link| link.is_nic()) {
        let Some(managed_nic) = from.managed_nics(link).or(to.managed_nics(link)) else { continue };
        let name = link.name.as_str();
        errors.record(run(&[
            "ip",
            "link",
            "set",
            "dev",
            name,
            "nomaster",
            "down",
            "mtu",
            &managed_nic.mtu.to_string(),
        ]));
        errors.record(run(&["ip", "address", "flush", "dev", name]));
        let mac = if to.owns_link(link) {
            link.permanent_mac.as_ref().unwrap_or(&managed_nic.mac)
        } else {
            &managed_nic.former_mac
        };
        if *mac != link.mac {
            errors.record(run(&["ip", "link", "set", "dev", name, "address", mac]));
        }
        reset_ipv6(name);
        if from.uses_backend(Backend::NetworkManager) || to.uses_backend(Backend::NetworkManager) {
            errors.record(network_manager::remove_state(link));
        }
    }
    errors.into_result()
}

/// networkd and NetworkManager turn the kernel's IPv6 configuration off, and ifupdown relies on it. This restores the
/// values of a boot. Errors are ignored, because the kernel may have no IPv6.
fn reset_ipv6(name: &str) {
    for setting in ["disable_ipv6", "accept_ra", "addr_gen_mode"] {
        let default = std::fs::read(format!("/proc/sys/net/ipv6/conf/default/{setting}"));
        let _ = default.and_then(|value| std::fs::write(format!("/proc/sys/net/ipv6/conf/{name}/{setting}"), value));
    }
    let _ = run(&["/lib/systemd/systemd-sysctl", &format!("--prefix=/net/ipv6/conf/{name}")]);
}
