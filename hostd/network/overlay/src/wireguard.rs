//! The key and the peers of a WireGuard device, by generic netlink.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use netlink_packet_generic::GenlMessage;
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr as AllowedIp, WireguardAttribute as Attribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags,
};

use crate::error::{Error, OperationContext, Result};
use crate::netlink::{LegacyCodecAdapter, Netlink};

pub(crate) type Key = [u8; 32];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) endpoint: SocketAddr,
    /// The only source address that the peer may use inside the tunnel.
    pub(crate) address: Ipv4Addr,
}

pub(crate) struct WireGuard {
    netlink: Netlink,
    family: u16,
    device: &'static str,
}

impl WireGuard {
    /// For a device in the calling thread's namespace.
    pub(crate) fn open(device: &'static str) -> Result<WireGuard> {
        let mut netlink = Netlink::open(libc::NETLINK_GENERIC).with_operation("open a netlink socket")?;
        let nlas = vec![GenlCtrlAttrs::FamilyName("wireguard".to_owned())];
        let request = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas });
        let responses =
            netlink.request(finalized(request), 0).with_operation("look up the WireGuard interface of the kernel")?;
        let family = responses.iter().flat_map(|it| &it.0.payload.nlas).find_map(|attribute| match attribute {
            GenlCtrlAttrs::FamilyId(id) => Some(*id),
            _ => None,
        });
        Ok(WireGuard { netlink, family: family.ok_or(Error::MissingWireGuard)?, device })
    }

    /// The kernel clamps the random bytes to a valid Curve25519 key.
    pub(crate) fn generate_key(&mut self) -> Result {
        let mut key = Key::default();
        rustix::rand::getrandom(&mut key, rustix::rand::GetRandomFlags::empty())
            .with_operation("generate a WireGuard key")?;
        self.set(Attribute::PrivateKey(key)).with_operation("set the WireGuard key")
    }

    pub(crate) fn listen(&mut self, port: u16) -> Result {
        match self.set(Attribute::ListenPort(port)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(Error::PortInUse(port)),
            other => other.with_operation("set the WireGuard port"),
        }
    }

    /// The device's public key, and those of its peers.
    pub(crate) fn keys(&mut self) -> Result<(Option<Key>, Vec<Key>)> {
        let request = self.message(WireguardCmd::GetDevice, None);
        let responses = self.netlink.dump(request).with_operation("read the WireGuard configuration")?;
        let (mut public_key, mut peer_keys) = (None, Vec::new());
        for attribute in responses.into_iter().flat_map(|response| response.0.payload.attributes) {
            match attribute {
                Attribute::PublicKey(key) => public_key = Some(key),
                Attribute::Peers(peer_batch) => {
                    peer_keys.extend(peer_batch.into_iter().flat_map(|peer| peer.0).filter_map(|attribute| {
                        match attribute {
                            PeerAttribute::PublicKey(key) => Some(key),
                            _ => None,
                        }
                    }));
                }
                _ => {}
            }
        }
        Ok((public_key, peer_keys))
    }

    /// Adds or updates peers. Their sessions continue.
    pub(crate) fn set_peers(&mut self, peers: &BTreeMap<Key, Peer>) -> Result {
        peers.iter().try_for_each(|(key, peer)| {
            let family = AllowedIp::Family(WireguardAddressFamily::Ipv4);
            let allowed = WireguardAllowedIp(vec![family, AllowedIp::IpAddr(peer.address.into()), AllowedIp::Cidr(32)]);
            // Without `ReplaceAllowedIps`, which would drop packets for a moment. An address moves to its new peer.
            self.set_peer(*key, vec![PeerAttribute::Endpoint(peer.endpoint), PeerAttribute::AllowedIps(vec![allowed])])
        })
    }

    pub(crate) fn remove_peer(&mut self, key: Key) -> Result {
        self.set_peer(key, vec![PeerAttribute::Flags(WireguardPeerFlags::RemoveMe)])
    }

    fn set_peer(&mut self, key: Key, mut attributes: Vec<PeerAttribute>) -> Result {
        attributes.insert(0, PeerAttribute::PublicKey(key));
        self.set(Attribute::Peers(vec![WireguardPeer(attributes)])).with_operation("configure a WireGuard peer")
    }

    fn set(&mut self, attribute: Attribute) -> io::Result<()> {
        let request = self.message(WireguardCmd::SetDevice, Some(attribute));
        self.netlink.request(request, 0).map(drop)
    }

    fn message(
        &self,
        cmd: WireguardCmd,
        attribute: Option<Attribute>,
    ) -> LegacyCodecAdapter<GenlMessage<WireguardMessage>> {
        let attributes = [Attribute::IfName(self.device.to_owned())].into_iter().chain(attribute).collect();
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        finalized(message)
    }
}

fn finalized<T: netlink_packet_generic::GenlFamily + std::fmt::Debug>(
    mut message: GenlMessage<T>,
) -> LegacyCodecAdapter<GenlMessage<T>> {
    message.finalize();
    LegacyCodecAdapter(message)
}
