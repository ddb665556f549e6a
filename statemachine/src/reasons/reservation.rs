//! Reasons about persistent reservations on storage domains, and about the release class `storage`.

reasons! {
    domain_not_reserved(domain: Word) = "the hosts have not reserved the LUNs of storage domain {domain} yet";
    evicted_host_may_run(host: Word) =
        "it was evicted from its storage, and may still run guests; bring it back, or if it is off run `quorate host \
         fence {host} --confirm-off`";
    failover_by_eviction(guests: Reason) = "the other hosts evict it from the storage, which releases {guests}";
    host_evicted(domain: Word) = "it was evicted from storage domain {domain}, and has not registered again";
    host_is_registering(domain: Word) = "its host has not finished registering on storage domain {domain}";
    host_not_registered(domain: Word) = "it has not registered its key on storage domain {domain} yet";
    no_evictor(domain: Word) = "no other host is registered on storage domain {domain}";
    no_failover_by_eviction(vms: Cause, why: Reason) = "there is no failover for {vms}, because {why}";
    registration_failed(domain: Word, why: Cause) = "it cannot register its key on storage domain {domain}: {why}";
    reservation_waits_for_host(host: Word, why: Reason) = "the reservation waits for host {host}, because {why}";
    reservations_being_cleared(host: Word) =
        "host {host} is still clearing its earlier reservation; retry, or fence that host if it is unreachable";
    reservations_hold_host(host: Word) =
        "its reservation keeps the evicted host {host} from writing; bring that host back, or if it is off run `quorate \
         host fence {host} --confirm-off`";
    RESERVATIONS_NEED_ATTACHED_DOMAIN = "reservations need an attached domain; activate it first";
    RESERVATIONS_NEED_LUNS = "reservations need a domain on iSCSI, Fibre Channel or Ceph";
    reservations_off(domain: Word) =
        "storage domain {domain} uses no reservations; run `quorate storage set {domain} --reservations true`";
    reservations_prevent_detach(domain: Word) =
        "its LUNs would stay reserved; first run `quorate storage set {domain} --reservations false`";
    STORAGE_RELEASE_NEEDS_LUNS =
        "release class `storage` needs all writable disks on iSCSI, Fibre Channel or Ceph domains; move them, or use \
         `--release lease`";
}
