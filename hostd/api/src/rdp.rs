//! `GET /v1/vms/{vm}/rdp`: a connection file for the guest's own Remote Desktop server.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use statemachine::network::IpProtocol;
use statemachine::state::{GuestFacts, Nic};
use statemachine::{HostId, State, VmId};
use utoipa::ToSchema;

const RDP_PORT: u16 = 3389;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RdpFile {
    #[schema(example = "192.0.2.5:3389")]
    pub address: String,
    /// The address is on an overlay network, so clients outside it need a port forward or a floating IP address.
    pub internal: bool,
    /// The text of the `.rdp` file.
    pub content: String,
}

impl RdpFile {
    /// Prefers the addresses that a workstation can reach. A port forward is addressed through the host `via`.
    pub fn of(state: &State, vm: VmId, via_host: HostId) -> Option<RdpFile> {
        let stored_vm = state.vms.get(&vm)?;
        let floating_address = state.floating_ips_of(vm).next().map(|(ip, _)| SocketAddr::from((ip, RDP_PORT)));
        let forwarded_address = || {
            let mut forwards = state.forwards_of(vm);
            let (port, _) =
                forwards.find(|(port, target)| port.protocol == IpProtocol::Tcp && target.port == RDP_PORT)?;
            let host: SocketAddr = state.hosts.get(&via_host)?.address.parse().ok()?;
            Some(SocketAddr::new(host.ip(), port.port))
        };
        let guest_reported_address = || {
            let is_external = |nic: &&Nic| state.current_addresses(vm).all(|(overlay_nic, _)| overlay_nic.id != nic.id);
            let facts = state.guests.get(&vm)?;
            let mut nics = stored_vm.granted_spec.as_ref()?.nics.iter().filter(is_external);
            nics.find_map(|nic| reported_address(facts, vm, nic)).map(|ip| SocketAddr::new(ip, RDP_PORT))
        };
        match floating_address.or_else(forwarded_address).or_else(guest_reported_address) {
            Some(address) => Some(RdpFile::new(address, false)),
            None => state.current_addresses(vm).next().map(|(_, it)| RdpFile::new((it.ip, RDP_PORT).into(), true)),
        }
    }

    /// Takes no text, so that a guest cannot inject a setting.
    fn new(address: SocketAddr, internal: bool) -> RdpFile {
        let content = format!("full address:s:{address}\r\nprompt for credentials:i:1\r\nauthentication level:i:2\r\n");
        RdpFile { address: address.to_string(), internal, content }
    }
}

/// Matches by MAC address, because guests also report the interfaces of their containers and VPNs. Prefers IPv4.
fn reported_address(facts: &GuestFacts, vm: VmId, nic: &Nic) -> Option<IpAddr> {
    let interfaces = facts.interfaces.iter().filter(|interface| interface.mac == Some(nic.effective_mac(vm)));
    interfaces.flat_map(|interface| &interface.addresses).map(|net| net.addr().to_canonical()).filter(is_routable).min()
}

fn is_routable(ip: &IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use statemachine::state::GuestInterface;

    use super::*;

    #[test]
    fn only_a_routable_address_of_the_nic_reaches_the_file() {
        let vm = VmId(uuid::Uuid::from_u128(7));
        let nic: Nic = serde_json::from_str(r#"{"id": "lan", "bridge": "br0"}"#).unwrap();
        let first_line = |addresses: &[&str]| {
            let interface = |mac, addresses: &[&str]| GuestInterface {
                name: "x\r\ndrivestoredirect:s:*".to_owned(),
                mac,
                addresses: addresses.iter().map(|net| net.parse().unwrap()).collect(),
            };
            let interfaces =
                [interface(None, &["10.0.0.1/8"]), interface(Some(nic.effective_mac(vm)), addresses)].into();
            let facts = GuestFacts { hostname: None, os: None, interfaces, filesystems: Default::default() };
            let file = RdpFile::new((reported_address(&facts, vm, &nic)?, RDP_PORT).into(), false);
            file.content.lines().next().map(str::to_owned)
        };
        assert_eq!(first_line(&["127.0.0.1/8", "169.254.3.4/16", "fe80::1/64", "::ffff:7f00:1/128"]), None);
        assert_eq!(first_line(&["2001:db8::5/64", "192.0.2.5/24"]).unwrap(), "full address:s:192.0.2.5:3389");
        assert_eq!(first_line(&["2001:db8::5/64"]).unwrap(), "full address:s:[2001:db8::5]:3389");
    }
}
