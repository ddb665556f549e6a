//! End-to-end tests of CPU models, vCPU topology and huge pages, with tiny guests on any KVM.

use std::io::Read;
use std::process::Command;

use serde_json::json;
use vmm_control::{Call, CpuModel, ErrorCode, ExitReason, HostProcessor, LiveMigrationLimits};

use crate::support::migration::{load, run, save, send_saved, source, target};
use crate::support::{TestVm, wait_for};

/// The output of `vmm processor`.
fn this_host() -> HostProcessor {
    let output = Command::new(env!("CARGO_BIN_EXE_vmm")).arg("processor").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn host_reports_its_cpu_models() {
    let host = this_host();
    assert_eq!(host.models[0], CpuModel::Host);
    assert!(host.models.is_sorted() && !host.vendor.is_empty() && host.tsc_khz > 0, "{host:?}");
    for named in CpuModel::NAMED {
        assert_ne!(host.models.contains(&named), host.missing_features.contains_key(&named), "{host:?}");
    }
    assert!(host.missing_features.values().all(|missing| !missing.is_empty()));
    // The fingerprint is stable.
    assert_eq!(this_host().fingerprint, host.fingerprint);
}

#[test]
fn cpu_model_runs_or_is_rejected_with_its_missing_features() {
    let host = this_host();
    for model in CpuModel::NAMED {
        let mut vm = TestVm::new("off");
        vm.set("cpu", json!({"model": model, "sockets": 1, "cores": 1, "threads": 1})).start();
        let code = vm.wait_exit().code();
        let report = vm.report().unwrap();
        match host.missing_features.get(&model) {
            None => assert_eq!((code, vm.console().as_str()), (Some(0), "up\n")),
            Some(missing) => {
                assert_eq!(code, Some(i32::from(ExitReason::StartFailed.exit_code())));
                assert!(report.detail.contains(model.as_str()), "{}", report.detail);
                assert!(report.detail.contains(&missing.join(", ")), "{}", report.detail);
                assert_eq!((report.ran, vm.console()), (false, String::new()));
                assert!(!vm.path("started-41").exists(), "the epoch must not be consumed");
            }
        }
    }
}

#[test]
fn second_vcpu_starts_by_its_topology_apic_id() {
    // Two sockets of three cores: the APIC IDs are 0, 1, 2, 4, 5, 6.
    let mut vm = TestVm::new("26");
    vm.set("vcpus", json!(6)).set("cpu", json!({"sockets": 2, "cores": 3, "threads": 1})).start();
    let mut client = vm.client();
    wait_for("the second vCPU", || vm.console().contains(|c: char| c.is_ascii_digit()).then_some(()));
    assert!(!vm.console().contains('!'), "{}", vm.console());
    assert_eq!(client.status().vcpus, 6);
    client.request(Call::PowerOff);
    vm.wait_exit();
}

#[test]
fn migration_requires_the_same_topology() {
    let topology = json!({"sockets": 2, "cores": 3, "threads": 1});
    let mut first = source("26");
    first.set("vcpus", json!(6)).set("cpu", topology.clone()).start();
    wait_for("both to count", || {
        let text = first.console();
        (text.contains('z') && text.contains('9')).then_some(())
    });
    let saved = save(&first);
    let mut other = target("26");
    other.set("vcpus", json!(6)).set("cpu", json!({"sockets": 3, "cores": 2, "threads": 1})).start();
    let responses = send_saved(&other, &saved);
    assert_eq!(responses.len(), 1, "must be rejected before memory is transferred: {responses:?}");
    assert!(responses[0].1.contains("number of sockets is 2, here it is 3"), "{responses:?}");

    let mut second = target("26");
    second.set("vcpus", json!(6)).set("cpu", topology).start();
    load(&second, &saved);
    run(&second, 42);
    wait_for("both vCPUs to resume", || {
        let text = second.console();
        (text.contains('z') && text.contains('9')).then_some(())
    });
    assert!(!first.console().contains('!') && !second.console().contains('!'), "{}", second.console());
}

/// Starts the guest in 2 MiB huge pages.
fn in_huge_pages(mut vm: TestVm) -> TestVm {
    vm.set("huge_pages", json!("mib2")).start();
    wait_for("the guest to start", || {
        assert_eq!(vm.report().map(|report| report.detail), None, "the VMM exited");
        vm.console().contains("up").then_some(())
    });
    vm
}

#[test]
fn a_guest_that_needs_more_huge_pages_than_the_host_has_does_not_start() {
    let pages = |file: &str| {
        let text = std::fs::read_to_string(format!("/sys/kernel/mm/hugepages/hugepages-2048kB/{file}"));
        text.map_or(0, |text| text.trim().parse::<u64>().unwrap())
    };
    let too_many = pages("nr_hugepages") + pages("nr_overcommit_hugepages") + 16;
    let mut vm = TestVm::new("counter");
    vm.set("huge_pages", json!("mib2")).set("memory_bytes", json!(too_many << 21)).start();
    assert_eq!(vm.wait_exit().code(), Some(i32::from(ExitReason::StartFailed.exit_code())));
    let report = vm.report().unwrap();
    assert!(report.detail.contains("huge pages of 2 MiB") && !report.ran, "{}", report.detail);
    assert!(!vm.path("started-41").exists(), "the epoch must not be consumed");
}

#[test]
fn guest_keeps_its_pages_across_resets_with_huge_pages() {
    let mut vm = in_huge_pages(TestVm::new("counter"));
    let mut client = vm.client();
    let error = client.request(Call::BalloonSet { bytes: 31 << 20 }).error.unwrap();
    assert_eq!(error.code, ErrorCode::BadRequest, "{error}");
    // The guest keeps its pages across resets.
    for id in 1..=3 {
        assert!(client.request(Call::Reset { id }).error.is_none());
        let boots = id as usize + 1;
        wait_for("the next boot", || (vm.console().matches("up\n").count() == boots).then_some(()));
    }
    client.request(Call::PowerOff);
    assert_eq!(vm.wait_exit().code(), Some(0));
}

#[test]
fn guest_live_migrates_to_plain_memory_with_huge_pages() {
    let first = in_huge_pages(source("m"));
    first.wait_console("xyz");
    let mut client = first.client();
    assert!(
        client
            .request(Call::SaveAttach { migration: None, live: Some(LiveMigrationLimits::default()) })
            .error
            .is_none()
    );
    let mut saved = Vec::new();
    client.reader.read_to_end(&mut saved).unwrap();
    let mut second = target("m");
    second.start();
    load(&second, &saved);
    run(&second, 42);
    second.wait_console("xyz");
    assert!(!first.console().contains('!') && !second.console().contains('!'), "{}", second.console());
}
