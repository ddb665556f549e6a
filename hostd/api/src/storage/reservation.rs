//! `/v1/storage/{domain}/reservations`: the registrations through which hosts evict each other.

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::storage::DomainId;
use statemachine::storage::reservation::{Registration, RegistrationStatus};
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainReservationsSet {
    pub enabled: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainReservations {
    pub enabled: bool,
    /// A reachable host has seen that all LUNs reject the writes of unregistered hosts. On Ceph, all reachable hosts
    /// are registered.
    pub reserved: bool,
    /// The hosts of the domain's data center, if reservations are enabled.
    pub hosts: Vec<HostRegistration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostRegistration {
    pub host: String,
    /// The reservation key, as `sg_persist` prints it. Anyone who reaches the LUN can read it. Empty on Ceph.
    pub key_hex: String,
    /// The address and nonce of the host's Ceph client, as `ceph osd blocklist ls` prints them.
    #[schema(required = true)]
    pub ceph_client: Option<String>,
    /// `unregistered`, `registering`, `registered`, `failed` or `evicted`.
    pub status: String,
    #[schema(required = true)]
    pub error: Option<String>,
}

impl DomainReservations {
    pub fn of(state: &State, domain: DomainId) -> DomainReservations {
        let is_in_data_center =
            |host| state.domains.get(&domain).is_some_and(|it| !state.is_outside_data_center(host, it.data_center));
        let hosts = state.hosts.iter().filter(|(id, host)| !host.is_witness() && is_in_data_center(**id));
        let hosts = hosts.filter_map(|(id, host)| {
            let key = state.reservation_key(domain, *id)?;
            let key_hex = if state.is_on_ceph(domain) { String::new() } else { format!("{key:#x}") };
            let ceph_client = state.ceph_client(domain, *id).map(str::to_owned);
            let (status, error) = match state.registrations.get(&(domain, *id)) {
                _ if state.is_registered(domain, *id) => ("registered", None),
                Some(Registration::Granted(_)) => ("registering", None),
                Some(Registration::Evicted) => ("evicted", None),
                Some(Registration::Reported(RegistrationStatus::Failed { why })) => ("failed", Some(why.clone())),
                Some(Registration::Reported(_)) | None => ("unregistered", None),
            };
            Some(HostRegistration { host: host.name.clone(), key_hex, ceph_client, status: status.to_owned(), error })
        });
        let mut hosts: Vec<_> = hosts.collect();
        hosts.sort_by(|left, right| left.host.cmp(&right.host));
        let enabled = state.domain_reservations.contains(&domain);
        let awaits_registration = state.is_on_ceph(domain) && state.unregistered_host(domain).is_some();
        DomainReservations { enabled, reserved: state.is_reserved(domain) && !awaits_registration, hosts }
    }
}
