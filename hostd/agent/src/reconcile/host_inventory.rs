//! This host's inventory for users and reports: hardware model, operating system and NICs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use statemachine::state::{HostMachine, HostNic};

use crate::kernel;
use crate::text::one_line;

pub(crate) fn scan() -> HostMachine {
    let dmi = |name: &str| read_line(&format!("/sys/class/dmi/id/{name}"));
    let (sockets, cores) = count_sockets_and_cores(Path::new("/sys/devices/system/cpu"));
    let host = kernel::host_sample();
    HostMachine {
        manufacturer: dmi("sys_vendor"),
        product: dmi("product_name"),
        product_version: dmi("product_version"),
        serial: dmi("product_serial"),
        os: os_name(&distro::os_release()),
        kernel: one_line(&rustix::system::uname().release().to_string_lossy(), HostMachine::MAX_TEXT_BYTES),
        sockets,
        cores,
        memory_mib: host.memory_total_bytes >> 20,
        swap_mib: host.swap_total_bytes >> 20,
        nics: nics(),
    }
}

fn read_line(path: &str) -> String {
    one_line(fs::read_to_string(path).unwrap_or_default().trim(), HostMachine::MAX_TEXT_BYTES)
}

fn os_name(release: &str) -> String {
    let name = ["PRETTY_NAME", "NAME", "ID"].into_iter().find_map(|key| distro::os_release_value(release, key));
    one_line(&name.unwrap_or_default(), HostMachine::MAX_TEXT_BYTES)
}

/// The number of sockets and the total number of cores.
fn count_sockets_and_cores(cpus: &Path) -> (u16, u16) {
    let (mut sockets, mut cores) = (BTreeSet::new(), BTreeSet::new());
    for cpu in fs::read_dir(cpus).into_iter().flatten().flatten() {
        let number = |name: &str| -> Option<i64> {
            fs::read_to_string(cpu.path().join("topology").join(name)).ok()?.trim().parse().ok()
        };
        let Some(socket) = number("physical_package_id") else { continue };
        sockets.insert(socket);
        cores.insert((socket, number("die_id"), number("core_id")));
    }
    let to_u16 = |len: usize| u16::try_from(len).unwrap_or(u16::MAX);
    (to_u16(sockets.len()), to_u16(cores.len()))
}

fn nics() -> BTreeSet<HostNic> {
    let addresses = addresses();
    let nics = kernel::nic_samples().into_iter().map(|(name, counters)| {
        let path = format!("/sys/class/net/{name}");
        let master = fs::read_link(format!("{path}/master")).ok();
        HostNic {
            mac: read_line(&format!("{path}/address")).parse().ok(),
            speed_mbps: counters.speed_mbps,
            master: master.and_then(|master| Some(master.file_name()?.to_string_lossy().into_owned())),
            addresses: addresses.get(&name).cloned().unwrap_or_default(),
            name,
        }
    });
    nics.take(HostMachine::MAX_NICS).collect()
}

/// The IP addresses of each NIC, except IPv6 link-local ones, which every NIC has, and the site's API address.
pub(crate) fn addresses() -> BTreeMap<String, BTreeSet<IpNet>> {
    let ip = |address: &SockaddrStorage| {
        let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::from(it.ip())))
    };
    let mut addresses: BTreeMap<String, BTreeSet<IpNet>> = BTreeMap::new();
    // The API address can come and go between the calls.
    let (site_ips_before, interfaces, site_ips_after) =
        (overlay::site_addresses(), getifaddrs(), overlay::site_addresses());
    for interface in interfaces.into_iter().flatten() {
        let (address, mask) = (interface.address.as_ref().and_then(ip), interface.netmask.as_ref().and_then(ip));
        let address = address.filter(|ip| !site_ips_before.contains(ip) && !site_ips_after.contains(ip));
        let net = address.zip(mask).and_then(|(address, mask)| IpNet::with_netmask(address, mask).ok());
        let nic_addresses = addresses.entry(interface.interface_name).or_default();
        let is_link_local = |net: &IpNet| matches!(net.addr(), IpAddr::V6(six) if six.is_unicast_link_local());
        if let Some(net) = net.filter(|net| !is_link_local(net) && nic_addresses.len() < HostMachine::MAX_ADDRESSES) {
            nic_addresses.insert(net);
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hyperthreads_do_not_count_as_cores() {
        let cpus = tempfile::tempdir().unwrap();
        for cpu in 0..8 {
            let topology = cpus.path().join(format!("cpu{cpu}/topology"));
            fs::create_dir_all(&topology).unwrap();
            fs::write(topology.join("physical_package_id"), format!("{}\n", cpu / 4)).unwrap();
            fs::write(topology.join("core_id"), format!("{}\n", cpu % 2)).unwrap();
        }
        fs::create_dir(cpus.path().join("cpufreq")).unwrap();
        assert_eq!(count_sockets_and_cores(cpus.path()), (2, 4));
    }

    #[test]
    fn the_inventory_of_this_machine_is_collected() {
        let machine = scan();
        assert!(machine.sockets > 0 && machine.cores > 0 && !machine.kernel.is_empty(), "{machine:?}");
        assert_eq!(
            os_name("ID=debian\nPRETTY_NAME=\"Debian GNU/Linux 13 (trixie)\"\n"),
            "Debian GNU/Linux 13 (trixie)"
        );
        assert_eq!(os_name("ID=ol\n"), "ol");
    }
}
