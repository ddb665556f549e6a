//! Each case changes the facts of a healthy server, and lists every check that is then not `ok`.

use std::collections::BTreeMap;

use hostd_node::facts::ClockFacts;
use serde_json::json;

use super::*;
use crate::commands::host::check::facts::ConfiguredWatchdog;
use crate::commands::host::check::firmware::FirmwareFacts;
use crate::commands::host::check::network::NetworkFacts;
use crate::commands::host::check::qemu_img::QemuImgResult;
use crate::commands::host::check::report::Status::{self, Failed, NotChecked, Warning};
use crate::commands::host::check::services::UnitStates;
use crate::output::Show;

fn device(number: u8, identity: &str) -> WatchdogDevice {
    WatchdogDevice {
        path: format!("/dev/watchdog{number}").into(),
        identity: Some(identity.to_owned()),
        min_timeout_s: Some(1),
        nowayout: false,
        is_used_by_systemd: false,
    }
}

fn disk(direct_alignment_bytes: Option<usize>) -> StorageResult {
    StorageResult::Probed(DiskProbe { direct_alignment_bytes, can_discard: true })
}

fn hardware(failures: &[&str]) -> KvmProbe {
    KvmProbe::Hardware { extension: "AMD-V".into(), failures: failures.iter().map(ToString::to_string).collect() }
}

fn capabilities(status: CapabilityStatus) -> Vec<HostCapability> {
    NAMES.map(|name| HostCapability { name: name.to_owned(), status, detail: "probed".to_owned() }).to_vec()
}

fn units(unit: &str, active: &str, file: &str) -> UnitStates {
    let other = "Id=sshd.service\nActiveState=active\nUnitFileState=enabled\n";
    UnitStates(format!("{other}\nActiveState={active}\nId={unit}\nUnitFileState={file}\n"))
}

fn healthy() -> HostCheckFacts {
    HostCheckFacts {
        vmm: Ok(HostProbe { kvm: hardware(&[]), has_smm: true, io_uring_error: None }),
        cpu: Ok(HostProcessor {
            vendor: "AuthenticAMD".into(),
            model_name: "EPYC".into(),
            models: vec![CpuModel::Host, CpuModel::X86_64V2],
            fingerprint: "aa".into(),
            tsc_khz: 2_450_000,
            has_tsc_scaling: true,
            missing_features: BTreeMap::from([(CpuModel::X86_64V3, vec!["avx2".into()])]),
            huge_pages: BTreeMap::new(),
        }),
        clock: ClockFacts { source: Some("tsc".into()), is_bare_metal: true, has_invariant_tsc: true },
        trust_clock: false,
        watchdog: WatchdogFacts { devices: vec![device(0, "iTCO_wdt")], configured: None, can_load_softdog: true },
        firmware: FirmwareFacts::all_present(),
        tun_error: None,
        system: "Oracle Linux Server 9.6, Linux 6.12.0".into(),
        capabilities: Ok(capabilities(CapabilityStatus::Available)),
        network: NetworkFacts {
            unsupported_features: Ok(Vec::new()),
            firewalld_problems: Ok(None),
            missing_ufw_rules: Ok(None),
        },
        units: Ok(units("vdsmd.service", "inactive", "")),
        qemu_img: QemuImgResult::Passed,
        storage: vec![("/srv".into(), disk(Some(512)))],
        guests: vec![("/srv".into(), ProbeGuestResult::Passed)],
    }
}

fn probe(facts: &mut HostCheckFacts) -> &mut HostProbe {
    facts.vmm.as_mut().unwrap()
}

fn configure(facts: &mut HostCheckFacts, path: &str, exists: bool) {
    facts.watchdog.configured = Some(ConfiguredWatchdog { path: path.into(), exists });
}

/// `expected` has the name and status of each check that is not `ok`, and a part of its text.
#[track_caller]
fn case(change: impl FnOnce(&mut HostCheckFacts), expected: &[(&str, Status, &str)]) {
    let mut facts = healthy();
    change(&mut facts);
    let problems: Vec<Check> = assess(&facts).checks.into_iter().filter(|check| check.status != Status::Ok).collect();
    let found: Vec<(&str, Status)> = problems.iter().map(|check| (check.name, check.status)).collect();
    assert_eq!(found, expected.iter().map(|(name, status, _)| (*name, *status)).collect::<Vec<_>>());
    for (check, (_, _, part)) in problems.iter().zip(expected) {
        let text =
            [check.detail.as_str(), check.consequence.unwrap_or(""), check.fix.as_deref().unwrap_or("")].join("\n");
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn a_healthy_server_passes_every_check() {
    case(|_| {}, &[]);
    let checks = assess(&healthy()).checks;
    let names: Vec<&str> = checks.iter().map(|check| check.name).collect();
    let expected = "kvm cpu clock tsc watchdog seabios ipxe ovmf secure-boot swtpm system landlock selinux iommu \
        wireguard socket-abort cgroup-v2 pressure io-uring tun nftables firewalld ufw vdsm libvirt sanlock qemu-img \
        storage probe-guest";
    assert_eq!(names.join(" "), expected);
    assert_eq!(checks[1].detail, "EPYC; models: host, x86-64-v2");
    assert_eq!(checks[3].detail, "invariant, 2450 MHz; with TSC scaling");
}

#[test]
fn qemu_img_passes_only_after_a_confined_run() {
    case(|f| f.qemu_img = QemuImgResult::NotRoot, &[("qemu-img", NotChecked, "root")]);
    case(|f| f.qemu_img = QemuImgResult::NotInstalled, &[("qemu-img", Warning, "not installed")]);
    case(|f| f.qemu_img = QemuImgResult::Failed("timed out".into()), &[("qemu-img", Failed, "timed out")]);
}

#[test]
fn a_broken_kvm_fails_once_and_its_dependents_are_not_checked() {
    let (cpu, secure_boot) = (("cpu", NotChecked, "KVM"), ("secure-boot", NotChecked, "KVM"));
    case(
        |f| probe(f).kvm = KvmProbe::Unusable { error: "cannot open /dev/kvm".into() },
        &[("kvm", Failed, "cannot open /dev/kvm"), cpu, secure_boot],
    );
    case(
        |f| probe(f).kvm = KvmProbe::Unusable { error: "cannot open /dev/kvm: Permission denied".into() },
        &[("kvm", Failed, "run as root"), cpu, secure_boot],
    );
    case(
        |f| f.vmm = Err("cannot run vmm".into()),
        &[("kvm", Failed, "reinstall"), cpu, secure_boot, ("io-uring", NotChecked, "VMM")],
    );
    case(|f| probe(f).kvm = KvmProbe::Software, &[("kvm", Failed, "without hardware virtualization")]);
    case(|f| probe(f).kvm = hardware(&["64-bit paged: hangs"]), &[("kvm", Failed, "64-bit paged: hangs")]);
}

#[test]
fn missing_cpu_and_kernel_features_are_named() {
    let without_popcnt = |f: &mut HostCheckFacts| {
        f.cpu.as_mut().unwrap().missing_features.insert(CpuModel::X86_64V2, vec!["popcnt".into()]);
    };
    case(without_popcnt, &[("cpu", Warning, "x86-64-v2 needs popcnt")]);
    case(|f| f.cpu = Err("cannot create a vCPU".into()), &[("cpu", Failed, "cannot create a vCPU")]);
    case(|f| probe(f).io_uring_error = Some("denied".into()), &[("io-uring", Warning, "worker threads")]);
    case(|f| f.tun_error = Some("no such file".into()), &[("tun", Failed, "modprobe tun")]);
}

#[test]
fn each_fallback_has_its_fix_and_an_unknown_capability_is_not_ok() {
    let fallbacks = [
        ("landlock", Warning, "lsm="),
        ("iommu", Warning, "intel_iommu=on"),
        ("wireguard", Warning, "--encrypt off"),
        ("socket-abort", Warning, "CONFIG_INET_DIAG_DESTROY"),
        ("cgroup-v2", Warning, "unified_cgroup_hierarchy"),
        ("pressure", Warning, "psi=1"),
        ("io-uring", Warning, "io_uring_disabled"),
    ];
    case(|f| f.capabilities = Ok(capabilities(CapabilityStatus::Missing)), &fallbacks);
    case(|f| f.capabilities = Ok(capabilities(CapabilityStatus::Unknown)), &NAMES.map(|it| (it, NotChecked, "probed")));
    case(|f| f.capabilities = Err("timed out".into()), &[("capabilities", NotChecked, "timed out")]);
}

#[test]
fn a_leftover_service_is_reported_if_it_runs_or_is_enabled() {
    case(
        |f| f.units = Ok(units("vdsmd.service", "failed", "enabled")),
        &[("vdsm", Failed, "vdsmd.service is enabled")],
    );
    case(|f| f.units = Ok(units("wdmd.service", "active", "disabled")), &[("sanlock", Failed, "--now wdmd.service`")]);
    case(|f| f.units = Ok(units("virtqemud.socket", "active", "enabled")), &[("libvirt", Warning, "is running")]);
    case(|f| f.units = Ok(units("libvirtd.service", "inactive", "masked")), &[]);
    case(|f| f.units = Err("no bus".into()), &["vdsm", "libvirt", "sanlock"].map(|it| (it, NotChecked, "no bus")));
}

#[test]
fn rejected_rules_and_closed_ports_are_reported() {
    case(
        |f| f.network.unsupported_features = Ok(vec!["mirror ports".into()]),
        &[("nftables", Warning, "mirror ports")],
    );
    case(|f| f.network.unsupported_features = Err("needs root".into()), &[("nftables", NotChecked, "root")]);
    case(|f| f.network.firewalld_problems = Ok(Some(Vec::new())), &[]);
    case(|f| f.network.firewalld_problems = Ok(Some(vec!["7443/udp".into()])), &[("firewalld", Warning, "7443/udp")]);
    case(|f| f.units = Ok(units("firewalld.service", "active", "enabled")), &[("firewalld", NotChecked, "running")]);
    case(|f| f.network.missing_ufw_rules = Ok(Some(Vec::new())), &[]);
    case(|f| f.network.missing_ufw_rules = Ok(Some(vec!["allow 1".into()])), &[("ufw", Warning, "`ufw allow 1`")]);
    case(|f| f.network.missing_ufw_rules = Err("no status".into()), &[("ufw", NotChecked, "no status")]);
}

#[test]
fn a_clock_that_can_stop_needs_a_fence_device() {
    case(|f| f.clock.source = Some("hpet".into()), &[("clock", Warning, "hpet on a physical machine")]);
    case(|f| f.clock.source = None, &[("clock", Warning, "fail over only if")]);
    case(|f| f.clock.is_bare_metal = false, &[("clock", Warning, "fence-device create")]);
    case(|f| (f.clock.is_bare_metal, f.trust_clock) = (false, true), &[("clock", Warning, "corrupt")]);
    case(|f| f.trust_clock = true, &[]);
    case(|f| f.clock.has_invariant_tsc = false, &[("tsc", Warning, "not invariant")]);
}

#[test]
fn the_first_usable_watchdog_is_evaluated() {
    let warning = |part| [("watchdog", Warning, part)];
    case(|f| f.watchdog.devices.push(device(1, "Software Watchdog")), &[]);
    case(|f| f.watchdog.devices.insert(0, device(0, "Software Watchdog")), &warning("kernel timer"));
    case(|f| f.watchdog.devices.clear(), &warning("no hardware watchdog; softdog will be loaded"));
    case(|f| (f.watchdog.devices, f.watchdog.can_load_softdog) = (vec![], false), &warning("fail over only if"));
    case(|f| f.watchdog.devices[0].is_used_by_systemd = true, &warning("RuntimeWatchdogSec"));
    case(|f| f.watchdog.devices[0].min_timeout_s = Some(10), &[]);
    case(|f| f.watchdog.devices[0].min_timeout_s = Some(11), &warning("timeout of 10 s"));
    case(|f| f.watchdog.devices[0].nowayout = true, &[]);
    case(|f| f.watchdog.devices[0].identity = None, &[("watchdog", NotChecked, "/dev/watchdog0")]);
    let slow = || WatchdogDevice { min_timeout_s: Some(30), ..device(0, "wdat_wdt") };
    case(|f| f.watchdog.devices = vec![slow(), device(1, "iTCO_wdt")], &[]);
    case(|f| f.watchdog.devices = vec![slow(), device(1, "Software Watchdog")], &warning("wdat_wdt"));
    case(
        |f| f.watchdog.devices = vec![WatchdogDevice { nowayout: true, ..slow() }, device(1, "iTCO_wdt")],
        &[("watchdog", Failed, "resets this host")],
    );
}

#[test]
fn a_configured_watchdog_has_no_fallback() {
    case(|f| configure(f, "/dev/watchdog0", true), &[]);
    case(|f| configure(f, "/dev/watchdog1", false), &[("watchdog", Failed, "/dev/watchdog1")]);
    case(|f| configure(f, "/dev/watchdog", true), &[("watchdog", NotChecked, "sysfs")]);
    let busy = |f: &mut HostCheckFacts| {
        f.watchdog.devices.push(WatchdogDevice { is_used_by_systemd: true, ..device(1, "hpwdt") });
        configure(f, "/dev/watchdog1", true);
    };
    case(busy, &[("watchdog", Failed, "used by systemd")]);
}

#[test]
fn secure_boot_needs_smm() {
    case(|f| probe(f).has_smm = false, &[("secure-boot", Warning, "SMM")]);
}

#[test]
fn storage_and_guest_results_are_evaluated() {
    for (result, status, part) in [
        (disk(Some(4096)), Warning, "block-size=4096"),
        (disk(None), Warning, "O_DIRECT is not supported"),
        (StorageResult::NoDefaultDirectory, NotChecked, "--path"),
        (StorageResult::NoDirectory, Failed, "not a directory"),
        (StorageResult::PermissionDenied, Failed, "permission denied"),
        (StorageResult::NoVmm, NotChecked, "VMM"),
        (StorageResult::Failed("read-only".into()), Failed, "read-only"),
    ] {
        case(|f| f.storage.push(("/mnt".into(), result)), &[("storage", status, part)]);
    }
    case(|f| f.guests[0].1 = ProbeGuestResult::NotRun("needs SeaBIOS"), &[("probe-guest", NotChecked, "SeaBIOS")]);
    case(|f| f.guests[0].1 = ProbeGuestResult::Failed("timed out".into()), &[("probe-guest", Failed, "timed out")]);
}

#[test]
fn a_problem_is_printed_with_its_consequence_and_fix() {
    let checks = vec![
        Check::not_checked("cpu", "no KVM"),
        Check::failed("storage", "full", "no disks", "free space").for_directory("/srv".as_ref()),
    ];
    let report = Report { checks };
    let table = [
        "CHECK    RESULT       DETAIL",
        "cpu      not checked  no KVM",
        "storage  failed       /srv: full",
        "                      consequence: no disks",
        "                      fix: free space",
    ];
    assert_eq!(report.table().lines().collect::<Vec<_>>(), table);
    let expected = json!({"checks": [
        {"name": "cpu", "status": "not_checked", "detail": "no KVM"},
        {"name": "storage", "path": "/srv", "status": "failed", "detail": "full", "consequence": "no disks",
         "fix": "free space"},
    ]});
    assert_eq!(serde_json::to_value(&report).unwrap(), expected);
}
