//! `fencing disarm`, the failover profile and the watchdog.

use crate::site::{TestDir, until};

#[test]
fn a_disarm_suspends_the_watchdog_until_fencing_is_armed() {
    let dir = TestDir::new();
    let mut n1 = dir.site("n1");
    n1.enable_lease_fencing();
    // The mock watchdog does not announce that it supports a suspension.
    dir.sh("mkdir n1/run/watchdog");
    let marker = dir.path("n1/run/watchdog/suspended");
    assert_eq!(n1.warnings("fencing disarm"), "");
    assert!(n1.ok("events").contains("HostWatchdogChanged"), "the command waits for the suspension");
    until("the watchdog is suspended", || marker.exists());
    n1.kill();
    assert!(marker.exists());
    n1.restart();
    until("fencing is armed", || n1.try_to("fencing arm").is_ok());
    until("the watchdog enforces leases", || !marker.exists());
}

#[test]
fn the_failover_profile_reaches_the_watchdog_and_is_shown_as_not_yet_in_effect() {
    let dir = TestDir::new();
    let mut n1 = dir.site("n1");
    n1.enable_lease_fencing();
    dir.sh("mkdir n1/run/watchdog");
    let request = dir.path("n1/run/watchdog/terms.json");
    n1.rejects("site set --failover-profile fast --voters 5", "cannot be used with");
    n1.ok("site set --failover-profile fast");
    until("the watchdog has the request", || request.exists());
    // The mock watchdog never acknowledges it.
    let status = n1.ok("status");
    assert!(status.contains("fast, not in effect on n1"), "{status}");
    n1.ok("site set --failover-profile default");
    until("the request is withdrawn", || !request.exists());
    assert!(!n1.ok("status").contains("not in effect"));
}
