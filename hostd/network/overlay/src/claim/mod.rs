//! An address that moves between hosts. A host adds it only if no other machine responds for it, announces it, and can
//! give it a lifetime, so that the kernel removes it when hostd hangs.

mod frames;

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use pnet_base::MacAddr;
use rustix::net::{RecvFlags, SendFlags};

use crate::error::{Error, OperationContext, Result};
use crate::links::Links;
use crate::namespace::Namespace;
use crate::packet;

/// So many probes in a row must get no response.
const PROBE_COUNT: u8 = 2;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of announcements, and of probes while another machine has the address.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a lease: until that ends, a former host's frames can move the MAC address back in the switches.
const ANNOUNCE_DURATION: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Forever,
    Until(Instant),
}

impl Lifetime {
    /// The end of one lease varies a little, because callers convert it from another clock.
    fn differs_from(self, other: Lifetime) -> bool {
        match (self, other) {
            (Lifetime::Until(end), Lifetime::Until(other)) => end.max(other) - end.min(other) > PROBE_INTERVAL,
            _ => self != other,
        }
    }

    /// As the kernel counts it, rounded down.
    fn remaining_seconds(self) -> u32 {
        match self {
            Lifetime::Forever => u32::MAX,
            Lifetime::Until(end) => end.saturating_duration_since(Instant::now()).as_secs() as u32,
        }
    }
}

/// Where an address belongs.
#[derive(Clone)]
pub(crate) struct AddressLocation {
    /// `None`: that of the calling thread.
    pub(crate) namespace: Option<Arc<Namespace>>,
    pub(crate) device: u32,
    pub(crate) address: IpNet,
    pub(crate) mac: MacAddr,
    /// The source of probes. A switch would drop the response of a former holder with the same MAC address.
    pub(crate) probe_mac: MacAddr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimStatus {
    Pending,
    /// This call has added the address.
    Added,
    AlreadyPresent,
}

pub(crate) struct AddressClaim {
    pub(crate) location: AddressLocation,
    /// Skips the next probe, because the former holder has handed the address over.
    pub(crate) skips_probe: bool,
    /// Postpones the probes, which would reach no other machine.
    pub(crate) is_disconnected: bool,
    probe: Option<Probe>,
    lifetime: Option<Lifetime>,
    /// When the next announcement is due, and when they end.
    announcements: Option<(Instant, Instant)>,
}

struct Probe {
    socket: OwnedFd,
    unanswered_count: u8,
    next_send_at: Instant,
    owner_mac: Option<MacAddr>,
}

impl AddressClaim {
    pub(crate) fn new(location: AddressLocation) -> AddressClaim {
        AddressClaim {
            location,
            skips_probe: false,
            is_disconnected: false,
            probe: None,
            lifetime: None,
            announcements: None,
        }
    }

    /// Takes the next step, and never waits. Call it several times a second.
    pub(crate) fn claim_or_renew(&mut self, links: &mut Links, lifetime: Lifetime) -> Result<ClaimStatus> {
        let AddressLocation { device, address, mac, .. } = self.location;
        let is_present = links.claimed_addresses()?.contains(&(device, address));
        if self.is_disconnected && !is_present {
            (self.skips_probe, self.probe) = (false, None);
            return Ok(ClaimStatus::Pending);
        }
        if lifetime.remaining_seconds() > 0
            && !is_present
            && !std::mem::take(&mut self.skips_probe)
            && !self.poll_is_free()?
        {
            return Ok(ClaimStatus::Pending);
        }
        if let seconds @ 1.. = lifetime.remaining_seconds()
            && (!is_present || self.lifetime.is_none_or(|applied_lifetime| applied_lifetime.differs_from(lifetime)))
        {
            links.add_claimed_address(device, address, seconds)?;
            (self.lifetime, self.probe) = (Some(lifetime), None);
        }
        // This follows the request, because the process may have been stopped for any time before that.
        if lifetime.remaining_seconds() == 0 {
            return self.release(links).map(|()| ClaimStatus::Pending);
        }
        let now = Instant::now();
        if !is_present {
            self.announcements = Some((now, now + ANNOUNCE_DURATION));
        }
        if let Some((_, end)) = self.announcements.filter(|(next_announcement, _)| *next_announcement <= now) {
            self.announcements = (now < end).then_some((now + SLOW_INTERVAL, end));
            send(&self.open_socket()?, &frames::announcement(address.addr(), mac));
        }
        Ok(if is_present { ClaimStatus::AlreadyPresent } else { ClaimStatus::Added })
    }

    pub(crate) fn release(&mut self, links: &mut Links) -> Result {
        (self.probe, self.lifetime, self.announcements) = (None, None, None);
        links.delete_address(self.location.device, self.location.address)
    }

    /// Fails while another machine has the address.
    pub(crate) fn poll_is_free(&mut self) -> Result<bool> {
        let (ip, now) = (self.location.address.addr(), Instant::now());
        let mut probe = match self.probe.take() {
            Some(probe) => probe,
            None => Probe { socket: self.open_socket()?, unanswered_count: 0, next_send_at: now, owner_mac: None },
        };
        if let Some(owner) = received_owner(&probe.socket, ip) {
            (probe.owner_mac, probe.unanswered_count, probe.next_send_at) = (Some(owner), 0, now + SLOW_INTERVAL);
        }
        if probe.next_send_at <= now && probe.unanswered_count == PROBE_COUNT {
            return Ok(true);
        }
        if probe.next_send_at <= now {
            send(&probe.socket, &frames::probe(ip, self.location.probe_mac));
            (probe.unanswered_count, probe.next_send_at) = (probe.unanswered_count + 1, now + PROBE_INTERVAL);
        }
        match self.probe.insert(probe).owner_mac {
            None => Ok(false),
            Some(owner) if owner == self.location.mac => Err(Error::NotReady(format!(
                "its former host still has {ip}; start hostd there, or power that host off"
            ))),
            Some(owner) => Err(Error::NotReady(format!(
                "the machine with the MAC address {owner} has {ip}; remove the address there, or use another"
            ))),
        }
    }

    fn open_socket(&self) -> Result<OwnedFd> {
        let AddressLocation { device, address, .. } = self.location;
        let open = || packet::open(device, frames::ether_type(address.addr())).with_operation("open a packet socket");
        self.location.namespace.as_ref().map_or_else(open, |namespace| namespace.run(open))
    }
}

/// A frame that the interface rejects is lost like any other, and is repeated.
fn send(socket: &OwnedFd, frame: &[u8]) {
    let _ = rustix::net::send(socket, frame, SendFlags::empty());
}

/// Reads the waiting frames. A flood cannot keep it reading.
fn received_owner(socket: &OwnedFd, ip: IpAddr) -> Option<MacAddr> {
    const MAX_FRAMES: usize = 4096;
    let mut frame = [0; 128];
    let receive = || {
        let (length, _) = rustix::net::recv(socket, &mut frame[..], RecvFlags::empty()).ok()?;
        Some(frames::parse_owner_mac(&frame[..length], ip))
    };
    std::iter::from_fn(receive).take(MAX_FRAMES).flatten().last()
}
