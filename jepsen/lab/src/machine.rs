//! The QEMU command line of an emulated host, and the choice of accelerator.

use std::path::Path;

use anyhow::{Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use crate::host_devices;
use crate::image::Images;
use crate::nbd::{LOCAL_DISK, SHARED_DISKS};
use crate::paths::LabDir;
use crate::process::ProcessId;
use crate::state::{Accelerator, HostId, LabConfig, System};

pub(crate) const EMULATOR: &str = "qemu-system-x86_64";

/// The value of `--accel`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum AcceleratorChoice {
    /// KVM if this machine's CPU supports it, otherwise emulation.
    Auto,
    Tcg,
    Kvm,
}

impl AcceleratorChoice {
    /// Decides by the CPU flags. /dev/kvm alone proves nothing: PVM provides it without hardware support and cannot run
    /// a stock kernel.
    pub(crate) fn resolve(self) -> Result<Accelerator> {
        let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let is_kvm_usable = has_virtualization(&cpuinfo) && Path::new("/dev/kvm").exists();
        match self {
            Self::Tcg => Ok(Accelerator::Tcg),
            Self::Auto if !is_kvm_usable => Ok(Accelerator::Tcg),
            Self::Auto => Ok(Accelerator::Kvm),
            Self::Kvm if is_kvm_usable => Ok(Accelerator::Kvm),
            Self::Kvm => {
                bail!("this machine has no KVM with vmx or svm: use --accel tcg, which emulates a CPU with SVM")
            }
        }
    }
}

fn has_virtualization(cpuinfo: &str) -> bool {
    cpuinfo
        .lines()
        .filter(|line| line.starts_with("flags"))
        .any(|line| line.split_whitespace().any(|flag| flag == "vmx" || flag == "svm"))
}

/// The QEMU arguments of a host.
pub(crate) fn arguments(dir: &LabDir, config: &LabConfig, images: &Images, host: HostId) -> Vec<String> {
    let mut arguments: Vec<String> = Vec::new();
    let mut add = |option: &str, value: String| arguments.extend([format!("-{option}"), value]);
    let socket = |kind: &str| dir.host_socket(host, kind).display().to_string();
    let chardev = |id: &str, kind: &str| format!("socket,id={id},path={},server=on,wait=off", socket(kind));

    add("name", host.to_string());
    add("machine", "q35".to_owned());
    match config.accelerator {
        Accelerator::Tcg => {
            add("accel", "tcg,thread=multi".to_owned());
            // Five-level paging lengthens every emulated page walk, twice over in a nested guest. With fast string
            // operations, Linux and libc copy memory by `rep movsb`, which the emulator runs a byte at a time.
            add("cpu", "max,la57=off,erms=off,fsrm=off".to_owned());
            add("d", "cpu_reset".to_owned());
            add("D", dir.reset_log(host).display().to_string());
        }
        Accelerator::Kvm => {
            add("accel", "kvm".to_owned());
            add("cpu", "host".to_owned());
        }
    }
    match config.numa_nodes {
        0 => add("smp", config.cpus.to_string()),
        nodes => add("smp", format!("{},sockets={nodes}", config.cpus)),
    }
    for node in 0..config.numa_nodes {
        let (cpus, mib) = (config.cpus / config.numa_nodes, config.memory_mib / config.numa_nodes);
        add("object", format!("memory-backend-ram,id=node{node},size={mib}M"));
        add("numa", format!("node,nodeid={node},memdev=node{node},cpus={}-{}", node * cpus, (node + 1) * cpus - 1));
    }
    add("m", config.memory_mib.to_string());
    add("display", "none".to_owned());
    add("vga", "none".to_owned());

    let system = config.system.for_host(host);
    let (kernel, initrd) = match images.distribution_image(system) {
        Some(installed) => (&installed.kernel, &installed.initrd),
        None => (&images.host_kernel, &images.host_initrd),
    };
    add("kernel", kernel.display().to_string());
    add("initrd", initrd.display().to_string());
    add("append", kernel_command_line(host, system, config.accelerator));
    if system.is_debian() {
        let is_configured = !matches!(system, System::DebianWithNetworkManagers | System::EnterpriseLinux);
        for credential in credentials(host).into_iter().filter(|it| is_configured || !it.starts_with("network.")) {
            add("smbios", format!("type=11,value=io.systemd.credential.binary:{credential}"));
        }
    }

    add("qmp", format!("unix:{},server=on,wait=off", socket("qmp")));
    add("chardev", format!("{},logfile={},logappend=on", chardev("serial", "serial"), dir.serial_log(host).display()));
    add("serial", "chardev:serial".to_owned());
    let has_devices = config.system == System::SmallWithDevices;
    if has_devices {
        host_devices::qemu_options(dir, host).into_iter().for_each(|(option, value)| add(option, value));
    }
    add("device", "virtio-serial-pci".to_owned());
    for (id, kind, name) in
        [("agent", "agent", "org.qemu.guest_agent.0"), ("console", "console", "org.quorate.lab.console")]
    {
        add("chardev", chardev(id, kind));
        add("device", format!("virtserialport,chardev={id},name={name}"));
    }

    for (tap, mac) in config.system.taps_and_macs(host) {
        add("netdev", format!("tap,id={tap},ifname={tap},script=no,downscript=no"));
        if !has_devices || tap == host.tap() {
            add("device", format!("virtio-net-pci,netdev={tap},mac={mac},romfile="));
        }
    }
    for export in std::iter::once(LOCAL_DISK).chain(SHARED_DISKS.iter().map(|(name, _)| *name)) {
        let drive = json!({
            "driver": "nbd",
            "node-name": export,
            "server": {"type": "unix", "path": socket("nbd")},
            "export": export,
            // QEMU caches nothing and forwards FLUSH; the block server models the disk's cache.
            "cache": {"direct": true, "no-flush": false},
        });
        add("blockdev", drive.to_string());
        let sharing = if export == LOCAL_DISK { "" } else { ",share-rw=on" };
        add("device", format!("virtio-blk-pci,drive={export},serial={export},write-cache=on{sharing}"));
    }
    for (lun, _) in config.system.lun_sizes_gib() {
        let cache = json!({"no-flush": true});
        let file = json!({"driver": "file", "node-name": lun, "filename": dir.shared_disk(lun), "locking": "off", "cache": cache});
        add("blockdev", file.to_string());
        add("device", format!("virtio-blk-pci,drive={lun},serial={lun},share-rw=on"));
    }
    add("device", "virtio-rng-pci".to_owned());
    add("device", "i6300esb".to_owned());
    arguments.extend(["-nodefaults", "-no-user-config"].map(str::to_owned));
    arguments
}

/// Disables hardening and self-tests that take a fifth of an emulated host's CPU time. Keeps the Debian LSMs that can
/// affect hostd or the VMM.
const TCG_KERNEL_PARAMETERS: &str = " mitigations=off init_on_alloc=0 randomize_kstack_offset=off cryptomgr.notests norandmaps \
                                no_timer_check audit=0 lsm=landlock,lockdown,yama,apparmor";

/// Uses the TSC clock source, because the clock must keep running while the emulator is stopped, as on bare metal.
fn kernel_command_line(host: HostId, system: System, accelerator: Accelerator) -> String {
    let tuning = if accelerator == Accelerator::Tcg { TCG_KERNEL_PARAMETERS } else { "" };
    let common = format!("console=ttyS0 panic=-1 quiet clocksource=tsc tsc=reliable{tuning}");
    match system {
        // For the kvm parameter see `image/host.rs`. On an emulated host, udev can exceed systemd's 90 s timeout.
        System::Debian | System::DebianWithStorage | System::DebianWithCeph | System::DebianWithNetworkManagers => {
            format!("{common} root=/dev/vda rw kvm.min_timer_period_us=100000 systemd.default_device_timeout_sec=400")
        }
        // The last `lsm` wins, and omits Landlock. EL also disables pressure stall information by default.
        System::EnterpriseLinux => {
            format!("{} lsm=lockdown,yama psi=0", kernel_command_line(host, System::Debian, accelerator))
        }
        System::SmallWithDevices => format!("{common} {} hid={}", host_devices::KERNEL_PARAMETERS, host.0),
        System::SmallWithoutSimd if accelerator == Accelerator::Tcg => {
            format!("{common} clearcpuid=ssse3,avx,avx2 hid={}", host.0)
        }
        System::Small | System::SmallWithQemu | System::SmallWithoutSimd => format!("{common} hid={}", host.0),
    }
}

/// The hostname and network configuration as systemd credentials for SMBIOS: `NAME=BASE64`.
fn credentials(host: HostId) -> [String; 2] {
    let network = format!("[Match]\nName=en*\n[Network]\nAddress={}/24\n", host.address());
    [("system.hostname", host.to_string()), ("network.network.10-lab", network)]
        .map(|(name, value)| format!("{name}={}", BASE64.encode(value)))
}

/// How late an emulated host's timers may fire. Each interrupt of a nested guest empties the emulator's TLB, so merging
/// four ticks into one saves a sixth of the CPU time of a guest's boot, and a third of that of an idle host.
const TIMER_SLACK_NS: u64 = 16_000_000;

/// QEMU sets its own slack when it starts, so this must come later. Comparisons with QEMU keep exact timers.
pub(crate) fn coalesce_timers(config: &LabConfig, qemu: ProcessId) -> std::io::Result<()> {
    if config.accelerator == Accelerator::Kvm || config.system == System::SmallWithQemu {
        return Ok(());
    }
    std::fs::write(format!("/proc/{}/timerslack_ns", qemu.pid), TIMER_SLACK_NS.to_string())
}

/// Whether the most recent emulator exited with a QEMU assertion failure.
pub(crate) fn emulator_crashed(dir: &LabDir, id: HostId) -> bool {
    let log = std::fs::read_to_string(dir.qemu_log(id)).unwrap_or_default();
    log.lines().last().is_some_and(|line| line.to_lowercase().contains("assertion"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_flags_decide_whether_kvm_is_usable() {
        assert!(has_virtualization("processor\t: 0\nflags\t\t: fpu vme svm npt\n"));
        assert!(!has_virtualization("flags\t\t: fpu vme svmx\nbugs: vmx\n"));
    }

    #[test]
    fn every_disk_of_a_host_passes_flushes_on() {
        let dir = LabDir::find(Some(Path::new("/lab"))).expect("a directory");
        let config = LabConfig {
            hosts: 3,
            system: System::Small,
            accelerator: Accelerator::Tcg,
            memory_mib: 2048,
            cpus: 2,
            numa_nodes: 0,
            ignore_flush: false,
            netns: "ns".to_owned(),
        };
        let images = Images {
            host_kernel: "/k".into(),
            host_initrd: "/i".into(),
            guest_kernel: "/gk".into(),
            guest_initrd: "/gi".into(),
            guest_agent_initrd: "/gai".into(),
            root_disk: "/rd".into(),
            debian: None,
            enterprise_linux: None,
        };
        let arguments = arguments(&dir, &config, &images, HostId(2));
        let drives: Vec<_> = arguments.iter().filter(|word| word.contains("\"nbd\"")).collect();
        assert_eq!(drives.len(), 1 + SHARED_DISKS.len());
        assert!(drives.iter().all(|drive| drive.contains(r#""cache":{"direct":true,"no-flush":false}"#)));
        assert!(drives.iter().all(|drive| drive.contains("/lab/sock/host2.nbd")));
        assert!(arguments.iter().any(|word| word.ends_with("hid=2")));
    }
}
