//! Evaluates the facts about a host. Pure, like the rules that it takes from the modules of single topics.

use hostd_api::host_capability::{Fallback, IO_URING, NAMES};
use statemachine::state::{CapabilityStatus, HostCapability};
use vmm_control::probe::{DiskProbe, HostProbe, KvmProbe};
use vmm_control::{CpuModel, HostProcessor};

use super::facts::{HostCheckFacts, ProbeGuestResult, StorageResult, WatchdogDevice, WatchdogFacts};
use super::report::{Check, Report};
use super::services;

pub(crate) const NEEDS_KVM: &str = "needs a working KVM";
const NEEDS_VMM: &str = "needs a working VMM";
const NO_GUEST_STARTS: &str = "no guest can start on this host";
const NO_FAILOVER: &str = "highly available VMs on this host fail over only if it has a fence device";

/// The identity of `softdog` in sysfs.
const SOFTDOG: &str = "Software Watchdog";
const SECTOR_BYTES: usize = 512;

pub(crate) fn assess(facts: &HostCheckFacts) -> Report {
    let mut checks = vec![
        check_kvm(&facts.vmm),
        check_cpu(facts),
        check_clock(facts),
        check_tsc(facts),
        check_watchdog(&facts.watchdog),
    ];
    checks.extend(facts.firmware.checks(usable_kvm_probe(&facts.vmm)));
    checks.push(Check::ok("system", &facts.system));
    match &facts.capabilities {
        Ok(capabilities) => {
            checks.extend(capabilities.iter().map(|probed| check_capability(probed.clone(), &facts.vmm)))
        }
        Err(error) => checks.push(Check::not_checked("capabilities", error)),
    }
    checks.extend([
        check_tun(facts.tun_error.as_deref()),
        facts.network.check_nftables(),
        facts.network.check_firewalld(&facts.units),
    ]);
    checks.push(facts.network.check_ufw());
    checks.extend(services::checks(&facts.units));
    checks.push(facts.qemu_img.check());
    checks.extend(facts.storage.iter().map(|(path, result)| check_storage(result).for_directory(path)));
    checks.extend(facts.guests.iter().map(|(path, result)| check_probe_guest(result).for_directory(path)));
    Report { checks }
}

/// The probe of a VMM that can open KVM.
pub(crate) fn usable_kvm_probe(vmm: &Result<HostProbe, String>) -> Option<&HostProbe> {
    vmm.as_ref().ok().filter(|probe| !matches!(probe.kvm, KvmProbe::Unusable { .. }))
}

fn check_kvm(vmm: &Result<HostProbe, String>) -> Check {
    const NAME: &str = "kvm";
    const UNRELIABLE_GUESTS: &str = "operating systems may crash or fail to boot";
    match vmm.as_ref().map(|probe| &probe.kvm) {
        Err(error) => {
            let fix = "reinstall the package quorate, or set `vmm` in hostd.toml to the VMM of this release";
            Check::failed(NAME, error, NO_GUEST_STARTS, fix)
        }
        Ok(KvmProbe::Unusable { error }) => {
            let fix = match error.contains("Permission denied") {
                true => "run as root",
                false => "enable VT-x or AMD-V (SVM) in the server's firmware setup, and load kvm_intel or kvm_amd",
            };
            Check::failed(NAME, error, NO_GUEST_STARTS, fix)
        }
        Ok(KvmProbe::Software) => {
            let fix = "use a machine with VT-x or AMD-V; if this host is a VM, enable nested virtualization for it";
            Check::failed(NAME, "KVM runs without hardware virtualization", UNRELIABLE_GUESTS, fix)
        }
        Ok(KvmProbe::Hardware { extension, failures }) if failures.is_empty() => {
            Check::ok(NAME, format!("{extension}; all test guests passed"))
        }
        Ok(KvmProbe::Hardware { extension, failures }) => {
            let detail = format!("{extension}; test guests failed: {}", failures.join("; "));
            Check::failed(
                NAME,
                detail,
                UNRELIABLE_GUESTS,
                "look for KVM errors in `dmesg`; update the kernel and microcode",
            )
        }
    }
}

fn check_cpu(facts: &HostCheckFacts) -> Check {
    const NAME: &str = "cpu";
    if usable_kvm_probe(&facts.vmm).is_none() {
        return Check::not_checked(NAME, NEEDS_KVM);
    }
    let HostProcessor { model_name, models, missing_features, .. } = match &facts.cpu {
        Ok(cpu) => cpu,
        Err(error) => {
            let consequence = "the host cannot report its CPU models to the cluster";
            return Check::failed(NAME, error, consequence, "look for KVM errors in `dmesg`");
        }
    };
    let names: Vec<&str> = models.iter().map(|model| model.as_str()).collect();
    let detail = format!("{model_name}; models: {}", names.join(", "));
    let baseline = CpuModel::X86_64V2;
    match missing_features.get(&baseline) {
        None => Check::ok(NAME, detail),
        Some(features) => Check::warning(
            NAME,
            format!("{detail}; {baseline} needs {}", features.join(", ")),
            "only VMs with the host's CPU model run here, and they migrate only to hosts with all of its features",
            "enable these features in the firmware setup, or in the CPU model of this host if it is a VM",
        ),
    }
}

fn check_clock(facts: &HostCheckFacts) -> Check {
    const NAME: &str = "clock";
    let clock = &facts.clock;
    let machine = if clock.is_bare_metal { "a physical machine" } else { "a virtual machine" };
    let detail = format!("clock source {} on {machine}", clock.source.as_deref().unwrap_or("unknown"));
    if clock.runs_while_stopped() {
        return Check::ok(NAME, detail);
    }
    if facts.trust_clock {
        return Check::warning(
            NAME,
            format!("{detail}, with trust_clock = true"),
            "if this clock stops while the host is stalled, a VM can run on two hosts and corrupt its disks",
            "add a fence device, and remove `trust_clock` from hostd.toml",
        );
    }
    let fix = match clock.is_bare_metal {
        true => "find out with `dmesg | grep -i tsc` why the kernel does not use tsc, or add a fence device",
        false => "add a fence device with `quorate fence-device create`",
    };
    Check::warning(NAME, detail, NO_FAILOVER, fix)
}

fn check_tsc(facts: &HostCheckFacts) -> Check {
    const NAME: &str = "tsc";
    if !facts.clock.has_invariant_tsc {
        return Check::warning(
            NAME,
            "not invariant: the CPU flag constant_tsc or nonstop_tsc is missing",
            "the clocks of guests can drift, or fall back to a slower clock source",
            "run an NTP client in each guest; if this host is a VM, give it the CPU feature invtsc",
        );
    }
    let Ok(cpu) = &facts.cpu else { return Check::ok(NAME, "invariant") };
    let scaling = match cpu.has_tsc_scaling {
        true => "with TSC scaling",
        false => "no TSC scaling, so guests can migrate here only from hosts with the same frequency",
    };
    Check::ok(NAME, format!("invariant, {} MHz; {scaling}", cpu.tsc_khz / 1000))
}

/// Predicts the choice of `quorate-watchdog`: the configured device, or else the first usable one, or else `softdog`.
fn check_watchdog(facts: &WatchdogFacts) -> Check {
    const NAME: &str = "watchdog";
    const LOAD_DRIVER_FIX: &str = "enable the server's watchdog in its firmware setup and load the driver (iTCO_wdt, \
        sp5100_tco, hpwdt), or add a fence device";
    const SOFTDOG_RISK: &str = "softdog is a kernel timer, so it may fail to reset a host whose kernel hangs";
    let is_candidate = |device: &&WatchdogDevice| facts.configured.as_ref().is_none_or(|it| it.path == device.path);
    let mut rejections = Vec::new();
    let mut selected = None;
    for device in facts.devices.iter().filter(is_candidate) {
        let name = format!("{} ({})", device.path.display(), device.identity.as_deref().unwrap_or("unknown driver"));
        let timeout_s = ::watchdog::device::TIMEOUT.as_secs();
        if device.is_used_by_systemd {
            let fix = "set RuntimeWatchdogSec=off in /etc/systemd/system.conf, and reboot";
            rejections.push((format!("{name} is used by systemd"), fix));
        } else if device.min_timeout_s.is_some_and(|min| min > timeout_s) {
            let detail = format!("{name} does not support a timeout of {timeout_s} s");
            let fix = "name another device under [watchdog] in hostd.toml, and reboot";
            if device.nowayout {
                let consequence = "the device resets this host after quorate-watchdog has rejected it";
                return Check::failed(NAME, format!("{detail} and has nowayout=1"), consequence, fix);
            }
            rejections.push((detail, fix));
        } else {
            selected = Some((device, name));
            break;
        }
    }
    let (cause, fix) = rejections.into_iter().next().unzip();
    let rejection_text = cause.as_deref().unwrap_or("no hardware watchdog");
    match (selected, &facts.configured) {
        (Some((device, name)), _) => match device.identity.as_deref() {
            None => Check::not_checked(NAME, format!("sysfs does not describe {}", device.path.display())),
            Some(SOFTDOG) => {
                let detail = cause.map_or(name.clone(), |cause| format!("{name}; {cause}"));
                Check::warning(NAME, detail, SOFTDOG_RISK, fix.unwrap_or(LOAD_DRIVER_FIX))
            }
            Some(_) => Check::ok(NAME, format!("{name}, hardware")),
        },
        (None, Some(configured)) => match fix {
            Some(fix) => Check::failed(NAME, rejection_text, NO_FAILOVER, fix),
            // `ipmi_watchdog` does not use the watchdog core, and opening the device would arm it.
            None if configured.exists => {
                Check::not_checked(NAME, format!("sysfs does not describe {}", configured.path.display()))
            }
            None => {
                let detail = format!("{}, which hostd.toml names, does not exist", configured.path.display());
                Check::failed(NAME, detail, NO_FAILOVER, "load its driver, or correct [watchdog] in hostd.toml")
            }
        },
        (None, None) => {
            let (softdog, consequence) = match facts.can_load_softdog {
                true => ("softdog will be loaded", SOFTDOG_RISK),
                false => ("softdog is not available", NO_FAILOVER),
            };
            Check::warning(NAME, format!("{rejection_text}; {softdog}"), consequence, fix.unwrap_or(LOAD_DRIVER_FIX))
        }
    }
}

fn check_capability(mut probed: HostCapability, vmm: &Result<HostProbe, String>) -> Check {
    let name = NAMES.into_iter().find(|name| *name == probed.name).unwrap_or("capabilities");
    // The VMM also restricts its ring, and a security policy can treat it differently.
    if name == IO_URING && probed.status == CapabilityStatus::Available {
        match vmm.as_ref().map(|probe| &probe.io_uring_error) {
            Err(_) => return Check::not_checked(name, NEEDS_VMM),
            Ok(None) => {}
            Ok(Some(error)) => (probed.status, probed.detail) = (CapabilityStatus::Missing, error.clone()),
        }
    }
    match Fallback::of(&probed) {
        Some(fallback) => Check::warning(name, probed.detail, fallback.consequence, fallback.fix),
        None if probed.status == CapabilityStatus::Unknown => Check::not_checked(name, probed.detail),
        None => Check::ok(name, probed.detail),
    }
}

fn check_tun(error: Option<&str>) -> Check {
    const NAME: &str = "tun";
    match error {
        None => Check::ok(NAME, "available"),
        Some(error) => Check::failed(NAME, error, "guests with a NIC cannot start", "run `modprobe tun`"),
    }
}

fn check_storage(result: &StorageResult) -> Check {
    const NAME: &str = "storage";
    const NO_DISKS: &str = "the directory cannot hold disks";
    let DiskProbe { direct_alignment_bytes, can_discard } = match result {
        StorageResult::Probed(probe) => *probe,
        StorageResult::NoDefaultDirectory => {
            return Check::not_checked(NAME, "the directory does not exist; specify another with --path");
        }
        StorageResult::NoVmm => return Check::not_checked(NAME, NEEDS_VMM),
        StorageResult::NoDirectory => {
            let fix = "create or mount the directory, or specify another with --path";
            return Check::failed(NAME, "the path does not exist or is not a directory", NO_DISKS, fix);
        }
        StorageResult::PermissionDenied => {
            let fix = "let root write to the directory (on NFS, check root_squash), and run this command as root";
            return Check::failed(NAME, "cannot create a temporary file: permission denied", NO_DISKS, fix);
        }
        StorageResult::Failed(error) => {
            return Check::failed(NAME, error, NO_DISKS, "use a directory that is mounted, writable and not full");
        }
    };
    let discard = if can_discard { "discard frees space" } else { "discard is not supported" };
    match direct_alignment_bytes {
        Some(SECTOR_BYTES) => Check::ok(NAME, format!("O_DIRECT with {SECTOR_BYTES}-byte alignment; {discard}")),
        Some(bytes) => Check::warning(
            NAME,
            format!("O_DIRECT needs {bytes}-byte alignment; {discard}"),
            "raw disks with 512-byte blocks, the default, go through the host's page cache",
            "use qcow2 disks, or `block-size=4096` for raw disks that are not partitioned yet",
        ),
        None => Check::warning(
            NAME,
            format!("O_DIRECT is not supported; {discard}"),
            "disks go through the host's page cache, which is unsafe if other hosts share the directory",
            "use a file system with O_DIRECT, such as ext4, XFS or NFS",
        ),
    }
}

fn check_probe_guest(result: &ProbeGuestResult) -> Check {
    const NAME: &str = "probe-guest";
    match result {
        ProbeGuestResult::Passed => Check::ok(NAME, "booted with SeaBIOS, wrote to its virtio disk and powered off"),
        ProbeGuestResult::NotRun(reason) => Check::not_checked(NAME, *reason),
        ProbeGuestResult::Failed(error) => Check::failed(
            NAME,
            error,
            "real guests are likely to fail in the same way",
            "fix the other problems first, and look for KVM and storage errors in `dmesg`",
        ),
    }
}

#[cfg(test)]
#[path = "assess_tests.rs"]
mod tests;
