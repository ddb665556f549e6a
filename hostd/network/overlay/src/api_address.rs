//! The site's API address on an interface of this host.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use crate::claim::{AddressClaim, AddressLocation, ClaimStatus, Lifetime};
use crate::error::{Error, Result};
use crate::host::HostNetwork;
use crate::links::Links;
use statemachine::reasons;

/// Dropping it leaves the address until its lifetime ends.
#[derive(Default)]
pub struct SiteAddress {
    claim: Option<AddressClaim>,
}

impl SiteAddress {
    /// Takes the next step towards having `ip` until `end`, and returns whether the host has it. The first step after a
    /// handover needs no probe. Call it several times a second.
    pub fn claim_or_renew(&mut self, ip: IpAddr, expires_at: Instant, skips_probe: bool) -> Result<bool> {
        let mut links = Links::open()?;
        let location = find_location(&mut links, ip);
        let desired_address = location.as_ref().ok().map(|location| (location.device, location.address));
        for (device, address) in
            links.claimed_addresses()?.into_iter().filter(|claimed| Some(*claimed) != desired_address)
        {
            links.delete_address(device, address)?;
        }
        let identity = |location: &AddressLocation| (location.device, location.address, location.mac);
        let (previous_claim, location) = (self.claim.take(), location?);
        let claim =
            previous_claim.filter(|claim| identity(&claim.location) == identity(&location)).unwrap_or_else(|| {
                let mut claim = AddressClaim::new(location);
                claim.skips_probe = skips_probe;
                claim
            });
        Ok(self.claim.insert(claim).claim_or_renew(&mut links, Lifetime::Until(expires_at))? != ClaimStatus::Pending)
    }

    /// Also removes an address that an earlier process has added.
    pub fn release(&mut self) -> Result {
        self.claim = None;
        let mut links = Links::open()?;
        links.claimed_addresses()?.into_iter().try_for_each(|(device, address)| links.delete_address(device, address))
    }
}

/// Fails if a machine responds for `ip`. It takes half a second, and finds nothing from a host outside that subnet.
pub fn check_unused(ip: IpAddr) -> Result {
    const POLL_INTERVAL: Duration = Duration::from_millis(50);
    let Ok(location) = find_location(&mut Links::open()?, ip) else { return Ok(()) };
    let mut claim = AddressClaim::new(location);
    while !claim.poll_is_free()? {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Like [`check_unused`], for the first of a range of new outbound addresses. The host's routers can be anywhere in it.
pub fn check_outbound_unused(addresses: &[Ipv4Addr]) -> Result {
    const MAX_PROBED_ADDRESSES: usize = 64;
    let host = HostNetwork::read(Ipv4Addr::UNSPECIFIED.into())?;
    if let Some(ip) = addresses.iter().find(|ip| host.is_default_gateway(**ip)) {
        return Err(Error::NotReady(format!("{ip} is this host's default gateway; choose unused addresses")));
    }
    std::thread::scope(|scope| {
        let probes: Vec<_> =
            addresses.iter().take(MAX_PROBED_ADDRESSES).map(|ip| scope.spawn(|| check_unused((*ip).into()))).collect();
        probes.into_iter().try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The addresses that this host has only for the site, and that are no part of its own configuration.
pub fn site_addresses() -> BTreeSet<IpAddr> {
    let claimed = Links::open().and_then(|mut links| links.claimed_addresses()).unwrap_or_default();
    claimed.into_iter().map(|(_, address)| address.addr()).collect()
}

/// The address gets the longest prefix, so it adds no route and is never the source of the host's own connections.
fn find_location(links: &mut Links, ip: IpAddr) -> Result<AddressLocation> {
    let reject = |why: String| Err(Error::NotReady(why));
    let covering_addresses =
        links.addresses()?.into_iter().filter(|(_, address, is_claimed)| !is_claimed && address.contains(&ip));
    let covering_addresses: Vec<_> = covering_addresses.collect();
    if covering_addresses.iter().any(|(_, address, _)| address.addr() == ip) {
        return reject(reasons::address_configured_on_host(&ip));
    }
    let device =
        covering_addresses.into_iter().max_by_key(|(_, address, _)| address.prefix_len()).map(|(device, ..)| device);
    match device.map(|device| links.find_index(device)).transpose()?.flatten() {
        None => reject(reasons::subnet_without_interface(&ip)),
        Some(link) if !link.is_ethernet => reject(format!("{} is not an Ethernet interface", link.name)),
        Some(link) if !link.has_carrier => reject(format!("{} has no link", link.name)),
        Some(link) => Ok(AddressLocation {
            namespace: None,
            device: link.index,
            address: ip.into(),
            mac: link.mac,
            probe_mac: link.mac,
        }),
    }
}
