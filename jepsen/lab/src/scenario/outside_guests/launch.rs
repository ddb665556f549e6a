//! Runs the steps of one guest inside a host, first under the VMM and then under QEMU.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::manifest::{Manifest, NicModel, Step};
use super::report::{Transcript, Transcripts};
use crate::scenario::benchmark::console::ConsoleInput;
use crate::scenario::benchmark::devices::Tap;
use crate::scenario::benchmark::migration::migrate_guest;
use crate::scenario::benchmark::peer::{self, EPOCHS, Hypervisor};
use crate::scenario::q35;

/// On the host's disk, because tmpfs does not support O_DIRECT.
pub(crate) const IMAGES: &str = "/var/lib/quorate/outside-guests";
/// A copy of the guest's disk, so that both programs start with the same content.
const DISK_PATH: &str = "/var/lib/quorate/outside-guest.disk";
const UUID: &str = "0c1f6a52-7d0e-4b7b-8a55-3f2b9e6d41c7";
const MAC: &str = "52:54:00:77:00:6d";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// QEMU's names for the enlightenments in `vmm/src/cpu/hyperv.rs`.
const ENLIGHTENMENTS: &str = ",hv-runtime,hv-time,hv-synic,hv-stimer,hv-vapic,hv-vpindex,hv-frequencies,hv-crash,\
                              hv-tlbflush,hv-relaxed,hv-ipi,hv-spinlocks=0xfff";

/// Returns the [`Transcripts`] as JSON.
pub(crate) fn run(name: &str) -> Result<String> {
    let manifest = Manifest::load(Path::new(IMAGES), name)?;
    let (vmm, qemu) = (record_transcript(Hypervisor::Vmm, &manifest)?, record_transcript(Hypervisor::Q35, &manifest)?);
    Ok(serde_json::to_string(&Transcripts { vmm, qemu })?)
}

fn image_path(name: &str) -> PathBuf {
    Path::new(IMAGES).join(name)
}

fn record_transcript(peer: Hypervisor, manifest: &Manifest) -> Result<Transcript> {
    if let Some(disk) = &manifest.sata_disk {
        std::fs::copy(image_path(disk), DISK_PATH).with_context(|| format!("copy {disk}"))?;
    }
    let (mut process, mut transcript) = (GuestProcess::start(peer, manifest, false)?, Transcript::default());
    for step in &manifest.steps {
        let started = Instant::now();
        let result = match step {
            Step::Expect(text) => process.expect(text, Duration::from_secs(manifest.timeout_s)),
            Step::Send(text) => process.send(peer, text),
            Step::Migrate => {
                let source = std::mem::replace(&mut process, GuestProcess::start(peer, manifest, true)?);
                let migrated = migrate_guest(peer, source.directory.path(), process.directory.path());
                source.finish(&mut transcript);
                migrated.map(drop)
            }
        };
        transcript.log += &format!("{step:?} took {:.1?}\n", started.elapsed());
        if let Err(error) = result {
            transcript.error = Some(format!("{error:#}"));
            break;
        }
        transcript.completed_steps += 1;
    }
    process.finish(&mut transcript);
    Ok(transcript)
}

/// A VMM or QEMU process, which is killed on drop.
struct GuestProcess {
    child: Child,
    directory: tempfile::TempDir,
    keyboard: Option<ConsoleInput>,
    /// The end of the last match in the console log.
    matched_bytes: usize,
}

impl GuestProcess {
    fn start(peer: Hypervisor, manifest: &Manifest, is_incoming: bool) -> Result<Self> {
        let directory = tempfile::tempdir().context("create a run directory")?;
        let (path, mut taps) = (directory.path(), Vec::new());
        let mut command = if peer == Hypervisor::Vmm {
            let mut command = q35::launch::vmm_command(path, &vmm_config(path, manifest), &mut taps)?;
            command.args(is_incoming.then_some("--incoming"));
            command
        } else {
            qemu_command(path, manifest, is_incoming, &mut taps)?
        };
        let log = File::create(path.join("log")).context("create a log file")?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("start {command:?}"))?;
        Ok(Self { child, directory, keyboard: None, matched_bytes: 0 })
    }

    /// Empty until the process has created the file.
    fn console(&self) -> Vec<u8> {
        std::fs::read(peer::console_log(self.directory.path())).unwrap_or_default()
    }

    fn expect(&mut self, text: &str, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let exit = self.child.try_wait().context("check the guest's process")?;
            let console = self.console();
            let unread = console.get(self.matched_bytes..).unwrap_or_default();
            if let Some(start) = memchr::memmem::find(unread, text.as_bytes()) {
                self.matched_bytes += start + text.len();
                return Ok(());
            }
            if let Some(status) = exit {
                bail!("the process exited ({status}) before the guest printed {text:?}");
            }
            ensure!(Instant::now() < deadline, "the guest did not print {text:?} within {} s", timeout.as_secs());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn send(&mut self, peer: Hypervisor, text: &str) -> Result<()> {
        let keyboard = self.keyboard.take().map_or_else(|| ConsoleInput::connect(peer, self.directory.path()), Ok)?;
        self.keyboard.insert(keyboard).type_text(text)
    }

    fn finish(self, transcript: &mut Transcript) {
        transcript.console.push_str(&String::from_utf8_lossy(&self.console()));
        transcript.log.push_str(&std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default());
    }
}

impl Drop for GuestProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn vmm_config(directory: &Path, manifest: &Manifest) -> Value {
    let model = if manifest.nested { "host-nested" } else { "host" };
    let mut config = json!({
        "vm": UUID, "name": "outside", "epoch": EPOCHS[0], "identity": {"uuid": UUID},
        "machine": "q-bios-3", "vcpus": manifest.vcpus, "memory_bytes": manifest.memory_mib << 20,
        "cpu": {"model": model, "sockets": 1, "cores": manifest.vcpus, "threads": 1},
        "firmware": {"code": "/usr/share/seabios/bios-256k.bin", "vga_bios": "/usr/share/seabios/vgabios-stdvga.bin"},
        "boot_order": ["cd", "disk"],
        "release": "operator", "started_marker": peer::started_marker(directory, EPOCHS[0]), "run_dir": directory,
    });
    if manifest.hyperv {
        config["os"] = "windows".into();
    }
    if let Some(name) = &manifest.cdrom {
        config["cdroms"] = json!([{"id": "cd", "medium": {"name": name, "path": image_path(name)}}]);
    }
    if manifest.sata_disk.is_some() {
        config["disks"] = json!([{"id": "disk", "serial": "disk", "path": DISK_PATH, "bus": "sata"}]);
    }
    config["nics"] = match manifest.nic {
        None => json!([]),
        Some(NicModel::Virtio) => json!([{"id": "lan", "mac": MAC}]),
        Some(NicModel::E1000e) => json!([{"id": "lan", "mac": MAC, "model": "e1000e"}]),
    };
    config
}

fn qemu_command(directory: &Path, manifest: &Manifest, is_incoming: bool, taps: &mut Vec<Tap>) -> Result<Command> {
    let mut command = peer::qemu_without_devices("q35", directory, is_incoming);
    let nesting = if manifest.nested { "" } else { ",svm=off,vmx=off" };
    let hyperv = if manifest.hyperv { ENLIGHTENMENTS } else { "" };
    let direct_timers = if manifest.hyperv && manifest.nested { ",hv-stimer-direct" } else { "" };
    command.arg("-cpu").arg(format!("host{nesting}{hyperv}{direct_timers}"));
    command.args(["-smp", &manifest.vcpus.to_string(), "-m", &manifest.memory_mib.to_string()]);
    // Like the VMM's BIOS machines: no system management mode, and BIOS output on the serial line.
    command.args(["-machine", "smm=off,graphics=off", "-uuid", UUID, "-device", "VGA,addr=1"]);
    if let Some(name) = &manifest.cdrom {
        command.arg("-drive").arg(format!("if=none,id=cd,format=raw,readonly=on,file={}", image_path(name).display()));
        command.args(["-device", "ide-cd,bus=ide.0,drive=cd,bootindex=1"]);
    }
    if manifest.sata_disk.is_some() {
        command.arg("-drive").arg(format!("if=none,id=disk,format=raw,cache=none,file={DISK_PATH}"));
        command.args(["-device", "pcie-root-port,id=port0,chassis=1", "-device", "ich9-ahci,bus=port0,id=sata"]);
        command.args(["-device", "ide-hd,bus=sata.0,drive=disk,serial=disk,bootindex=2"]);
    }
    if let Some(model) = manifest.nic {
        let device = match model {
            NicModel::Virtio => "virtio-net-pci",
            NicModel::E1000e => "e1000e",
        };
        let tap = Tap::create()?;
        command.arg("-netdev").arg(format!("tap,id=lan,fd={}", tap.inheritable_fd()?));
        command.args(["-device", "pcie-root-port,id=port1,chassis=2"]);
        command.arg("-device").arg(format!("{device},bus=port1,netdev=lan,mac={MAC},romfile="));
        taps.push(tap);
    }
    Ok(command)
}
