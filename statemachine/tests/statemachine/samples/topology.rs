//! Samples of the commands and events of routers, layer 2 overlays, further addresses, NIC moves and port ranges.

use statemachine::command::{Command, InboundCommand, NicDestination, NicSelector, TrafficCommand};
use statemachine::event::{FurtherAddressesChanged, NicNetworkChanged, OverlayOptionsChanged, ProfileOptionsChanged};
use statemachine::network::{AddressRange, IpProtocol, OverlayOptions, PortRange, ProfileOptions};
use statemachine::{Event, VmId};

pub(crate) fn commands(vm: VmId) -> Vec<Command> {
    let (name, nic) = (|| "lan".to_owned(), || "net0".to_owned());
    let (protocol, ports) = (IpProtocol::Tcp, PortRange { first: 8000, last: 8009 });
    vec![
        TrafficCommand::OverlayCreate { name: name(), settings: Default::default(), options: Default::default() }
            .into(),
        TrafficCommand::OverlayChange { name: name(), settings: Default::default(), options: Default::default() }
            .into(),
        TrafficCommand::Layer2Create { name: name(), mtu: 1390, encrypted: true }.into(),
        TrafficCommand::Layer2Change { name: name(), mtu: None, encrypted: None, required: None }.into(),
        TrafficCommand::ProfileSet {
            network: name(),
            name: "strict".to_owned(),
            settings: Default::default(),
            options: Default::default(),
        }
        .into(),
        TrafficCommand::NicAddressesSet { vm, nic: nic(), ranges: Vec::new() }.into(),
        TrafficCommand::NicMove { vm, nic: nic(), to: NicDestination { network: name(), profile: None, ip: None } }
            .into(),
        InboundCommand::ForwardRangeCreate { protocol, ports, to: NicSelector { vm, nic: None }, target_port: 80 }
            .into(),
        InboundCommand::ForwardRangeRemove { protocol, ports }.into(),
    ]
}

pub(crate) fn events(vm: VmId) -> Vec<Event> {
    let (network, nic) = (|| "lan".to_owned(), || "net0".to_owned());
    let options = OverlayOptions {
        router: Some("core".to_owned()),
        outbound_addresses: Some(AddressRange { first: [192, 0, 2, 200].into(), last: [192, 0, 2, 215].into() }),
        outbound_ipv6: true,
    };
    let (profile, filters) = (|| "strict".to_owned(), ProfileOptions { address_filter: true, isolated: false });
    let ranges = vec!["10.9.0.6/32".parse().expect("a range")];
    vec![
        OverlayOptionsChanged { network: network(), options }.into(),
        ProfileOptionsChanged { network: network(), profile: profile(), options: filters }.into(),
        FurtherAddressesChanged { vm, nic: nic(), network: network(), ranges }.into(),
        NicNetworkChanged { vm, nic: nic(), network: network(), profile: profile(), ip: Some([10, 9, 0, 2].into()) }
            .into(),
    ]
}
