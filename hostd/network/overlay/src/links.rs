//! Links, addresses and routes of one network namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use pnet_base::MacAddr;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::RouteNetlinkMessage as Message;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::link::{
    BridgePortState, BridgeVlanInfoFlags, InfoBridge, InfoBridgePort, InfoData, InfoKind, InfoPortData, LinkAttribute,
    LinkFlags, LinkInfo, LinkLayerType, LinkMessage,
};
use rtnetlink::packet_route::route::RouteScope;
use rtnetlink::{AddressMessageBuilder, LinkBridgeVlan, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder};
use statemachine::network::VlanRange;

use crate::error::{Error, OperationContext, Result, ignore_errnos};
use crate::netlink::Netlink;

pub(crate) struct Links(pub(crate) Netlink);

#[derive(Default)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) alias: String,
    pub(crate) mtu: u32,
    pub(crate) mac: MacAddr,
    pub(crate) permanent_mac: Option<MacAddr>,
    /// `None` for a NIC.
    pub(crate) kind: Option<InfoKind>,
    pub(crate) is_ethernet: bool,
    pub(crate) is_up: bool,
    pub(crate) has_carrier: bool,
    /// The bridge or bond that it is a port of.
    pub(crate) controller: Option<u32>,
    pub(crate) is_blocked_by_stp: bool,
    /// The link that a VLAN interface is on.
    pub(crate) parent: Option<u32>,
    /// Whether it is a VLAN-aware bridge, and the untagged VLAN of that bridge's new ports.
    pub(crate) filters_vlans: bool,
    pub(crate) default_vlan: u16,
}

impl Link {
    fn from_message(message: Message) -> Option<Link> {
        let Message::NewLink(LinkMessage { header, attributes, .. }) = message else { return None };
        let mut link = Link {
            index: header.index,
            is_ethernet: header.link_layer_type == LinkLayerType::Ether,
            is_up: header.flags.contains(LinkFlags::Up),
            has_carrier: header.flags.contains(LinkFlags::LowerUp),
            ..Link::default()
        };
        for attribute in attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::IfAlias(alias) => link.alias = alias,
                LinkAttribute::PermHwaddr(bytes) => {
                    link.permanent_mac = <[u8; 6]>::try_from(bytes).ok().map(MacAddr::from)
                }
                LinkAttribute::Address(bytes) => link.mac = <[u8; 6]>::try_from(bytes).unwrap_or_default().into(),
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::Link(index) => link.parent = Some(index),
                LinkAttribute::LinkInfo(infos) => infos.into_iter().for_each(|info| link.apply_info(info)),
                _ => {}
            }
        }
        Some(link)
    }

    fn apply_info(&mut self, info: LinkInfo) {
        match info {
            LinkInfo::Kind(kind) => self.kind = Some(kind),
            LinkInfo::PortData(InfoPortData::BridgePort(options)) => {
                let states = [BridgePortState::Listening, BridgePortState::Learning, BridgePortState::Blocking];
                self.is_blocked_by_stp = states.into_iter().any(|it| options.contains(&InfoBridgePort::State(it)));
            }
            LinkInfo::Data(InfoData::Bridge(options)) => options.into_iter().for_each(|option| match option {
                InfoBridge::VlanFiltering(is_on) => self.filters_vlans = is_on,
                InfoBridge::VlanDefaultPvid(vlan) => self.default_vlan = vlan,
                _ => {}
            }),
            _ => {}
        }
    }

    pub(crate) fn is_bridge(&self) -> bool {
        self.kind == Some(InfoKind::Bridge)
    }
}

impl Links {
    /// For the namespace of the calling thread.
    pub(crate) fn open() -> Result<Links> {
        Netlink::open(libc::NETLINK_ROUTE).map(Links).with_operation("open a netlink socket")
    }

    pub(crate) fn find(&mut self, name: &str) -> Result<Option<Link>> {
        self.get(LinkUnspec::new_with_name(name).build()).with_operation(format!("look up interface {name}"))
    }

    pub(crate) fn find_index(&mut self, index: u32) -> Result<Option<Link>> {
        self.get(LinkUnspec::new_with_ifindex(index).build()).with_operation(format!("look up interface {index}"))
    }

    fn get(&mut self, link: LinkMessage) -> io::Result<Option<Link>> {
        match self.0.request(Message::GetLink(link), 0) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            result => Ok(result?.into_iter().find_map(Link::from_message)),
        }
    }

    pub(crate) fn ports(&mut self, bridge: u32) -> Result<Vec<Link>> {
        let request = Message::GetLink(LinkUnspec::new_with_ifindex(0).controller(bridge).build());
        Ok(self
            .0
            .dump(request)
            .with_operation("list the ports of a bridge")?
            .into_iter()
            .filter_map(Link::from_message)
            .collect())
    }

    pub(crate) fn all(&mut self) -> Result<Vec<Link>> {
        let request = Message::GetLink(LinkMessage::default());
        Ok(self
            .0
            .dump(request)
            .with_operation("list the interfaces")?
            .into_iter()
            .filter_map(Link::from_message)
            .collect())
    }

    pub(crate) fn require(&mut self, name: &str) -> Result<Link> {
        let not_found =
            || Err(io::Error::from_raw_os_error(libc::ENODEV)).with_operation(format!("look up interface {name}"));
        self.find(name)?.map_or_else(not_found, Ok)
    }

    pub(crate) fn index(&mut self, name: &str) -> Result<u32> {
        self.require(name).map(|link| link.index)
    }

    /// Brings a link up with this MTU and bridge, unless it has them. Returns its index.
    pub(crate) fn ensure_up(&mut self, name: &str, mtu: u32, bridge: Option<u32>) -> Result<u32> {
        let link = self.require(name)?;
        if (link.is_up, link.mtu, link.controller) != (true, mtu, bridge) {
            self.change(LinkUnspec::new_with_ifindex(link.index).mtu(mtu).controller(bridge.unwrap_or(0)).up())?;
        }
        Ok(link.index)
    }

    /// Allows these VLANs, tagged, on a port of a VLAN-aware bridge.
    pub(crate) fn add_vlans(&mut self, port: u32, range: VlanRange) -> Result {
        self.0
            .request(Message::SetLink(vlan_message(port, range)), 0)
            .map(drop)
            .with_operation("add VLANs to a bridge port")
    }

    /// The kernel ignores those that the port does not have.
    pub(crate) fn delete_vlans(&mut self, port: u32, range: VlanRange) -> Result {
        self.0
            .request(Message::DelLink(vlan_message(port, range)), 0)
            .map(drop)
            .with_operation("delete VLANs from a bridge port")
    }

    /// The index of the link, if [`Links::set_alias`] has completed it with these settings. Any other link of that name
    /// is outdated or half created, and is deleted.
    pub(crate) fn adopt_or_delete(&mut self, name: &str, settings: &str) -> Result<Option<u32>> {
        match self.find(name)? {
            Some(link) if link.alias == settings => Ok(Some(link.index)),
            Some(_) => self.delete(name).map(|()| None),
            None => Ok(None),
        }
    }

    /// Stores the settings of a completely configured link as its alias, for [`Links::adopt_or_delete`].
    pub(crate) fn set_alias(&mut self, index: u32, settings: &str) -> Result {
        self.change(LinkUnspec::new_with_ifindex(index).alias(settings))
    }

    /// Creates a link of the type that the kernel module `module` provides.
    pub(crate) fn create(&mut self, module: &'static str, link: LinkMessage) -> Result {
        match self.0.request(Message::NewLink(link), NLM_F_CREATE | NLM_F_EXCL) {
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                Err(if module == "wireguard" { Error::MissingWireGuard } else { Error::MissingModule(module) })
            }
            result => result.map(drop).with_operation(format!("create a {module} interface")),
        }
    }

    pub(crate) fn change<T>(&mut self, link: LinkMessageBuilder<T>) -> Result {
        self.0.request(Message::NewLink(link.build()), 0).map(drop).with_operation("configure an interface")
    }

    /// Brings up a tunnel, which binds its UDP socket only then.
    pub(crate) fn bring_up_tunnel(&mut self, index: u32, port: u16) -> Result {
        match self.change(LinkUnspec::new_with_ifindex(index).up()) {
            Err(Error::System { source, .. }) if source.kind() == io::ErrorKind::AddrInUse => {
                Err(Error::PortInUse(port))
            }
            other => other,
        }
    }

    pub(crate) fn delete(&mut self, name: &str) -> Result {
        let result = self.0.request(Message::DelLink(LinkUnspec::new_with_name(name).build()), 0).map(drop);
        ignore_errnos(&[libc::ENODEV], result).with_operation(format!("delete interface {name}"))
    }

    pub(crate) fn add_address(&mut self, index: u32, address: Ipv4Net) -> Result {
        let mut message = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(index).build();
        message.header.prefix_len = address.prefix_len();
        let ip = IpAddr::from(address.addr());
        message.attributes = vec![AddressAttribute::Local(ip), AddressAttribute::Address(ip)];
        // A replacement would notify every network manager on the host at each repair.
        let result = self.0.request(Message::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL).map(drop);
        ignore_errnos(&[libc::EEXIST], result).with_operation(format!("add address {address}"))
    }

    /// The address is usable at once, without duplicate address detection.
    pub(crate) fn add_ipv6_address(&mut self, index: u32, address: Ipv6Net) -> Result {
        let builder = AddressMessageBuilder::<Ipv6Addr>::new().ifindex(index);
        let mut message = builder.address(address.addr(), address.prefix_len()).build();
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
        let result = self.0.request(Message::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL).map(drop);
        ignore_errnos(&[libc::EEXIST], result).with_operation(format!("add address {address}"))
    }

    pub(crate) fn set_ipv6_route(&mut self, index: u32, subnet: Ipv6Net, gateway: Option<Ipv6Addr>) -> Result {
        let route =
            RouteMessageBuilder::<Ipv6Addr>::new_static().destination_prefix(subnet.network(), subnet.prefix_len());
        self.set_route(gateway.into_iter().fold(route.output_interface(index), |route, ip| route.gateway(ip)))
    }

    pub(crate) fn set_default_route(&mut self, gateway: Ipv4Addr) -> Result {
        self.set_route(RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway))
    }

    /// Makes one address directly reachable on a link.
    pub(crate) fn set_link_route(&mut self, index: u32, address: Ipv4Addr) -> Result {
        self.set_subnet_route(index, address.into())
    }

    pub(crate) fn set_subnet_route(&mut self, index: u32, subnet: Ipv4Net) -> Result {
        let route =
            RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(subnet.network(), subnet.prefix_len());
        self.set_route(route.output_interface(index).scope(RouteScope::Link))
    }

    fn set_route<T>(&mut self, route: RouteMessageBuilder<T>) -> Result {
        self.0
            .request(Message::NewRoute(route.build()), NLM_F_CREATE | NLM_F_REPLACE)
            .map(drop)
            .with_operation("add a route")
    }
}

fn vlan_message(port: u32, VlanRange { first, last }: VlanRange) -> LinkMessage {
    let (message, tagged_flags) = (LinkBridgeVlan::new(port), BridgeVlanInfoFlags::empty());
    match first == last {
        true => message.vlan(first, tagged_flags).build(),
        false => message.vlan_range_start(first, tagged_flags).vlan_range_end(last, tagged_flags).build(),
    }
}
