//! End-to-end tests of the fixed PCI functions on any KVM. Driver interaction is tested in each device's module.

use serde_json::{Value, json};
use vmm_control::balloon::BalloonCounters;
use vmm_control::protocol::PROTOCOL_VERSION;
use vmm_control::{Call, ErrorCode, Notice};

use crate::support::{TestClient, TestVm};

const MIB: u64 = 1 << 20;

#[test]
fn a_guest_finds_its_fixed_functions_and_a_watchdog_only_if_it_has_one() {
    for (watchdog, found) in [(Value::Null, "up\nnyyny"), (json!({}), "up\nyyyny")] {
        let mut vm = TestVm::new("x-ray");
        vm.set("watchdog", watchdog);
        assert_eq!(vm.start().wait_exit().code(), Some(0));
        assert_eq!(vm.console(), found);
    }
}

fn balloon(client: &mut TestClient) -> BalloonCounters {
    let metrics = client.request(Call::Metrics).result.unwrap();
    assert_eq!(metrics["rng"]["errors"], json!(0));
    serde_json::from_value(metrics["balloon"].clone()).unwrap()
}

#[test]
fn a_balloons_target_is_bounded_and_outlives_a_reset() {
    let mut vm = TestVm::new("counter");
    vm.set("memory_bytes", json!(128 * MIB)).start();
    let mut client = vm.client();
    vm.wait_console("up");
    assert_eq!(client.request(Call::Hello).result.unwrap()["protocol"], json!(PROTOCOL_VERSION));
    assert_eq!(balloon(&mut client).target_bytes, 128 * MIB);
    assert!(client.request(Call::BalloonSet { bytes: 100 * MIB }).error.is_none());
    for bytes in [0, 64 * MIB - 1, 128 * MIB + 1, u64::MAX] {
        assert_eq!(client.request(Call::BalloonSet { bytes }).error.unwrap().code, ErrorCode::BadRequest);
    }
    client.request(Call::Reset { id: 1 });
    client.wait_notice(|n| *n == Notice::Reset);
    crate::support::wait_for("the next machine", || {
        let metrics = client.request(Call::Metrics).result.unwrap();
        (metrics["balloon"]["target_bytes"] == json!(100 * MIB)).then_some(())
    });
    let counters = balloon(&mut client);
    // The guest has no balloon driver.
    assert_eq!((counters.actual_bytes, counters.guest), (128 * MIB, None));
}
