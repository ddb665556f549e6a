//! `fencing disarm` and the watchdog.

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
