//! Runs one guest inside a host, under the VMM or under QEMU, without hostd.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::machine::EMULATOR;
use crate::scenario::benchmark::{devices::Tap, wire::ControlConnection};

/// The number of disks for [`Task::Disks`].
pub(crate) const DISK_COUNT: u8 = 64;
/// The shared disk to which the guest writes its dump.
pub(crate) const SCRATCH_DISK: &str = "shared1";
/// Covers a boot from disk with many devices, and the task.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(900);
const BALLOON_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// On the host's disk, because tmpfs does not support O_DIRECT.
const DIRECTORY: &str = "/var/lib/quorate/q35";
const MEMORY_MIB: u64 = 512;
const BALLOON_TARGET_BYTES: u64 = (MEMORY_MIB - 32) << 20;
const SMALL_DISK_BYTES: u64 = 1 << 20;
const UUID: &str = "4dea22b3-1d52-48f3-a516-782e98ab3fa0";
const OVMF_CODE: &str = "/usr/share/OVMF/OVMF_CODE_4M.fd";
const OVMF_VARIABLES: &str = "/usr/share/OVMF/OVMF_VARS_4M.fd";
const QEMU_DEVICES: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/q35/qemu-devices"));

/// A task of `jepsen/lab/guest-disk/probe`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Task {
    Dump,
    NoMsi,
    Disks,
}

impl Task {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Task::Dump => "dump",
            Task::NoMsi => "no-msi",
            Task::Disks => "disks",
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct LaunchOptions {
    #[arg(long, value_enum)]
    task: Task,
    /// The name of the shared disk to boot from.
    #[arg(long)]
    boot_disk: String,
    /// Use QEMU instead of the VMM (task `dump`).
    #[arg(long)]
    qemu: bool,
    #[arg(long)]
    uefi: bool,
}

pub(crate) fn disk_id(slot: u8) -> String {
    format!("disk{slot:02}")
}

pub(crate) fn disk_content(slot: u8) -> String {
    format!("content-of-slot-{slot}")
}

fn shared_disk(export: &str) -> PathBuf {
    format!("/dev/disk/by-id/virtio-{export}").into()
}

pub(crate) fn run(options: &LaunchOptions) -> Result<()> {
    let directory = Path::new(DIRECTORY);
    super::dump::recreate_directory(directory)?;
    let (root, mut taps) = (shared_disk(&options.boot_disk), Vec::new());
    let mut command = if options.qemu {
        let mut command = qemu_command(directory, &root, &shared_disk(SCRATCH_DISK), options.uefi)?;
        command.args(["-L", "/usr/share/qemu", "-accel", "kvm", "-cpu", "host"]);
        command.args(["-netdev", "tap,id=lan,queues=2,script=no,downscript=no"]);
        command.args(["-netdev", "tap,id=wan,script=no,downscript=no"]);
        command
    } else {
        vmm_command(directory, &vmm_config(directory, &root, options)?, &mut taps)?
    };
    let mut child = command.stdin(Stdio::null()).spawn().with_context(|| format!("start {command:?}"))?;
    let mut result = wait_until_done(directory, &mut child);
    if options.task == Task::NoMsi {
        result = result.and_then(|()| inflate_balloon(directory));
    }
    // The process may have exited already.
    let _ = child.kill();
    child.wait().context("wait for the guest's process")?;
    println!("{}", console(directory));
    result
}

/// Creates a disk that starts with a line of text.
fn create_small_disk(directory: &Path, name: &str, line: &str) -> Result<PathBuf> {
    let path = directory.join(name);
    let created = File::create(&path).and_then(|mut file| writeln!(file, "{line}").and(file.set_len(SMALL_DISK_BYTES)));
    created.with_context(|| format!("create {}", path.display()))?;
    Ok(path)
}

fn create_variable_store(directory: &Path) -> Result<PathBuf> {
    let path = directory.join("variables");
    std::fs::copy(OVMF_VARIABLES, &path).with_context(|| format!("copy {OVMF_VARIABLES}"))?;
    Ok(path)
}

fn vmm_config(directory: &Path, root: &Path, options: &LaunchOptions) -> Result<Value> {
    let disk = |id: &str, path: &Path, bus: &str| json!({"id": id, "serial": id, "path": path, "bus": bus});
    let lan = json!({"id": "lan", "mac": "52:54:00:77:00:6b"});
    let mut config = json!({
        "vm": UUID, "name": "q35", "epoch": 1, "vcpus": 2, "memory_bytes": MEMORY_MIB << 20,
        "machine": "q-bios-2",
        "firmware": {"code": "/usr/share/seabios/bios-256k.bin", "vga_bios": "/usr/share/seabios/vgabios-stdvga.bin"},
        "identity": {"uuid": UUID, "serial": options.task.name()},
        "disks": [disk("root", root, "virtio")],
        "boot_order": ["root"],
        "release": "operator", "started_marker": directory.join("started"), "run_dir": directory,
    });
    if options.uefi {
        config["machine"] = "q-uefi-2".into();
        config["firmware"] =
            json!({"code": OVMF_CODE, "variables": {"id": "EFIVARS", "path": create_variable_store(directory)?}});
    }
    match options.task {
        Task::Dump => {
            config["disks"] = json!([
                disk("root", root, "virtio"),
                disk("scratch", &shared_disk(SCRATCH_DISK), "virtio"),
                disk("scsi", &create_small_disk(directory, "scsi", "")?, "scsi"),
                disk("sata", &create_small_disk(directory, "sata", "")?, "sata"),
            ]);
            config["nics"] = json!([lan, {"id": "wan", "mac": "52:54:00:77:00:6c", "model": "e1000e"}]);
            config["cdroms"] = json!([{"id": "cd"}]);
            config["watchdog"] = json!({});
            config["tablet"] = true.into();
        }
        Task::NoMsi => config["nics"] = json!([lan]),
        Task::Disks => {
            let disk_in_slot = |slot| {
                let id = disk_id(slot);
                let path = if slot == DISK_COUNT {
                    root.to_owned()
                } else {
                    create_small_disk(directory, &id, &disk_content(slot))?
                };
                Ok(json!({"id": id, "serial": id, "path": path, "slot": slot}))
            };
            config["disks"] = (1..=DISK_COUNT).map(disk_in_slot).collect::<Result<_>>()?;
            config["boot_order"] = json!([disk_id(DISK_COUNT)]);
        }
    }
    Ok(config)
}

/// Adds a tap for each NIC to `taps`, which must stay open until the command has started.
pub(crate) fn vmm_command(directory: &Path, config: &Value, taps: &mut Vec<Tap>) -> Result<Command> {
    let path = directory.join("config.json");
    std::fs::write(&path, config.to_string()).with_context(|| format!("write {}", path.display()))?;
    let mut command = Command::new("/usr/bin/vmm");
    // hostd always uses the sandbox, so a system call that it lacks must fail here too.
    command.args(["run", "--sandbox", "--config"]).arg(path).arg("--control").arg(directory.join("control"));
    for id in config["nics"].as_array().into_iter().flatten().filter_map(|nic| nic["id"].as_str()) {
        let tap = Tap::create()?;
        command.arg("--tap-fd").arg(format!("{id}={}", tap.inheritable_fd()?));
        taps.push(tap);
    }
    Ok(command)
}

/// QEMU for [`Task::Dump`]. The caller adds the accelerator, the CPU model, and the network backends `lan` and `wan`.
fn qemu_command(directory: &Path, root: &Path, scratch: &Path, uefi: bool) -> Result<Command> {
    let mut command = Command::new(format!("/usr/bin/{EMULATOR}"));
    command.args(["-M", "q35", "-nodefaults", "-no-user-config", "-display", "none", "-uuid", UUID]);
    command.args(["-smp", "2", "-m", &MEMORY_MIB.to_string(), "-smbios", "type=1,serial=dump"]);
    command.arg("-serial").arg(format!("file:{}", directory.join("console.log").display()));
    let (scsi, sata) = (create_small_disk(directory, "scsi", "")?, create_small_disk(directory, "sata", "")?);
    for (id, path) in [("root", root), ("scratch", scratch), ("scsi", &scsi), ("sata", &sata)] {
        command.arg("-drive").arg(format!("if=none,id={id},format=raw,cache=none,file={}", path.display()));
    }
    if uefi {
        command.arg("-drive").arg(format!("if=pflash,format=raw,readonly=on,file={OVMF_CODE}"));
        command.arg("-drive").arg(format!("if=pflash,format=raw,file={}", create_variable_store(directory)?.display()));
    }
    command.args(QEMU_DEVICES.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace));
    Ok(command)
}

fn console(directory: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(directory.join("console.log")).unwrap_or_default()).into_owned()
}

fn wait_until_done(directory: &Path, child: &mut Child) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let output = console(directory);
        ensure!(!output.contains("probe: failed") && !output.contains("Kernel panic"), "the guest reports a failure");
        if output.contains("probe: done") {
            return Ok(());
        }
        if let Some(status) = child.try_wait().context("check the guest's process")? {
            bail!("the guest's process exited early ({status})");
        }
        ensure!(Instant::now() < deadline, "the guest did not finish within {} s", TIMEOUT.as_secs());
    }
}

fn inflate_balloon(directory: &Path) -> Result<()> {
    let mut control = ControlConnection::connect(&directory.join("control"))?;
    control.request(json!({"method": "balloon_set", "params": {"bytes": BALLOON_TARGET_BYTES}}))?;
    let deadline = Instant::now() + BALLOON_TIMEOUT;
    loop {
        let balloon = control.request(json!({"method": "metrics"}))?["balloon"].take();
        if balloon["actual_bytes"] == BALLOON_TARGET_BYTES {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the balloon did not reach its target: {balloon}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{acpica, compare, dump};
    use super::*;
    use crate::image::{self, root_disk::Kind};
    use crate::paths::LabDir;

    #[test]
    fn the_vmm_accepts_the_configuration_of_each_task() {
        for task in [Task::Dump, Task::NoMsi, Task::Disks] {
            let directory = tempfile::tempdir().expect("a directory");
            let options = LaunchOptions { task, boot_disk: String::new(), qemu: false, uefi: false };
            let config = vmm_config(directory.path(), Path::new("/dev/root"), &options).expect("a configuration");
            let parsed = vmm_control::config::VmmConfig::parse(config.to_string().as_bytes());
            assert!(parsed.is_ok(), "{task:?}: {parsed:?}");
        }
    }

    #[test]
    #[ignore = "downloads packages and boots a guest in an emulator"]
    fn the_guest_dumps_its_hardware_in_an_emulator() {
        let lab = LabDir::find(None).expect("a directory");
        std::fs::create_dir_all(lab.images()).expect("a directory for images");
        let image = image::root_disk(&lab, Kind::Probe { msi: true }, &mut |line| println!("{line}")).expect("a disk");
        let directory = tempfile::tempdir_in(lab.root()).expect("a directory");
        let (directory, saved) = (directory.path(), lab.root().join("q35/bios/qemu"));
        let (root, scratch) = (directory.join("root"), directory.join("scratch"));
        std::fs::copy(image, &root).expect("a copy of the disk");
        File::create(&scratch).and_then(|file| file.set_len(8 << 20)).expect("a scratch disk");
        let mut command = qemu_command(directory, &root, &scratch, false).expect("a command");
        command.args(["-accel", "tcg", "-cpu", "max"]);
        command.args(["-netdev", "hubport,id=lan,hubid=0", "-netdev", "hubport,id=wan,hubid=1"]);
        let mut child = command.stdin(Stdio::null()).spawn().expect("the emulator starts");
        let result = wait_until_done(directory, &mut child);
        let _ = child.kill();
        child.wait().expect("the emulator exits");
        assert!(result.is_ok(), "{result:?}: {}", console(directory));

        dump::extract(&scratch, &saved).expect("a dump");
        let facts = dump::collect_facts(&saved).expect("facts");
        let error = acpica::check(&saved.join("acpi")).expect_err("QEMU's SSDT has an invalid hardware ID");
        assert!(error.to_string().contains("QEMUVGID"), "{error}");
        std::fs::remove_file(saved.join("acpi/SSDT")).expect("the SSDT");
        acpica::check(&saved.join("acpi")).expect("ACPICA accepts QEMU's other tables");
        assert_eq!(compare::differences(&facts, &facts), []);
        for (area, item, field, value) in [
            ("cpu", "flags", "flags", "hypervisor"),
            ("msr", "registers", "APIC_BASE", "0xfee00900"),
            ("pci", "e1000e", "BAR0", "mem32 0x20000"),
            ("pci", "root port", "capabilities", "Express"),
            ("smbios", "type 1", "Serial Number", "dump"),
            ("acpi", "FACP", "Reset Register", "1 8 0 0 CF9"),
            ("acpi device", "PNP0501", "resources", "io 0x3f8+0x8"),
            ("acpi device", "PNP0A08", "objects", "_OSC"),
            ("virtio", "blk", "interrupts", "req.1"),
            ("scsi", "virtio-scsi", "vendor", "QEMU"),
        ] {
            let values = facts.0.get(&(area, item.to_owned())).and_then(|fields| fields.get(field));
            assert!(values.is_some_and(|values| values.contains(value)), "{area}/{item}/{field}: {values:?}");
        }
    }
}
