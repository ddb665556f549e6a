//! The probe guest: a sandboxed VMM, started as hostd starts it, in which SeaBIOS boots a boot sector from a virtio
//! disk. The boot sector copies itself to the next sector, reports the result on the serial port, and powers off.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use serde_json::{Value, json};
use tokio::process::Command;
use vmm_control::{ExitReason, ExitReport};

use super::subprocess::{self, DISK_PATH};

const BOOT_SIGNATURE: [u8; 2] = [0x55, 0xaa];
const OPCODE_MOV_AL: u8 = 0xb0;
const OPCODE_OUT_DX_AL: u8 = 0xee;

/// Has the run directory. `TMPDIR` is ignored, because the sandbox user may have no access to it.
pub(crate) const TEMPORARY_DIRECTORY: &str = "/tmp";

/// The first ID above the range that hostd assigns to guests, so the probe shares no user with one.
const SANDBOX_UID: u32 = 0x7800_0000;
const SECTOR_BYTES: usize = 512;
const DISK_BYTES: usize = 1 << 20;

/// The boot sector prints this, followed by `0` if its write succeeded and `1` if not.
const MARKER: &str = "probe:";

fn boot_sector() -> [u8; SECTOR_BYTES] {
    // The BIOS loads the sector at 0x7c00, and passes the number of the boot drive in DL.
    const WRITE_SECTOR_CODE: &[&[u8]] = &[
        &[0x31, 0xc0],       // xor ax, ax
        &[0x8e, 0xd8],       // mov ds, ax
        &[0xbe, 0x00, 0x7d], // mov si, 0x7c00 + PACKET_OFFSET
        &[0xb8, 0x00, 0x43], // mov ax, 0x4300: extended write
        &[0xcd, 0x13],       // int 0x13: sets the carry flag on an error
        &[0xfa],             // cli: the timer interrupt would print BIOS output in between
        &[0xba, 0xf8, 0x03], // mov dx, 0x3f8: COM1
    ];
    const POWER_OFF_CODE: &[&[u8]] = &[
        &[0x0f, 0x92, 0xc0], // setc al
        &[0x04, b'0'],       // add al, '0'
        &[0xee],             // out dx, al
        &[0xba, 0x04, 0x06], // mov dx, 0x604: ACPI PM1a control
        &[0xb8, 0x00, 0x20], // mov ax, 0x2000: power off
        &[0xef],             // out dx, ax
        &[0xf4, 0xeb, 0xfd], // hlt, forever
    ];
    // The disk address packet: its size, one sector, from 0000:7c00, to LBA 1.
    const DISK_ADDRESS_PACKET: [u8; 16] = [16, 0, 1, 0, 0x00, 0x7c, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
    const PACKET_OFFSET: usize = 0x100;
    // mov al, BYTE; out dx, al. Neither changes the carry flag.
    let print_marker_code: Vec<u8> = MARKER.bytes().flat_map(|byte| [OPCODE_MOV_AL, byte, OPCODE_OUT_DX_AL]).collect();
    let code = [WRITE_SECTOR_CODE.concat(), print_marker_code, POWER_OFF_CODE.concat()].concat();
    let mut sector = [0; SECTOR_BYTES];
    sector[..code.len()].copy_from_slice(&code);
    sector[PACKET_OFFSET..][..DISK_ADDRESS_PACKET.len()].copy_from_slice(&DISK_ADDRESS_PACKET);
    sector[SECTOR_BYTES - 2..].copy_from_slice(&BOOT_SIGNATURE);
    sector
}

/// Creates the guest's disk as an unlinked file in `directory`.
pub(crate) async fn create_disk(directory: &Path) -> io::Result<File> {
    let directory = directory.to_owned();
    subprocess::run_blocking(move || {
        if !fs::metadata(&directory)?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let mut contents = boot_sector().to_vec();
        contents.resize(DISK_BYTES, 0);
        let mut file = tempfile::tempfile_in(&directory)?;
        file.write_all(&contents)?;
        file.sync_all()?;
        // On a shared file system, the VMM rejects a disk that any other descriptor has open for writing.
        File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
    })
    .await
}

/// Boots the guest from a disk of [`create_disk`].
pub(crate) async fn boot(vmm: &Path, bios: &Path, disk: File) -> Result<(), String> {
    let run_dir = tempfile::Builder::new().prefix("quorate-host-check-").tempdir_in(TEMPORARY_DIRECTORY);
    let run_dir = run_dir.map_err(|error| format!("cannot create a directory in {TEMPORARY_DIRECTORY}: {error}"))?;
    let mut command = prepare_vmm_command(vmm, bios, run_dir.path())
        .map_err(|error| format!("cannot prepare the VMM's run directory: {error}"))?;
    let output = subprocess::run(&mut command, Some(&disk)).await;
    let output = output.map_err(|error| format!("cannot run the guest: {error}"))?;
    match ExitReport::read(run_dir.path()).map_err(|error| error.to_string())? {
        Some(ExitReport { reason: ExitReason::GuestPoweredOff, .. }) => {}
        // After a fault, the other lines are a register dump.
        Some(ExitReport { detail, .. }) => {
            return Err(format!("the VMM stopped: {}", detail.lines().next().unwrap_or("it was terminated")));
        }
        None => {
            let log = String::from_utf8_lossy(&output.stderr);
            return Err(format!("the VMM failed with {}: {}", output.status, log.lines().last().unwrap_or_default()));
        }
    }
    let console = fs::read(run_dir.path().join("console.log")).unwrap_or_default();
    match String::from_utf8_lossy(&console).split_once(MARKER) {
        Some((_, result)) if result.starts_with('0') => verify_write(disk).await,
        Some(_) => Err("the guest got an I/O error when it wrote to its disk".to_owned()),
        None => Err("the guest powered off without a report on its serial port".to_owned()),
    }
}

fn prepare_vmm_command(vmm: &Path, bios: &Path, run_dir: &Path) -> io::Result<Command> {
    let config_file = run_dir.join("config.json");
    fs::write(&config_file, config(bios, run_dir).to_string())?;
    let mut command = Command::new(vmm);
    command.args(["run", "--sandbox", "--config"]).arg(config_file).arg("--control").arg(run_dir.join("control.sock"));
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(run_dir, Some(SANDBOX_UID), Some(SANDBOX_UID))?;
        command.arg(format!("--user={SANDBOX_UID}"));
    }
    Ok(command)
}

/// A `VmmConfig`, in which all other fields have their defaults.
fn config(bios: &Path, run_dir: &Path) -> Value {
    const ID: &str = "0c4ec4ed-0000-4000-8000-000000000001";
    json!({
        "vm": ID,
        "name": "host-check",
        "epoch": 1,
        "machine": "q-bios-2",
        "vcpus": 1,
        "memory_bytes": 32 << 20,
        "firmware": {"code": bios},
        // By default, an I/O error would pause the guest until the timeout.
        "disks": [{"id": "probe", "path": DISK_PATH, "on_error": "report"}],
        "identity": {"uuid": ID},
        "release": "operator",
        "started_marker": run_dir.join("started"),
        "run_dir": run_dir,
    })
}

async fn verify_write(disk: File) -> Result<(), String> {
    let read = subprocess::run_blocking(move || {
        let mut sector = [0; SECTOR_BYTES];
        disk.read_exact_at(&mut sector, SECTOR_BYTES as u64).map(|()| sector)
    });
    match read.await.map_err(|error| format!("cannot read the guest's disk: {error}"))? == boot_sector() {
        true => Ok(()),
        false => Err("the disk does not contain the data that the guest wrote".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use vmm_control::{OnError, VmmConfig};

    use super::*;

    #[test]
    fn the_vmm_accepts_the_configuration() {
        let config =
            VmmConfig::parse(config(Path::new("/bios"), Path::new("/tmp/run")).to_string().as_bytes()).unwrap();
        assert_eq!(config.disks[0].on_error, OnError::Report);
    }

    #[tokio::test]
    async fn the_disk_is_unlinked_and_not_open_for_writing() {
        let directory = tempfile::tempdir().unwrap();
        let disk = create_disk(directory.path()).await.unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(disk.write_at(b"x", 0).is_err());
        assert!(verify_write(disk).await.unwrap_err().contains("does not contain"), "no guest has run");
    }
}
