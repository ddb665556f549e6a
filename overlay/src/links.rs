//! Links, addresses and routes of one network namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::RouteNetlinkMessage as Message;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::packet_route::route::RouteScope;
use rtnetlink::sys::protocols::NETLINK_ROUTE;
use rtnetlink::{AddressMessageBuilder, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder};

use crate::error::{During, Error, Result, unless};
use crate::netlink::Netlink;

pub(crate) struct Links(pub(crate) Netlink);

pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) alias: String,
    pub(crate) mtu: u32,
}

impl Links {
    /// For the namespace of the calling thread.
    pub(crate) fn open() -> Result<Links> {
        Netlink::open(NETLINK_ROUTE).map(Links).during("open a netlink socket")
    }

    pub(crate) fn find(&mut self, name: &str) -> Result<Option<Link>> {
        let found = match self.0.request(Message::GetLink(LinkUnspec::new_with_name(name).build()), 0) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => return Ok(None),
            found => found.during(format!("look up interface {name}"))?,
        };
        let Some(Message::NewLink(link)) = found.into_iter().next() else { return Ok(None) };
        let mut found = Link { index: link.header.index, alias: String::new(), mtu: 0 };
        for attribute in link.attributes {
            match attribute {
                LinkAttribute::IfAlias(alias) => found.alias = alias,
                LinkAttribute::Mtu(mtu) => found.mtu = mtu,
                _ => {}
            }
        }
        Ok(Some(found))
    }

    pub(crate) fn index(&mut self, name: &str) -> Result<u32> {
        let missing = || Err(io::Error::from_raw_os_error(libc::ENODEV)).during(format!("look up interface {name}"));
        self.find(name)?.map_or_else(missing, |link| Ok(link.index))
    }

    /// The index of the link, if [`Links::finish`] has completed it with these settings. Any other link of that name is
    /// outdated or half created, and is deleted.
    pub(crate) fn adopt(&mut self, name: &str, settings: &str) -> Result<Option<u32>> {
        match self.find(name)? {
            Some(link) if link.alias == settings => Ok(Some(link.index)),
            Some(_) => self.delete(name).map(|()| None),
            None => Ok(None),
        }
    }

    /// Stores the settings of a completely configured link as its alias, for [`Links::adopt`].
    pub(crate) fn finish(&mut self, index: u32, settings: &str) -> Result {
        self.change(LinkUnspec::new_with_index(index).alias(settings))
    }

    /// Creates a link of the type that the kernel module `module` provides.
    pub(crate) fn create(&mut self, module: &'static str, link: LinkMessage) -> Result {
        match self.0.request(Message::NewLink(link), NLM_F_CREATE | NLM_F_EXCL) {
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                Err(if module == "wireguard" { Error::WireGuard } else { Error::Module(module) })
            }
            created => created.map(drop).during(format!("create a {module} interface")),
        }
    }

    pub(crate) fn change<T>(&mut self, link: LinkMessageBuilder<T>) -> Result {
        self.0.request(Message::NewLink(link.build()), 0).map(drop).during("configure an interface")
    }

    /// Brings up a tunnel, which binds its UDP socket only then.
    pub(crate) fn listen(&mut self, index: u32, port: u16) -> Result {
        match self.change(LinkUnspec::new_with_index(index).up()) {
            Err(Error::System { source, .. }) if source.kind() == io::ErrorKind::AddrInUse => {
                Err(Error::PortInUse(port))
            }
            other => other,
        }
    }

    pub(crate) fn delete(&mut self, name: &str) -> Result {
        let deleted = self.0.request(Message::DelLink(LinkUnspec::new_with_name(name).build()), 0).map(drop);
        unless(&[libc::ENODEV], deleted).during(format!("delete interface {name}"))
    }

    pub(crate) fn add_address(&mut self, index: u32, address: Ipv4Net) -> Result {
        let mut message = AddressMessageBuilder::<Ipv4Addr>::new().index(index).build();
        message.header.prefix_len = address.prefix_len();
        let ip = IpAddr::from(address.addr());
        message.attributes = vec![AddressAttribute::Local(ip), AddressAttribute::Address(ip)];
        // A replacement would notify every network manager on the host at each repair.
        let added = self.0.request(Message::NewAddress(message), NLM_F_CREATE | NLM_F_EXCL).map(drop);
        unless(&[libc::EEXIST], added).during(format!("add address {address}"))
    }

    pub(crate) fn set_default_route(&mut self, gateway: Ipv4Addr) -> Result {
        self.set_route(RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway))
    }

    /// Makes one address directly reachable on a link.
    pub(crate) fn set_link_route(&mut self, index: u32, address: Ipv4Addr) -> Result {
        let route = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(address, 32).output_interface(index);
        self.set_route(route.scope(RouteScope::Link))
    }

    fn set_route(&mut self, route: RouteMessageBuilder<Ipv4Addr>) -> Result {
        self.0.request(Message::NewRoute(route.build()), NLM_F_CREATE | NLM_F_REPLACE).map(drop).during("add a route")
    }
}
