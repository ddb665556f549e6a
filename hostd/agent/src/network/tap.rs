//! A tap device on a bridge, for one NIC of one guest.

use std::os::fd::OwnedFd;

use futures::TryStreamExt;
use pnet_base::MacAddr;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::{Handle, LinkUnspec};

use super::NetworkError;

const ETHERNET_MTU: u32 = 1500;
/// A bridge takes the lowest MAC address of its ports, so a tap gets a high one.
const TAP_MAC_PREFIX: u8 = 0xfe;

/// The kernel substitutes the lowest free number.
const NAME_PATTERN: &str = "qtap%d";

/// A tap device. Closing the last copy of the descriptor detaches it from the bridge and deletes it.
#[derive(Debug)]
pub struct Tap {
    pub descriptor: OwnedFd,
    /// As `ip link` shows it.
    pub name: String,
    /// The bridge's MTU, because a larger frame could not pass the bridge.
    pub mtu: u32,
}

impl Tap {
    /// Creates a tap for the NIC with this MAC address, attaches it to `bridge` and brings it up. Blocks for a few
    /// netlink requests.
    pub fn attach_to_bridge(bridge: &str, mac: MacAddr) -> Result<Tap, NetworkError> {
        Self::attach_with_queues(bridge, mac, 1).map(|(tap, _)| tap)
    }

    /// Like [`attach_to_bridge`](Self::attach_to_bridge), with this many queues. Also returns the descriptors of all
    /// queues except the first.
    pub(crate) fn attach_with_queues(
        bridge: &str,
        mac: MacAddr,
        queues: u16,
    ) -> Result<(Tap, Vec<OwnedFd>), NetworkError> {
        with_netlink(async |handle| plug_into(&handle, bridge, mac, queues).await)
    }
}

/// Checks that `bridge` exists and is a bridge. Blocks for one netlink request.
pub fn check_bridge(bridge: &str) -> Result<(), NetworkError> {
    with_netlink(async |handle| find_bridge(&handle, bridge).await.map(drop))
}

/// Runs netlink requests from a thread that may block.
pub(super) fn with_netlink<T>(request: impl AsyncFnOnce(Handle) -> Result<T, NetworkError>) -> Result<T, NetworkError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    runtime.map_err(NetworkError::Netlink)?.block_on(async {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(NetworkError::Netlink)?;
        let connection = tokio::spawn(connection);
        let response = request(handle).await;
        connection.abort();
        response
    })
}

async fn plug_into(
    handle: &Handle,
    bridge: &str,
    mac: MacAddr,
    queues: u16,
) -> Result<(Tap, Vec<OwnedFd>), NetworkError> {
    let (controller, mtu) = find_bridge(handle, bridge).await?;
    let (mut descriptors, name) = overlay::open_tap_queues(NAME_PATTERN, queues).map_err(NetworkError::Tap)?;
    let link = find_link(handle, &name).await.map_err(|source| link_error("find", &name, source))?;
    let link_settings = LinkUnspec::new_with_ifindex(link.header.index)
        .mtu(mtu)
        .address(host_side_mac(mac).octets().to_vec())
        .controller(controller)
        .up()
        .build();
    handle
        .link()
        .change(link_settings)
        .execute()
        .await
        .map_err(|source| link_error("attach the tap", &name, source))?;
    Ok((Tap { descriptor: descriptors.remove(0), name, mtu }, descriptors))
}

/// The tap's MAC address is the NIC's with a high first byte, as in libvirt. A bridge takes the lowest address of its
/// ports, and would otherwise change its address as guests start and stop.
///
/// A bridge delivers frames for the address of a port to the host, so the tap must never have the NIC's own address.
fn host_side_mac(mac: MacAddr) -> MacAddr {
    match mac {
        MacAddr(TAP_MAC_PREFIX, b, c, d, e, f) => MacAddr(TAP_MAC_PREFIX, !b, !c, !d, !e, !f),
        MacAddr(_, b, c, d, e, f) => MacAddr(TAP_MAC_PREFIX, b, c, d, e, f),
    }
}

/// Index and MTU of a bridge.
async fn find_bridge(handle: &Handle, bridge: &str) -> Result<(u32, u32), NetworkError> {
    let link = match find_link(handle, bridge).await {
        Ok(link) => link,
        Err(rtnetlink::Error::NetlinkError(response)) if response.code == -nix::libc::ENODEV => {
            return Err(NetworkError::NoBridge { bridge: bridge.to_owned() });
        }
        Err(source) => return Err(link_error("find", bridge, source)),
    };
    let is_bridge = link.attributes.iter().any(|attribute| match attribute {
        LinkAttribute::LinkInfo(infos) => infos.contains(&LinkInfo::Kind(InfoKind::Bridge)),
        _ => false,
    });
    if !is_bridge {
        return Err(NetworkError::NotABridge { bridge: bridge.to_owned() });
    }
    let mtu = link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Mtu(mtu) => Some(*mtu),
        _ => None,
    });
    // Every link has an MTU; the fallback is Ethernet's.
    Ok((link.header.index, mtu.unwrap_or(ETHERNET_MTU)))
}

pub(super) async fn find_link(handle: &Handle, name: &str) -> Result<LinkMessage, rtnetlink::Error> {
    // `match_name` would discard a link that the kernel finds by an alternative name. This attribute matches any name.
    let mut request = handle.link().dump().match_ifindex(0);
    request.message_mut().attributes.push(LinkAttribute::AltIfName(name.to_owned()));
    let mut links = Box::pin(request.execute());
    links.try_next().await?.ok_or(rtnetlink::Error::RequestFailed)
}

pub(super) fn link_error(operation: &'static str, name: &str, source: rtnetlink::Error) -> NetworkError {
    NetworkError::Link { what: operation, name: name.to_owned(), source }
}

/// These tests run in private network namespaces. They need root and /dev/net/tun, and `make test` skips them
/// otherwise.
#[cfg(test)]
pub(crate) mod with_tun {
    use std::os::fd::AsFd;

    use nix::poll::{PollFd, PollFlags, poll};
    use nix::sched::CloneFlags;
    use nix::sched::unshare;
    use rtnetlink::LinkBridge;

    use super::*;

    const MAC: MacAddr = MacAddr(0x52, 0x54, 0, 1, 2, 3);

    /// Runs `scenario` on a thread whose network namespace has only `lo` and `br0` (MTU 1400).
    pub(crate) fn in_a_network(scenario: impl FnOnce() + Send + 'static) {
        let alone = move || {
            unshare(CloneFlags::CLONE_NEWNET).expect("a namespace; these tests need root");
            on_netlink(|handle| async move {
                let bridge = LinkBridge::new("br0").up().mtu(1400).build();
                handle.link().add(bridge).execute().await.expect("a bridge");
            });
            scenario();
        };
        std::thread::spawn(alone).join().expect("the scenario passes");
    }

    fn on_netlink<T, F: Future<Output = T>>(request: impl FnOnce(Handle) -> F) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        runtime.block_on(async {
            let (connection, handle, _) = rtnetlink::new_connection().unwrap();
            tokio::spawn(connection);
            request(handle).await
        })
    }

    fn link(name: &str) -> Result<LinkMessage, rtnetlink::Error> {
        on_netlink(|handle| async move { find_link(&handle, name).await })
    }

    #[test]
    fn a_tap_is_a_bridge_port_until_its_last_descriptor_is_closed() {
        in_a_network(|| {
            let tap = Tap::attach_to_bridge("br0", MAC).expect("plugged");
            assert_eq!(tap.mtu, 1400);
            let (seen, bridge) = (link(&tap.name).unwrap(), link("br0").unwrap());
            for expected in [
                LinkAttribute::Controller(bridge.header.index),
                LinkAttribute::Mtu(1400),
                LinkAttribute::Address(vec![0xfe, 0x54, 0, 1, 2, 3]),
            ] {
                assert!(seen.attributes.contains(&expected), "{expected:?} in {:?}", seen.attributes);
            }
            let second = Tap::attach_to_bridge("br0", MAC).expect("a second NIC");
            assert_ne!(second.name, tap.name);
            let copy = tap.descriptor.try_clone().unwrap();
            drop(tap.descriptor);
            link(&tap.name).expect("a copy is open");
            drop(copy);
            link(&tap.name).expect_err("the last descriptor is closed");
        });
    }

    /// The EtherType for local experiments, which distinguishes the test's frames from the kernel's.
    const ETHER_TYPE: [u8; 2] = [0x88, 0xb5];
    const VNET_HEADER: [u8; 10] = [0; 10];

    fn send(tap: &Tap, to: MacAddr, mark: u8) {
        let frame = [&VNET_HEADER[..], &to.octets(), &[2, 0, 0, 0, 0, 9], &ETHER_TYPE, &[mark; 46]].concat();
        nix::unistd::write(&tap.descriptor, &frame).unwrap();
    }

    /// The mark of the next frame from [`send`].
    fn receive(tap: &Tap, timeout_ms: u16) -> Option<u8> {
        let mut buffer = [0; 2048];
        while poll(&mut [PollFd::new(tap.descriptor.as_fd(), PollFlags::POLLIN)], timeout_ms).unwrap() > 0 {
            nix::unistd::read(&tap.descriptor, &mut buffer).unwrap();
            if let Some(payload) = buffer[VNET_HEADER.len() + 12..].strip_prefix(&ETHER_TYPE) {
                return Some(payload[0]);
            }
        }
        None
    }

    #[test]
    fn a_guest_receives_unicast_whatever_its_mac_address_starts_with() {
        in_a_network(|| {
            let up = LinkUnspec::new_with_ifindex(link("br0").unwrap().header.index).up().build();
            on_netlink(|handle| async move { handle.link().change(up).execute().await }).unwrap();
            let peer = Tap::attach_to_bridge("br0", MAC).unwrap();
            let (probe, unicast, end) = (0, 1, 2);
            for mac in [0x02, 0xfa, 0xfe].map(|first| MacAddr(first, 1, 2, 3, 4, 5)) {
                let guest = Tap::attach_to_bridge("br0", mac).unwrap();
                let is_forwarding = (0..600).any(|_| {
                    send(&peer, MacAddr::broadcast(), probe);
                    receive(&guest, 100).is_some()
                });
                assert!(is_forwarding, "{mac} receives no broadcast");
                send(&peer, mac, unicast);
                send(&peer, MacAddr::broadcast(), end);
                let first = std::iter::from_fn(|| receive(&guest, 60_000)).find(|mark| *mark != probe);
                assert_eq!(first, Some(unicast), "{mac} receives no unicast");
            }
        });
    }

    #[test]
    fn a_missing_bridge_or_another_link_type_is_rejected() {
        in_a_network(|| {
            let missing = Tap::attach_to_bridge("br7", MAC).unwrap_err();
            assert!(matches!(missing, NetworkError::NoBridge { .. }), "{missing}");
            let loopback = Tap::attach_to_bridge("lo", MAC).unwrap_err();
            assert!(matches!(loopback, NetworkError::NotABridge { .. }), "{loopback}");
        });
    }
}
