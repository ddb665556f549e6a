//! Domains on Ceph, and the eviction of a host whose client is blocklisted.

use statemachine::command::{Actor, Command, HostWriters, ReservationReport, StorageCommand, StorageReport};
use statemachine::fencing::eviction;
use statemachine::fencing::protection::HaProtection;
use statemachine::state::{Disk, ReleaseClass, RunStrategy};
use statemachine::storage::reservation::RegistrationStatus;
use statemachine::storage::{BlockLayout, CephAccess, DomainId, DomainPlace, Lun, MIB};
use statemachine::{HostId, Seq, reasons};
use uuid::Uuid;

use super::site::{Site, new_disk};
use crate::cluster::Cluster;

const CEPH: DomainId = DomainId(Uuid::from_u128(7));

fn access(monitors: &[&str], client: &str) -> CephAccess {
    CephAccess { monitors: monitors.iter().map(ToString::to_string).collect(), client: client.to_owned() }
}

fn rbd(ceph: CephAccess, image: &str) -> DomainPlace {
    DomainPlace::Rbd { ceph, pool: "vms".to_owned(), image: image.to_owned() }
}

fn cephfs(path: &str) -> DomainPlace {
    DomainPlace::Cephfs { ceph: access(&["192.0.2.7:6789"], "q"), file_system: "vms".to_owned(), path: path.to_owned() }
}

fn add(domain: DomainId, name: &str, location: DomainPlace) -> StorageCommand {
    StorageCommand::DomainAdd { domain, name: name.to_owned(), location, secret: None, generation: 1 }
}

fn lay_out(count: usize) -> StorageCommand {
    let luns = (0..count).map(|at| Lun { id: at.to_string(), start: 0, extents: 800 }).collect();
    let layout = BlockLayout { luns, reserved: Vec::new() };
    StorageCommand::DomainSetLayout { domain: CEPH, luns: vec!["lun".to_owned(); count], layout }
}

fn client(address: &str) -> Option<RegistrationStatus> {
    Some(RegistrationStatus::CephClient { address: address.to_owned() })
}

fn report(site: &mut Site, host: HostId, report: ReservationReport) -> Result<Seq, String> {
    site.report(host, StorageReport::Reservation { domain: CEPH, report })
}

fn register(site: &mut Site, host: HostId, status: Option<RegistrationStatus>) -> Result<Seq, String> {
    let since = site.state().domain_reservations.get(&CEPH).copied();
    let grant = report(site, host, ReservationReport::RequestGrant { since, writers: HostWriters::default() })?;
    report(site, host, ReservationReport::Status { grant: Some(grant), status })
}

fn gap(site: &Site) -> Option<String> {
    let state = site.state();
    HaProtection::new(&state, &[]).gaps(state.vm_by_name("ha").unwrap().1).first().map(ToString::to_string)
}

#[test]
fn invalid_and_used_ceph_locations_are_rejected() {
    let (mut site, one) = (Site::new(), ["192.0.2.7:6789"]);
    site.ok(add(CEPH, "ceph", rbd(access(&one, "q"), "lun")));
    assert!(site.user(lay_out(2)).unwrap_err().contains(reasons::RBD_HAS_ONE_IMAGE));
    let other = DomainId(Uuid::from_u128(8));
    for (place, why) in [
        (rbd(access(&["192.0.2.8:6789", one[0]], "other"), "lun"), reasons::LOCATION_IN_USE),
        (rbd(access(&[], "q"), "b"), "1 to 16 monitors"),
        (rbd(access(&[one[0], "192.0.2.8:3300"], "q"), "b"), reasons::CEPH_PROTOCOLS_MIXED),
        (rbd(access(&one, "client.q"), "b"), reasons::CEPH_CLIENT_HAS_PREFIX),
        (rbd(access(&one, "q,ro"), "b"), reasons::CEPH_NAME_INVALID),
        (rbd(access(&one, "q"), "b@snapshot"), reasons::CEPH_NAME_INVALID),
        (cephfs("/a:/b"), reasons::CEPH_PATH_INVALID),
    ] {
        let error = site.user(add(other, "other", place)).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    site.user(add(other, "other", cephfs("/"))).unwrap();
}

#[test]
fn only_a_host_with_a_registered_ceph_client_is_evicted() {
    for place in [cephfs("/site"), rbd(access(&["192.0.2.7:3300"], "q"), "lun")] {
        let (mut site, luns) = (Site::new(), u32::from(place.is_block()));
        site.ok(add(CEPH, "ceph", place));
        if luns == 1 {
            site.ok(lay_out(1));
        }
        site.ok(StorageCommand::DomainImportRecords { domain: CEPH, items: Vec::new() });
        site.ok(new_disk("ha", CEPH, MIB));
        let mut spec = Cluster::spec(1, 512);
        (spec.disks, spec.highly_available) = (vec![Disk::raw("d0", "disk:ha")], true);
        spec.release = Some(ReleaseClass::Storage);
        site.user(Cluster::definition("ha", spec, RunStrategy::Manual)).unwrap();
        let (vm, other, victim) = (site.cluster.vm("ha"), site.cluster.host(0), site.cluster.host(2));
        site.user(Command::VmStart { vm, host: Some(victim) }).unwrap();
        assert_eq!(gap(&site), Some(reasons::reservations_off(&"ceph")));

        let since = site.user(StorageCommand::DomainSetReservations { domain: CEPH, is_enabled: true }).unwrap();
        register(&mut site, other, client("192.0.2.1:0/1")).unwrap();
        assert_eq!(gap(&site), Some(reasons::ceph_client_unknown(&"ceph")));
        assert_eq!(site.state().domain_access_error(CEPH, victim), None);
        let lead = |site: &mut Site, command| site.submit(Actor::LeaderTask(other), other, command).unwrap();
        let blocklist = |site: &mut Site, lost_at| {
            report(site, other, ReservationReport::Preempted { host: victim, lost_at, since, luns })
        };
        let lost_at = lead(&mut site, Command::HostLost { host: victim });
        assert!(eviction::domains_to_evict_from(&site.state(), victim).is_empty());
        blocklist(&mut site, lost_at).expect_err("its client is unknown");
        lead(&mut site, Command::HostRecover { host: victim });

        register(&mut site, victim, client("192.0.2.3:0/0")).expect_err("that is every client of the host");
        register(&mut site, victim, Some(RegistrationStatus::Registered { luns, is_reserved: true })).unwrap_err();
        register(&mut site, victim, client("192.0.2.3:0/3")).unwrap();
        let ungranted = ReservationReport::Status { grant: None, status: client("192.0.2.3:0/4") };
        report(&mut site, victim, ungranted).unwrap_err();
        assert_eq!((gap(&site), site.state().ceph_client(CEPH, victim)), (None, Some("192.0.2.3:0/3")));

        let lost_at = lead(&mut site, Command::HostLost { host: victim });
        assert!(eviction::domains_to_evict_from(&site.state(), victim).contains(&CEPH));
        blocklist(&mut site, lost_at).unwrap();
        assert!(site.state().vm_by_name("ha").unwrap().1.permit.is_none_or(|permit| permit.host != victim));
        assert_eq!(site.state().domain_access_error(CEPH, victim), Some(reasons::host_evicted(&"ceph")));
        register(&mut site, victim, client("192.0.2.3:0/5")).expect_err("it is unreachable");
    }
}
