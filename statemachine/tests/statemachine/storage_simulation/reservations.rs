//! Reservations on block domains, and the release class `storage`.

use statemachine::command::{
    Actor, Command, DomainChange, HostWriters, ReservationReport, StorageCommand, StorageReport,
};
use statemachine::event::{DomainReservationsChanged, HostEvicted, HostRegistrationGranted, HostRegistrationReported};
use statemachine::fencing::protection::HaProtection;
use statemachine::fencing::{self, eviction};
use statemachine::simulation::{PlacementSimulation, PredictedOutcome};
use statemachine::state::{ReleaseClass, RunStrategy};
use statemachine::storage::reservation::{RegistrationStatus, is_host_key};
use statemachine::storage::{DomainId, DomainPhase, MIB};
use statemachine::{Epoch, Event, HostId, Seq, reasons};

use super::site::{NAS, SAN, Site, new_disk};
use crate::cluster::Cluster;

pub(crate) fn sample_events(host: HostId) -> [Event; 4] {
    let (domain, name) = (SAN, || "san".to_owned());
    [
        DomainReservationsChanged { domain, name: name(), is_enabled: true }.into(),
        HostRegistrationGranted { domain, name: name(), host }.into(),
        HostRegistrationReported { domain, name: name(), host, status: registered(true) }.into(),
        HostEvicted { domain, name: name(), host, by: host }.into(),
    ]
}

fn registered(is_reserved: bool) -> Option<RegistrationStatus> {
    Some(RegistrationStatus::Registered { luns: 1, is_reserved })
}

fn set(domain: DomainId, is_enabled: bool) -> StorageCommand {
    StorageCommand::DomainSetReservations { domain, is_enabled }
}

/// Three hosts, of which `victim` runs the HA guest `ha` of class `storage`.
struct Fixture {
    site: Site,
    victim: HostId,
    other: HostId,
}

impl Fixture {
    fn new(domains: &[DomainId]) -> Fixture {
        let mut site = Site::new();
        let mut disks = Vec::new();
        for (number, domain) in domains.iter().enumerate() {
            site.ok(new_disk(&format!("ha{number}"), *domain, MIB));
            disks.push(statemachine::state::Disk::raw(&format!("d{number}"), &format!("disk:ha{number}")));
        }
        let mut spec = Cluster::spec(1, 512);
        (spec.disks, spec.highly_available, spec.release) = (disks, true, Some(ReleaseClass::Storage));
        site.user(Cluster::definition("ha", spec, RunStrategy::Manual)).unwrap();
        let (vm, victim, other) = (site.cluster.vm("ha"), site.cluster.host(2), site.cluster.host(0));
        site.user(Command::VmStart { vm, host: Some(victim) }).unwrap();
        Fixture { site, victim, other }
    }

    fn reserved() -> Fixture {
        let mut fixture = Fixture::new(&[SAN]);
        fixture.reserve();
        fixture
    }

    fn reserve(&mut self) {
        self.site.user(set(SAN, true)).unwrap();
        for index in 0..3 {
            self.register(self.site.cluster.host(index), registered(true));
        }
    }

    fn report(&mut self, host: HostId, report: ReservationReport) -> Result<Seq, String> {
        self.site.report(host, StorageReport::Reservation { domain: SAN, report })
    }

    fn grant(&mut self, host: HostId, epochs: &[Epoch]) -> Result<Seq, String> {
        self.grant_with(host, HostWriters { epochs: epochs.to_vec(), ..HostWriters::default() })
    }

    fn grant_with(&mut self, host: HostId, writers: HostWriters) -> Result<Seq, String> {
        let since = self.site.state().domain_reservations.get(&SAN).copied();
        self.report(host, ReservationReport::RequestGrant { since, writers })
    }

    fn register(&mut self, host: HostId, status: Option<RegistrationStatus>) {
        let grant = self.grant(host, &[]).unwrap();
        self.report(host, ReservationReport::Status { grant: Some(grant), status }).unwrap();
    }

    fn lead(&mut self, command: Command) -> Seq {
        self.site.submit(Actor::LeaderTask(self.other), self.other, command).unwrap()
    }

    fn lose(&mut self) -> Seq {
        self.lead(Command::HostLost { host: self.victim })
    }

    fn recover(&mut self) {
        self.lead(Command::HostRecover { host: self.victim });
    }

    fn preempt(&mut self, lost_at: Seq) -> Result<Seq, String> {
        let since = *self.site.state().domain_reservations.get(&SAN).unwrap();
        self.report(self.other, ReservationReport::Preempted { host: self.victim, lost_at, since, luns: 1 })
    }

    fn runner(&self) -> Option<HostId> {
        Some(self.site.state().vm_by_name("ha")?.1.permit?.host)
    }

    fn due(&self) -> Vec<DomainId> {
        eviction::domains_to_evict_from(&self.site.state(), self.victim).into_iter().collect()
    }

    /// Also checks that `simulate host-failure` agrees.
    fn gap(&self) -> Option<String> {
        let state = self.site.state();
        let (id, vm) = state.vm_by_name("ha").unwrap();
        let gap = HaProtection::new(&state, &[]).gaps(vm).first().map(ToString::to_string);
        let mut rehearsal =
            PlacementSimulation::host_loss(&self.site.cluster.fold, self.site.cluster.clock_ms, &[self.victim])
                .unwrap();
        while let Some(command) = rehearsal.next_command() {
            rehearsal.execute(command);
        }
        assert_eq!(matches!(rehearsal.outcomes()[&id], PredictedOutcome::Starts(_)), gap.is_none(), "{gap:?}");
        gap
    }
}

#[test]
fn an_evicted_hosts_guest_restarts_and_the_host_registers_only_without_it() {
    let mut it = Fixture::reserved();
    let (epoch, victim) = (it.site.cluster.permit("ha").epoch, it.victim);
    assert!(it.due().is_empty());
    let lost_at = it.lose();
    assert_eq!(it.due(), [SAN]);
    assert_eq!(fencing::failover_summary(&it.site.state(), victim), reasons::failover_by_eviction(&reasons::ONE_GUEST));
    it.preempt(lost_at).unwrap();
    it.lead(Command::VmPlace { vm: it.site.cluster.vm("ha") });
    assert!(it.runner().is_some_and(|host| host != victim));
    assert!(it.due().is_empty());

    it.grant(victim, &[]).expect_err("it is unreachable");
    it.report(victim, ReservationReport::Status { grant: None, status: registered(true) }).unwrap_err();
    assert!(it.site.user(set(SAN, false)).unwrap_err().contains("keeps the evicted host"));
    it.recover();
    assert_eq!(it.site.state().domain_access_error(SAN, victim), Some(reasons::host_evicted(&"san")));
    it.grant(victim, &[epoch]).expect_err("its old guest would write");
    it.grant_with(victim, HostWriters { incoming: vec![it.site.cluster.vm("ha")], ..HostWriters::default() })
        .unwrap_err();
    it.grant_with(victim, HostWriters { has_pending_write: true, ..HostWriters::default() }).unwrap_err();
    it.register(victim, registered(true));
    assert_eq!(it.site.state().domain_access_error(SAN, victim), None);
    it.site.user(set(SAN, false)).unwrap();
    assert!(it.site.state().registrations.is_empty());
}

#[test]
fn an_evicted_host_is_removed_only_once_it_is_confirmed_off() {
    let mut it = Fixture::reserved();
    let (lost_at, host) = (it.lose(), it.victim);
    it.preempt(lost_at).unwrap();
    it.site.user(Command::HostMaintenance { host }).unwrap();
    assert!(it.site.user(Command::HostRemove { host }).unwrap_err().contains("may still run guests"));
    it.site.user(Command::HostConfirmOff { host }).unwrap();
    it.site.user(Command::HostRemove { host }).unwrap();
    it.site.user(set(SAN, false)).unwrap();
}

#[test]
fn a_preempt_is_no_evidence_while_the_host_may_register() {
    let mut it = Fixture::reserved();
    let (earlier, open) = (it.grant(it.victim, &[]).unwrap(), it.grant(it.victim, &[]).unwrap());
    assert_eq!(it.gap(), Some(reasons::host_is_registering(&"san")));
    let lost_at = it.lose();
    let end = |grant| ReservationReport::Status { grant, status: registered(true) };
    it.report(it.victim, end(Some(earlier))).unwrap_err();
    it.report(it.victim, end(None)).unwrap_err();
    assert!(it.due().is_empty());
    it.preempt(lost_at).unwrap_err();
    assert_eq!(it.runner(), Some(it.victim));
    it.report(it.victim, end(Some(open))).unwrap();
    it.preempt(lost_at).unwrap();
    assert_eq!(it.runner(), None);
}

#[test]
fn a_preempt_counts_only_for_its_outage_setting_and_luns_and_while_fencing_is_armed() {
    let mut it = Fixture::reserved();
    let earlier = it.lose();
    it.recover();
    it.preempt(earlier).unwrap_err();
    let (lost_at, host, since) = (it.lose(), it.victim, *it.site.state().domain_reservations.get(&SAN).unwrap());
    it.preempt(earlier).unwrap_err();
    it.report(it.other, ReservationReport::Preempted { host, lost_at, since: Seq(1), luns: 1 }).unwrap_err();
    it.report(it.other, ReservationReport::Preempted { host, lost_at, since, luns: 0 }).unwrap_err();
    it.site.user(Command::FencingSwitch { armed: false }).unwrap();
    assert!(it.due().is_empty());
    it.preempt(lost_at).unwrap_err();
    assert_eq!(it.runner(), Some(host));
    it.site.user(Command::FencingSwitch { armed: true }).unwrap();
    it.preempt(lost_at).unwrap();
    assert_eq!(it.runner(), None);
}

#[test]
fn an_eviction_releases_no_other_guest_and_no_spm_that_has_other_domains() {
    let mut it = Fixture::reserved();
    it.site.user(Command::VmStart { vm: it.site.cluster.vm("db"), host: Some(it.victim) }).unwrap();
    let data_center = statemachine::ids::DataCenterId(1);
    let spm = it.site.cluster.host(1);
    it.site.submit(Actor::Host(spm), spm, Command::SpmRelease { data_center }).unwrap();
    it.lead(Command::SpmGrant { data_center, host: it.victim });
    let lost_at = it.lose();
    it.preempt(lost_at).unwrap();
    assert_eq!((it.runner(), it.site.cluster.permit("db").host), (None, it.victim));
    assert_eq!(it.site.state().metadata_owner(SAN), Some(it.victim));
    it.site.user(StorageCommand::DomainRemove { domain: NAS, force: true }).unwrap();
    assert_eq!(it.due(), [SAN]);
    it.preempt(lost_at).unwrap();
    assert_eq!((it.site.state().metadata_owner(SAN), it.due()), (None, Vec::new()));
}

#[test]
fn a_guest_that_also_writes_elsewhere_is_not_released() {
    let mut it = Fixture::new(&[SAN, NAS]);
    it.reserve();
    assert_eq!(it.gap().as_deref(), Some(reasons::STORAGE_RELEASE_NEEDS_LUNS));
    let lost_at = it.lose();
    assert!(it.due().is_empty());
    it.preempt(lost_at).unwrap();
    assert_eq!(it.runner(), Some(it.victim));
}

#[test]
fn the_protection_status_names_what_is_missing() {
    let mut it = Fixture::new(&[SAN]);
    let hosts = [0, 1, 2].map(|index| it.site.cluster.host(index));
    assert_eq!(it.gap(), Some(reasons::reservations_off(&"san")));
    it.site.user(set(SAN, true)).unwrap();
    assert!(it.gap().unwrap().contains("has not registered"));
    let status = Some(RegistrationStatus::Failed { why: "no APTPL".to_owned() });
    it.report(hosts[0], ReservationReport::Status { grant: None, status }).unwrap();
    assert!(it.gap().unwrap().ends_with("cannot register its key on storage domain san: no APTPL"));
    assert_eq!(it.site.state().domain_access_error(SAN, hosts[0]), None, "no reservation rejects its writes");
    hosts.into_iter().for_each(|host| it.register(host, registered(false)));
    assert_eq!(it.gap(), Some(reasons::domain_not_reserved(&"san")));
    it.report(hosts[0], ReservationReport::Status { grant: None, status: registered(true) }).unwrap();
    assert_eq!(it.gap(), None);
}

#[test]
fn reservations_need_luns_and_get_new_keys_each_time() {
    let mut it = Fixture::reserved();
    assert!(it.site.user(set(NAS, true)).unwrap_err().contains(reasons::RESERVATIONS_NEED_LUNS));
    let change = DomainChange { phase: Some(DomainPhase::Detached), ..DomainChange::default() };
    assert!(it.site.user(StorageCommand::DomainChange { domain: SAN, change }).unwrap_err().contains("stay reserved"));
    let keys = |it: &Fixture| [it.victim, it.other].map(|host| it.site.state().reservation_key(SAN, host).unwrap());
    let before = keys(&it);
    it.site.user(set(SAN, false)).unwrap();
    let grant = it.grant(it.other, &[]).unwrap();
    assert!(it.site.user(set(SAN, true)).unwrap_err().contains("still clearing"));
    it.report(it.other, ReservationReport::Status { grant: Some(grant), status: None }).unwrap();
    it.site.user(set(SAN, true)).unwrap();
    let all: std::collections::BTreeSet<u64> = before.into_iter().chain(keys(&it)).collect();
    assert!(all.len() == 4 && all.into_iter().all(is_host_key));
}
