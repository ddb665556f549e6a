//! Tests of the `vm` commands' wait conditions and request bodies.

use std::io::Write;

use clap::Parser;
use hostd_api::vm::{ExitView, MigrationView};
use statemachine::ids::{ClusterId, MigrationId};
use statemachine::state::{ExitReason, ReleaseClass, VmScheduling};
use statemachine::{Epoch, HostId, VmId};

use super::stop::{poll_down, poll_shut_down};
use super::*;
use crate::args::{Cli, Command};

fn vm(status: VmStatus, desired: DesiredView) -> VmView {
    VmView {
        id: VmId::default(),
        name: "web1".into(),
        status,
        cluster: ClusterId(1),
        cluster_name: "Default".into(),
        run_strategy: RunStrategy::Manual,
        desired,
        host: None,
        host_name: None,
        epoch: None,
        release: ReleaseClass::Operator,
        observed: None,
        last_exit: None,
        setback: None,
        migration: None,
        suspension: None,
        disk_fault: None,
        guest: None,
        spec: std::sync::Arc::new(VmSpecBody::default().into_spec()),
        spec_pending: false,
        run_once: None,
        devices: Vec::new(),
        addresses: Vec::new(),
        memory_target_mib: None,
        scheduling: VmScheduling::default(),
        metadata: Default::default(),
        created: None,
        started: None,
        rebooting: false,
        shutdown_timeout_s: None,
        failed_shutdown: None,
        bound_hosts: Vec::new(),
        pinning: None,
    }
}

fn exit_at(seq: u64) -> Option<ExitView> {
    let reason = ExitReason::StartFailed;
    Some(ExitView { reason, detail: "no such kernel".into(), host: HostId(1), epoch: Epoch(8), at: Seq(seq) })
}

#[test]
fn start_wait_fails_with_the_exit_reason() {
    let failed = VmView { last_exit: exit_at(12), ..vm(VmStatus::Down, DesiredView::PowerOff) };
    let PollResult::Failed(why) = poll_running(&failed, Seq(10)) else { panic!("expected a failure") };
    assert!(why.contains("start_failed") && why.contains("no such kernel"), "{why}");
}

#[test]
fn failed_resume_and_failed_suspend_are_reported() {
    let failed = VmView { last_exit: exit_at(12), ..vm(VmStatus::Suspended, DesiredView::Shutdown) };
    let PollResult::Failed(why) = poll_running(&failed, Seq(10)) else { panic!("expected a failure") };
    assert!(why.contains("did not resume") && why.contains("no such kernel"), "{why}");
    let suspended = VmView { last_exit: exit_at(5), ..failed };
    assert!(matches!(poll_running(&suspended, Seq(10)), PollResult::Pending(_)), "the permit is not issued yet");
    assert!(matches!(poll_suspended(&suspended, Seq(10)), PollResult::Done(())));
    let gave_up = vm(VmStatus::Up, DesiredView::Running);
    let PollResult::Failed(why) = poll_suspended(&gave_up, Seq(10)) else { panic!("expected a failure") };
    assert!(why.contains("quorate events"), "{why}");
}

#[test]
fn exit_before_the_start_is_ignored() {
    let starting = VmView { last_exit: exit_at(5), ..vm(VmStatus::PoweringUp, DesiredView::Running) };
    assert!(matches!(poll_running(&starting, Seq(10)), PollResult::Pending(_)));
    assert!(matches!(poll_running(&VmView { status: VmStatus::Up, ..starting }, Seq(10)), PollResult::Done(())));
}

#[test]
fn migration_wait_ends_on_success_or_abort() {
    let at =
        |epoch, migration| VmView { epoch: Some(Epoch(epoch)), migration, ..vm(VmStatus::Up, DesiredView::Running) };
    let migration = |committed| {
        let (from, to) = ("n1".to_owned(), "n2".to_owned());
        Some(MigrationView { id: MigrationId(20), from, to, committed, progress: None })
    };
    assert!(matches!(poll_migrated(&at(10, migration(false)), Seq(20)), PollResult::Pending(_)));
    assert!(matches!(poll_migrated(&at(24, migration(true)), Seq(20)), PollResult::Pending(_)));
    assert!(matches!(poll_migrated(&at(24, None), Seq(20)), PollResult::Done(())));
    assert!(matches!(poll_migrated(&at(10, None), Seq(20)), PollResult::Failed(_)), "it was aborted");
    let restarted = VmView { last_exit: exit_at(22), ..at(24, None) };
    let PollResult::Failed(why) = poll_migrated(&restarted, Seq(20)) else { panic!("a restart is not a migration") };
    assert!(why.contains("exited during migration") && why.contains("no such kernel"), "{why}");
    let earlier = VmView { last_exit: exit_at(12), ..at(24, None) };
    assert!(matches!(poll_migrated(&earlier, Seq(20)), PollResult::Done(())));
    assert!(matches!(poll_migrated(&vm(VmStatus::Down, DesiredView::Running), Seq(20)), PollResult::Failed(_)));
}

#[test]
fn a_vm_that_is_started_again_while_it_stops_is_not_waited_for() {
    assert!(matches!(poll_down(&vm(VmStatus::PoweringDown, DesiredView::Shutdown), Seq(1)), PollResult::Pending(_)));
    assert!(matches!(poll_down(&vm(VmStatus::Up, DesiredView::Running), Seq(1)), PollResult::Failed(_)));
    assert!(matches!(poll_down(&vm(VmStatus::Down, DesiredView::Shutdown), Seq(1)), PollResult::Done(())));
}

#[test]
fn a_shutdown_that_ends_by_force_is_a_failure() {
    let is_success = |reason, detail: &str, at| {
        let exit = ExitView { reason, detail: detail.to_owned(), host: HostId(1), epoch: Epoch(1), at: Seq(at) };
        let down = VmView { last_exit: Some(exit), ..vm(VmStatus::Down, DesiredView::Shutdown) };
        matches!(poll_shut_down(&down, Seq(5)), PollResult::Done(()))
    };
    assert!(is_success(ExitReason::GuestPoweredOff, "", 6));
    assert!(!is_success(ExitReason::PoweredOff, "", 6));
    assert!(!is_success(ExitReason::HostFenced, "", 6));
    assert!(is_success(ExitReason::PoweredOff, "", 4), "the VM was down before the request");
    assert!(is_success(ExitReason::PoweredOff, statemachine::state::Exit::NOT_STARTED, 6));
}

fn create_args(line: &[&str]) -> CreateArgs {
    let argv = ["quorate", "vm", "create"].iter().chain(line);
    match Cli::try_parse_from(argv).unwrap().command {
        Command::Vm(VmCommand::Create(args)) => *args,
        _ => panic!("not vm create"),
    }
}

#[test]
fn options_override_a_json_or_yaml_definition() {
    for text in [
        r#"{"name":"db1","run_strategy":"Always","spec":{"kernel":"/k","vcpus":4}}"#,
        "name: db1\nrun_strategy: Always\nspec:\n  kernel: /k\n  vcpus: 4\n",
    ] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let path = file.path().to_str().unwrap();
        let body = build_create_request(create_args(&["db2", "--file", path, "--vcpus", "2"])).unwrap();
        assert_eq!((body.name.as_str(), body.run_strategy), ("db2", RunStrategy::Always));
        assert_eq!((body.spec.kernel.as_deref(), body.spec.vcpus), (Some("/k"), Some(2)));
    }
}

#[test]
fn unknown_field_and_missing_boot_source_are_rejected() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"name: db1\nspec: {kernel: /k, cpus: 2}\n").unwrap();
    let error = build_create_request(create_args(&["--file", file.path().to_str().unwrap()])).unwrap_err();
    assert!(error.to_string().contains("cpus"), "{error}");
    assert_eq!(build_create_request(create_args(&["db1"])).unwrap_err().code(), 2);
}

#[test]
fn patch_contains_only_the_specified_fields() {
    let argv = ["quorate", "vm", "set", "web1", "--memory", "2GiB", "--no-disks"];
    let Command::Vm(VmCommand::Set(args)) = Cli::try_parse_from(argv).unwrap().command else { panic!() };
    let json = serde_json::to_value(build_patch(&args, "web1", VmSpecBody::default()).unwrap()).unwrap();
    assert_eq!(json, serde_json::json!({"spec": {"memory_mib": 2048, "disks": []}}));
}

#[test]
fn show_has_every_setting_that_is_not_the_default() {
    use serde_json::{from_value, json};
    use statemachine::state::{Disk, MachineType, VmSpec};

    use crate::commands::vm::tables::VmDetails;
    use crate::output::Show;

    // No `..` here: a new field is a compile error until it has an expected line below.
    let spec = VmSpec {
        machine: MachineType::QUefi1,
        vcpus: 4,
        memory_mib: 2048,
        guaranteed_memory_mib: 1024,
        cpu_policy: from_value(json!("isolate_threads")).unwrap(),
        numa_nodes: 2,
        max_vcpus: 8,
        max_memory_mib: 4096,
        hotplugged: Default::default(),
        kernel: "/k".into(),
        initrd: Some("/i".into()),
        cmdline: "quiet".into(),
        disks: vec![Disk { slot: Some(3), ..Disk::raw("root", "/root.raw") }],
        uefi_variables: Some("/vars".into()),
        cdroms: vec!["/cd.iso".into()],
        pci_devices: Vec::new(),
        usb_devices: Vec::new(),
        os: from_value(json!("windows")).unwrap(),
        clock_offset_minutes: 540,
        tpm: true,
        clipboard: true,
        instance_id: Default::default(),
        dns_search: vec!["example.test".into()],
        sysprep: Default::default(),
        password: Default::default(),
        product_key: Default::default(),
        domain_password: Default::default(),
        secure_boot: true,
        virtio_transitional: true,
        nics: from_value(json!([{"id": "lan", "bridge": "br0", "mac": "52:54:00:00:00:01", "slot": 4}])).unwrap(),
        highly_available: true,
        release: Some(ReleaseClass::Power),
        cpu: from_value(json!({
            "model": "host", "topology": {"sockets": 1, "cores": 2, "threads": 2}, "weight": 7, "cap_percent": 50,
        }))
        .unwrap(),
        pages: from_value(json!("2MiB")).unwrap(),
        first_boot: from_value(json!({
            "host_name": "web", "user": {"name": "ann", "ssh_keys": ["key"]}, "dns": ["192.0.2.53"],
            "interfaces": [{"nic": "lan", "addresses": ["192.0.2.2/24"], "gateway": "192.0.2.1"}],
            "user_data": "secret",
        }))
        .unwrap(),
        // Not a user setting.
        names_cards: false,
        on_watchdog: from_value(json!("pause")).unwrap(),
        on_panic: from_value(json!("power_off")).unwrap(),
        migration: from_value(json!({"automatic": false, "downtime_ms": 1, "mib_per_second": 2, "seconds_per_gib": 3}))
            .unwrap(),
        smbios: from_value(json!({"serial": "S-42"})).unwrap(),
        boot_order: vec!["CD1".into(), "root".into()],
        unattend: "<unattend>secret</unattend>".into(),
    };
    let assert_shows = |spec: VmSpec, expected: &str| {
        let down = vm(VmStatus::Down, DesiredView::Shutdown);
        let item = VmView { release: spec.release_class(), spec: spec.into(), ..down };
        let vm = from_value(json!({"item": item, "applied_seq": 1})).unwrap();
        let booked = json!({
            "gpu": {"address": "0000:03:00.0", "present": true},
            "key": {"address": "1-4", "present": false},
        });
        let assigned_devices = from_value(booked).unwrap();
        let hotplug_limit = from_value(json!({"vcpus": 4, "memory_mib": 2048})).unwrap();
        let shown = VmDetails {
            vm,
            exit_host: None,
            exit_time: None,
            assigned_devices,
            hotplug_limit,
            further_addresses: Default::default(),
        }
        .table();
        for expected in expected.split('|') {
            let is_shown = shown.lines().any(|line| line.split_whitespace().eq(expected.split_whitespace()));
            assert!(is_shown, "no line {expected:?} in\n{shown}");
        }
        assert!(!shown.contains("secret"), "{shown}");
    };
    assert_shows(VmSpec { machine: MachineType::QDirect1, ..spec.clone() }, "kernel: /k | initrd: /i | cmdline: quiet");
    let (cpu_policy, pages) = Default::default();
    assert_shows(
        VmSpec { machine: MachineType::QUefi3, numa_nodes: 0, secure_boot: false, cpu_policy, pages, ..spec.clone() },
        "hot plug limit: 8 vCPUs, 4 GiB at the next start | hot plug limit: 4 vCPUs, 2 GiB now | clipboard: yes
        | host address of gpu: 0000:03:00.0 | host address of key: 1-4 (unplugged from the host)",
    );
    assert_shows(VmSpec { machine: MachineType::QBios1, ..spec.clone() }, "firmware: BIOS | unattend file: yes");
    assert_shows(
        spec,
        "firmware: UEFI | vcpus: 4 | memory: 2 GiB | disk root: /root.raw (raw), on error stop, slot 3
        | uefi variables: /vars | cd-rom 1: /cd.iso | os: windows | clock offset: UTC+09:00 | tpm: yes
        | secure boot: yes | virtio: transitional | nic lan: 52:54:00:00:00:01 on br0, slot 4 | highly available: yes
        | release class: power | cpu model: host | cpu topology: 1x2x2 (sockets x cores x threads) | cpu weight: 7
        | cpu cap: 50 % of one thread | huge pages: 2MiB | cloud-init hostname: web | cloud-init user: ann, 1 SSH key
        | cloud-init dns: 192.0.2.53 | cloud-init nic lan: 192.0.2.2/24, gateway 192.0.2.1 | cloud-init user data: yes
        | on watchdog: pause | on panic: power-off | migrate automatically: no | migrate downtime: 1 ms
        | migrate bandwidth: 2 MiB/s | migrate timeout: 3 s per GiB | smbios serial: S-42 | boot order: CD1, root
        | guaranteed memory: 1 GiB | cpu policy: isolate-threads | numa nodes: 2 | dns search: example.test",
    );
}

#[test]
fn waiting_for_run_once_fails_if_the_vm_restarts_with_its_definition() {
    let up_after_exit_at = |at| VmView { last_exit: exit_at(at), ..vm(VmStatus::Up, DesiredView::Running) };
    assert!(matches!(poll_running_once(&up_after_exit_at(5), Seq(10)), PollResult::Done(())));
    let restarted = poll_running_once(&up_after_exit_at(12), Seq(10));
    assert!(matches!(restarted, PollResult::Failed(why) if why.contains("without the run-once settings")));
}
