//! The compared programs and their command lines for the same guest.

use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::json;

use super::super::guest::{INITRD, KERNEL};
use crate::machine::EMULATOR;

pub(crate) const RAM_MIB: u64 = 192;
const UUID: &str = "6f2d1a34-5b1c-4f0e-9d3a-0a4f5e7b8c9d";
const MAC: &str = "52:54:00:77:00:64";
const CMDLINE: &str = "console=ttyS0 quiet address=10.77.0.100/24";
/// Epochs of a guest: where it starts, and where it is moved to.
pub(crate) const EPOCHS: [u64; 2] = [1, 2];

/// The vmm, and QEMU by machine type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Hypervisor {
    Vmm,
    Pc,
    Q35,
    Microvm,
}

/// One process: which guest, where its files are, what it gets from the host.
pub(crate) struct LaunchSpec<'a> {
    pub vcpus: u32,
    /// Of its own, and empty.
    pub directory: &'a Path,
    pub disk: &'a Path,
    pub tap: RawFd,
    /// The guest comes from another process.
    pub incoming: bool,
}

/// The guest's serial output.
pub(crate) fn console_log(directory: &Path) -> PathBuf {
    directory.join("console.log")
}

/// The control socket of a vmm, the monitor of a QEMU.
pub(crate) fn control_socket(directory: &Path) -> PathBuf {
    directory.join("control")
}

/// Where a QEMU's serial line is, for typing.
pub(crate) fn serial_socket(directory: &Path) -> PathBuf {
    directory.join("serial")
}

/// Where a QEMU waits for its guest.
pub(crate) fn incoming_socket(directory: &Path) -> PathBuf {
    directory.join("incoming")
}

pub(crate) fn started_marker(directory: &Path, epoch: u64) -> PathBuf {
    directory.join(format!("started-{epoch}"))
}

impl Hypervisor {
    pub(crate) const ALL: [Self; 4] = [Self::Vmm, Self::Pc, Self::Q35, Self::Microvm];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Vmm => "vmm",
            Self::Pc => "pc",
            Self::Q35 => "q35",
            Self::Microvm => "microvm",
        }
    }

    pub(crate) fn command(self, launch: &LaunchSpec<'_>) -> Result<Command> {
        match self {
            Self::Vmm => vmm_command(launch),
            Self::Pc => Ok(qemu_command("pc", launch)),
            Self::Q35 => Ok(qemu_command("q35", launch)),
            // With PCI, as the guest has no driver for the other kind of virtio.
            Self::Microvm => Ok(qemu_command("microvm,pcie=on", launch)),
        }
    }
}

fn vmm_command(launch: &LaunchSpec<'_>) -> Result<Command> {
    let directory = launch.directory;
    let config = json!({
        "vm": UUID,
        "name": "beside",
        "epoch": EPOCHS[0],
        "machine": "q-direct-1",
        "vcpus": launch.vcpus,
        "memory_bytes": RAM_MIB << 20,
        "kernel": KERNEL,
        "initrd": INITRD,
        "cmdline": CMDLINE,
        "disks": [{"id": "disk", "path": launch.disk}],
        "nics": [{"id": "lan", "mac": MAC}],
        "identity": {"uuid": UUID},
        "release": "operator",
        "started_marker": started_marker(directory, EPOCHS[0]),
        "run_dir": directory,
    });
    let path = directory.join("config.json");
    std::fs::write(&path, config.to_string()).with_context(|| format!("write {}", path.display()))?;
    let mut command = Command::new("/usr/bin/vmm");
    command.arg("run").arg("--config").arg(path).arg("--control").arg(control_socket(directory));
    command.arg("--tap-fd").arg(format!("lan={}", launch.tap));
    if launch.incoming {
        command.arg("--incoming");
    }
    Ok(command)
}

/// QEMU with its serial line, its monitor and its migration socket in `directory`.
pub(crate) fn qemu_without_devices(machine: &str, directory: &Path, is_incoming: bool) -> Command {
    let path = |path: PathBuf| path.display().to_string();
    let log = path(console_log(directory));
    let mut command = Command::new(format!("/usr/bin/{EMULATOR}"));
    command.args(["-L", "/usr/share/qemu", "-nodefaults", "-no-user-config", "-display", "none"]);
    command.args(["-machine", machine, "-accel", "kvm"]);
    let socket = format!("socket,id=serial,path={},server=on,wait=off,logfile={log}", path(serial_socket(directory)));
    command.args(["-chardev", &socket, "-serial", "chardev:serial"]);
    command.arg("-qmp").arg(format!("unix:{},server=on,wait=off", path(control_socket(directory))));
    if is_incoming {
        command.arg("-incoming").arg(format!("unix:{}", path(incoming_socket(directory))));
    }
    command
}

/// No device but those of the machine type, the serial line, the disk and the network card: a vmm's guest has a few more.
fn qemu_command(machine: &str, launch: &LaunchSpec<'_>) -> Command {
    let disk = launch.disk.display();
    let mut command = qemu_without_devices(machine, launch.directory, launch.incoming);
    command.args(["-cpu", "host", "-m", &RAM_MIB.to_string()]);
    command.args(["-smp", &launch.vcpus.to_string(), "-kernel", KERNEL, "-initrd", INITRD, "-append", CMDLINE]);
    let drive = format!("driver=host_device,node-name=disk,filename={disk},cache.direct=on,aio=io_uring");
    command.args(["-blockdev", &drive, "-device", "virtio-blk-pci,drive=disk"]);
    command.arg("-netdev").arg(format!("tap,id=lan,fd={}", launch.tap));
    command.arg("-device").arg(format!("virtio-net-pci,netdev=lan,mac={MAC},romfile="));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_programs_get_the_same_guest() {
        let directory = tempfile::tempdir().expect("a directory");
        let launch =
            LaunchSpec { vcpus: 2, directory: directory.path(), disk: Path::new("/dev/loop7"), tap: 9, incoming: true };
        for peer in Hypervisor::ALL {
            let command = peer.command(&launch).expect("a command");
            let mut arguments: Vec<String> =
                command.get_args().map(|word| word.to_string_lossy().into_owned()).collect();
            arguments.extend(std::fs::read_to_string(directory.path().join("config.json")));
            for word in [KERNEL, INITRD, CMDLINE, "/dev/loop7", MAC, "incoming"] {
                assert!(
                    arguments.iter().any(|argument| argument.contains(word)),
                    "{peer:?} lacks {word}: {arguments:?}"
                );
            }
            std::fs::remove_file(directory.path().join("config.json")).ok();
        }
    }
}
