//! `/v1/storage/{domain}/reservations`: the persistent reservation of a block domain.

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
    /// A reachable host has seen that all LUNs reject the writes of unregistered hosts.
    pub reserved: bool,
    /// The hosts of the domain's data center, if reservations are enabled.
    pub hosts: Vec<HostRegistration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostRegistration {
    pub host: String,
    /// The reservation key, as `sg_persist` prints it. Anyone who reaches the LUN can read it.
    pub key_hex: String,
    /// `unregistered`, `registering`, `registered`, `failed` or `evicted`.
    pub status: String,
    #[schema(required = true)]
    pub error: Option<String>,
}

impl DomainReservations {
    pub fn of(state: &State, domain: DomainId) -> DomainReservations {
        let is_inside = |host| state.domains.get(&domain).is_some_and(|it| !state.is_outside(host, it.data_center));
        let hosts = state.hosts.iter().filter(|(id, host)| !host.is_witness() && is_inside(**id));
        let hosts = hosts.filter_map(|(id, host)| {
            let key_hex = format!("{:#x}", state.reservation_key(domain, *id)?);
            let (status, error) = match state.registrations.get(&(domain, *id)) {
                _ if state.is_registered(domain, *id) => ("registered", None),
                Some(Registration::Granted(_)) => ("registering", None),
                Some(Registration::Evicted) => ("evicted", None),
                Some(Registration::Reported(RegistrationStatus::Failed { why })) => ("failed", Some(why.clone())),
                Some(Registration::Reported(RegistrationStatus::Registered { .. })) | None => ("unregistered", None),
            };
            Some(HostRegistration { host: host.name.clone(), key_hex, status: status.to_owned(), error })
        });
        let mut hosts: Vec<_> = hosts.collect();
        hosts.sort_by(|one, other| one.host.cmp(&other.host));
        let enabled = state.domain_reservations.contains(&domain);
        DomainReservations { enabled, reserved: state.is_reserved(domain), hosts }
    }
}
