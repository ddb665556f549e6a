//! Encrypted volumes: cryptsetup formats them as LUKS2, and opens them as dm-crypt devices (ADR 92).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use statemachine::storage::{DomainId, VolumeId};

use crate::loop_device::LoopDevice;
use crate::mapper::DMSETUP;
use crate::program::Program;
use crate::system::{BlockDevice, System};
use crate::{PathContext, Result};

const CRYPTSETUP: Program = Program { name: "cryptsetup", package: distro::Package::Cryptsetup };
/// The passphrase has 256 random bits, so stretching it would only delay each start and snapshot.
const KEY_DERIVATION: [&str; 2] = ["--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"];
/// Unlike `-`, this can be read twice.
const STANDARD_INPUT: &str = "/proc/self/fd/0";
const SECTOR_BYTES: u64 = 512;

/// Where a host gets the passphrases of encrypted volumes.
pub trait DomainKeys: Send + Sync {
    /// With `may_create`, a domain that has no key gets one.
    fn passphrase(&self, domain: DomainId, may_create: bool) -> Result<String>;
}

impl std::fmt::Debug for dyn DomainKeys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("DomainKeys")
    }
}

/// hostd serializes the commands on a volume, and cryptsetup's locks would not exclude other hosts anyway.
fn cryptsetup(action: &str, input: &str) -> Result<Command> {
    let input = common::program::stdin_from_bytes(input.as_bytes()).io_context("write", Path::new("a passphrase"))?;
    let mut command = CRYPTSETUP.command();
    command.args([action, "--batch-mode", "--disable-locks"]).stdin(input);
    Ok(command)
}

/// Writes a header with a new random volume key to a file or device.
pub(crate) fn format(container: &Path, id: VolumeId, passphrase: &str) -> Result {
    let mut command = cryptsetup("luksFormat", passphrase)?;
    // Larger sectors would change the block size that a guest can use.
    command.args(["--type=luks2", "--cipher=aes-xts-plain64", "--key-size=512", "--sector-size=512"]);
    command.args(KEY_DERIVATION).args(["--luks2-metadata-size=16k", "--key-file", STANDARD_INPUT]);
    command.arg(format!("--offset={}", id.header_bytes() / SECTOR_BYTES)).arg(format!("--uuid={id}")).arg(container);
    CRYPTSETUP.execute(&mut command).map(drop)
}

/// For the copy of a volume from another domain.
pub(crate) fn change_passphrase(container: &Path, old: &str, new: &str) -> Result {
    let mut command = cryptsetup("luksChangeKey", &format!("{old}{new}"))?;
    command.args(KEY_DERIVATION).args(["--key-file", STANDARD_INPUT]);
    command.arg(format!("--keyfile-size={}", old.len())).arg(format!("--new-keyfile-offset={}", old.len()));
    CRYPTSETUP.execute(command.arg(container).arg(STANDARD_INPUT)).map(drop)
}

/// What holds the header and the ciphertext of a volume.
#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    pub(crate) path: &'a Path,
    /// Not taken from `stat`, which fails during an outage: cryptsetup would attach the file without direct I/O.
    pub(crate) is_file: bool,
    /// The part to open, with the header. A device must have exactly this size.
    pub(crate) size_bytes: u64,
}

/// The open encrypted volumes of one domain on this host. The packaged `56-quorate.rules` covers their names.
#[derive(Debug)]
pub(crate) struct CryptDevices {
    prefix: String,
    /// When each device was last requested.
    last_requested: BTreeMap<VolumeId, Instant>,
}

impl CryptDevices {
    /// `owner` is a directory of this hostd, so that it never closes the devices of another on the same machine.
    pub(crate) fn new(owner: &Path, domain: DomainId) -> CryptDevices {
        let hash = blake3::hash(&[owner.as_os_str().as_encoded_bytes(), domain.0.as_bytes()].concat());
        let prefix = format!("quorate_luks_{}_", HEXLOWER.encode(&hash.as_bytes()[..8]));
        CryptDevices { prefix, last_requested: BTreeMap::new() }
    }

    fn name(&self, id: VolumeId) -> String {
        format!("{}{id}", self.prefix)
    }

    /// Not cached, because the kernel reuses the number of a removed device.
    fn devices(&self) -> impl Iterator<Item = (VolumeId, BlockDevice)> {
        let devices = System::host().devices().into_iter();
        devices.filter_map(|it| Some((it.attribute("dm/name").strip_prefix(&self.prefix)?.parse().ok()?, it)))
    }

    fn find(&self, id: VolumeId) -> Option<BlockDevice> {
        self.devices().find(|(it, _)| *it == id).map(|(_, device)| device)
    }

    pub(crate) fn is_open(&self, id: VolumeId) -> bool {
        self.find(id).is_some()
    }

    /// Opens a container, or extends its device. Never shrinks that, because the caller's state may be older than that
    /// of a merge or a guest.
    pub(crate) fn open(
        &mut self,
        id: VolumeId,
        Container { path: container, is_file, size_bytes }: Container<'_>,
        passphrase: impl FnOnce() -> Result<String>,
    ) -> Result<PathBuf> {
        self.last_requested.insert(id, Instant::now());
        let (name, image_bytes) = (self.name(id), size_bytes.saturating_sub(id.header_bytes()));
        match self.find(id) {
            Some(device) if device.size_bytes() >= image_bytes => return Ok(device.node()),
            Some(device) => {
                for backing_device in device.slaves().iter().filter(|_| is_file) {
                    // Refreshes the length that NFS has cached.
                    std::fs::File::open(container).io_context("open", container)?;
                    LoopDevice::open(backing_device.node())?.extend(size_bytes)?;
                }
                CRYPTSETUP.execute(cryptsetup("resize", "")?.args(["--disable-keyring", &name]))?;
            }
            None => {
                let mut command = cryptsetup("open", &passphrase()?)?;
                let loop_device = is_file.then(|| LoopDevice::attach(container, size_bytes)).transpose()?;
                // With the volume key in the kernel's keyring, each extension would need the passphrase.
                command.args(["--type=luks2", "--disable-keyring", "--key-file", STANDARD_INPUT]);
                CRYPTSETUP.execute(command.arg(loop_device.as_ref().map_or(container, |it| &it.node)).arg(&name))?;
            }
        }
        match self.find(id) {
            Some(device) if device.size_bytes() >= image_bytes => Ok(device.node()),
            _ => Err(CRYPTSETUP.error(format!("{} does not hold {image_bytes} bytes", container.display()))),
        }
    }

    /// Fails while the device is open, unless the removal `is_deferred`. Unlike cryptsetup, dmsetup does not read the
    /// storage, which may hang.
    pub(crate) fn close(&mut self, id: VolumeId, is_deferred: bool) -> Result {
        if self.is_open(id) {
            let mut command = DMSETUP.command();
            DMSETUP.execute(command.arg("remove").args(is_deferred.then_some("--deferred")).arg(self.name(id)))?;
        }
        self.last_requested.remove(&id);
        Ok(())
    }

    /// Closes the devices that were not requested for `idle` and are not `kept`.
    pub(crate) fn close_idle(&mut self, idle_timeout: Duration, should_keep: &dyn Fn(VolumeId) -> bool) {
        for id in self.devices().map(|(id, _)| id).filter(|id| !should_keep(*id)).collect::<Vec<_>>() {
            let is_idle = self.last_requested.entry(id).or_insert_with(Instant::now).elapsed() >= idle_timeout;
            if is_idle && self.close(id, false).is_err() {
                self.last_requested.insert(id, Instant::now());
            }
        }
    }
}
