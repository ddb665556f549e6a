//! Takes PCI functions from the host's drivers, creates mediated devices, and undoes both.
//!
//! A claim is a file in the run directory that is written before the change, so that a later hostd can undo it. A
//! reboot ends both. A device without a claim is never changed back.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use common::atomic_file::{AtomicFile, Fsync};
use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use statemachine::VmId;
use statemachine::state::{BookedDevice, DeviceBooking, HardwareId};

use super::host_use::DevicesInUse;
use super::inventory::{pci_id, vfs_of};
use super::system::{System, has_vfio_driver, link_name, list_directory, read, read_count, read_hex};

const PROG_IF_BITS: u32 = 8;

const VFIO_PCI: &str = "vfio-pci";
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
const PCI_BRIDGE_CLASS: u32 = 0x0604;
/// Replaces a guest's MAC address where the driver rejects all zeros.
const UNUSED_MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 0);

/// What must be undone for one device.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Claim {
    is_rebound: bool,
    /// The driver that the function had before.
    driver: Option<String>,
    /// The PF's interface and the VF's index, if the VF has a guest's MAC address and VLAN.
    vf: Option<(String, u16)>,
}

/// Exclusive access to the claims of this host.
pub(super) struct Claims<'a> {
    system: &'a dyn System,
    directory: PathBuf,
    _lock: File,
}

/// The same for every start of the VM, so that a repeated claim finds the device.
fn mdev_uuid(vm: VmId, booking: &DeviceBooking) -> String {
    let mut bytes = [0; 16];
    let name = format!("{vm} {} {}", booking.id, booking.device);
    blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}

/// The names of the claims that a booking needs.
pub(super) fn claim_names(vm: VmId, booking: &DeviceBooking) -> Vec<String> {
    match &booking.device {
        BookedDevice::Pci { group, .. } => group.clone(),
        BookedDevice::Mdev { .. } => vec![mdev_uuid(vm, booking)],
        BookedDevice::Usb { .. } => Vec::new(),
    }
}

impl<'a> Claims<'a> {
    pub(super) fn lock(system: &'a dyn System, run_dir: &Path, timeout: Duration) -> Result<Claims<'a>, String> {
        let directory = run_dir.join("host-devices");
        let opened = fs::create_dir_all(&directory).and_then(|()| File::open(&directory));
        let lock_error = |error: std::io::Error| format!("cannot lock {}: {error}", directory.display());
        let (lock, deadline) = (opened.map_err(lock_error)?, Instant::now() + timeout);
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(Claims { system, directory, _lock: lock }),
                Err(TryLockError::Error(error)) => return Err(lock_error(error)),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => std::thread::sleep(LOCK_POLL_INTERVAL),
                Err(TryLockError::WouldBlock) => {
                    return Err(format!(
                        "another change of the host's PCI devices has not finished after {} s; check the host's \
                         kernel log for a hung driver",
                        timeout.as_secs()
                    ));
                }
            }
        }
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        list_directory(&self.directory)
    }

    fn get(&self, name: &str) -> Claim {
        serde_json::from_str(&read(&self.directory.join(name))).unwrap_or_default()
    }

    fn set(&self, name: &str, claim: &Claim) -> Result<(), String> {
        let path = self.directory.join(name);
        let written = AtomicFile::new(&path, Fsync::Nothing).write_with(|file| Ok(serde_json::to_writer(file, claim)?));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    /// Whether a process has the device. Unbinding it would block until that process exits.
    fn is_open(&self, device: &Path) -> bool {
        let group = link_name(&device.join("iommu_group"));
        group.is_some_and(|group| self.system.is_busy(&self.system.path("dev/vfio").join(group)))
    }

    /// Prepares a PCI or mediated device for the VMM, and returns its directory in sysfs.
    pub(super) fn claim(
        &self,
        host_use: &DevicesInUse,
        vm: VmId,
        booking: &DeviceBooking,
    ) -> Result<Option<PathBuf>, String> {
        match &booking.device {
            BookedDevice::Pci { address, hardware_id, group, vf, nic } => {
                self.check_group(host_use, address, *hardware_id, group)?;
                group.iter().try_for_each(|member| self.bind_to_vfio(member))?;
                // The previous guest's VLAN must not reach one that gets the VF as a plain PCI device.
                self.clear_vf(address)?;
                if let Some((vf, nic)) = vf.as_ref().zip(nic.as_ref()) {
                    self.set(address, &Claim { vf: Some((nic.pf_interface.clone(), vf.index)), ..self.get(address) })?;
                    self.system.configure_vf(&nic.pf_interface, vf.index, nic.mac, nic.vlan)?;
                }
                Ok(Some(self.system.pci_path(address)))
            }
            BookedDevice::Mdev { parent, mdev_type, .. } => {
                let uuid = mdev_uuid(vm, booking);
                self.set(&uuid, &Claim::default())?;
                if !self.system.mdev_path(&uuid).exists() {
                    self.system.write(&self.system.mdev_types_path(parent).join(mdev_type).join("create"), &uuid)?;
                }
                Ok(Some(self.system.mdev_path(&uuid)))
            }
            BookedDevice::Usb { .. } => Ok(None),
        }
    }

    /// The booking follows a report, which may be older than a mount, a new address or a reboot with other cards.
    fn check_group(
        &self,
        host_use: &DevicesInUse,
        address: &str,
        id: HardwareId,
        booked: &[String],
    ) -> Result<(), String> {
        let device = self.system.pci_path(address);
        let mut members = list_directory(&device.join("iommu_group/devices"));
        members.retain(|it| {
            read_hex(&self.system.pci_path(it).join("class")).is_none_or(|it| it >> PROG_IF_BITS != PCI_BRIDGE_CLASS)
        });
        if pci_id(&device) != Some(id) || members != booked.iter().cloned().collect() {
            return Err(format!("{address} or its IOMMU group has changed; check `quorate host devices`"));
        }
        if self.is_open(&device) {
            return Err(format!("another process has the IOMMU group of {address}; stop that process"));
        }
        members.iter().try_for_each(|member| host_use.ensure_unused(self.system, &self.system.pci_path(member)))
    }

    fn bind_to_vfio(&self, address: &str) -> Result<(), String> {
        let device = self.system.pci_path(address);
        if has_vfio_driver(&device) {
            return Ok(());
        }
        if !self.driver_path(VFIO_PCI).exists() {
            self.system.load_vfio_pci();
        }
        if !self.driver_path(VFIO_PCI).exists() {
            return Err("cannot load the kernel module vfio-pci; run `modprobe vfio-pci` to see why".to_owned());
        }
        let claim = self.get(address);
        // After an interrupted attempt, only the claim knows the driver.
        let driver = claim.driver.or_else(|| link_name(&device.join("driver")));
        self.set(address, &Claim { is_rebound: true, driver, vf: claim.vf })?;
        self.rebind(address, VFIO_PCI, Some(VFIO_PCI))
    }

    fn driver_path(&self, name: &str) -> PathBuf {
        self.system.path("sys/bus/pci/drivers").join(name)
    }

    fn rebind(&self, address: &str, driver_override: &str, driver: Option<&str>) -> Result<(), String> {
        let device = self.system.pci_path(address);
        self.system.write(&device.join("driver_override"), driver_override)?;
        if device.join("driver").exists() {
            self.system.write(&device.join("driver/unbind"), address)?;
        }
        driver.map_or(Ok(()), |driver| self.system.write(&self.driver_path(driver).join("bind"), address))
    }

    /// A VF that kept the MAC address would receive the frames of the guest, wherever that runs next.
    fn clear_vf(&self, address: &str) -> Result<(), String> {
        let mut claim = self.get(address);
        let Some((interface, index)) = claim.vf.take() else { return Ok(()) };
        let set_mac = |mac| self.system.configure_vf(&interface, index, mac, None);
        set_mac(MacAddr::zero()).or_else(|_| set_mac(UNUSED_MAC))?;
        self.set(address, &claim)
    }

    /// Returns all other devices to the host, except those that a VMM still has. Returns the errors.
    pub(super) fn release_except(&self, retained_names: &BTreeSet<String>) -> Vec<String> {
        self.names().difference(retained_names).filter_map(|name| self.release(name).err()).collect()
    }

    fn release(&self, name: &str) -> Result<(), String> {
        let (function, mdev) = (self.system.pci_path(name), self.system.mdev_path(name));
        if self.is_open(&function) || self.is_open(&mdev) {
            return Ok(());
        }
        if mdev.exists() {
            self.system.write(&mdev.join("remove"), "1")?;
        } else if function.exists() {
            self.clear_vf(name)?;
            let claim = self.get(name);
            // If a driver of the host has the device again, it may be in use.
            let has_host_driver = function.join("driver").exists() && !has_vfio_driver(&function);
            match (claim.is_rebound, has_host_driver) {
                (false, _) => {}
                (true, true) => self.system.write(&function.join("driver_override"), "")?,
                (true, false) => {
                    self.rebind(name, "", claim.driver.as_deref().filter(|it| self.driver_path(it).exists()))?
                }
            }
        }
        let path = self.directory.join(name);
        fs::remove_file(&path).map_err(|error| format!("cannot remove {}: {error}", path.display()))
    }

    /// The kernel changes the number only from or to 0, which removes every VF.
    pub(super) fn set_vf_count(&self, host_use: &DevicesInUse, address: &str, count: u16) -> Result<(), String> {
        let pf = self.system.pci_path(address);
        let attribute = pf.join("sriov_numvfs");
        // Each attempt resets the NIC, which may carry the host's heartbeats, so a failed one is not repeated.
        let failure_file = self.directory.with_file_name(format!("vf-count-failure-{address}"));
        let has_count = read_count(&attribute) == count;
        let describe_failure = |cause: String| format!("cannot set the number of VFs of {address} to {count}: {cause}");
        match read(&failure_file) {
            error if !has_count && error.starts_with(&describe_failure(String::new())) => return Err(error),
            _ => drop(fs::remove_file(&failure_file)),
        }
        if has_count {
            return Ok(());
        }
        let claimed = self.names();
        for (_, vf) in vfs_of(&pf) {
            if claimed.contains(&vf) || self.is_open(&self.system.pci_path(&vf)) {
                return Err(describe_failure(format!("a guest has {vf}; stop that guest")));
            }
            host_use.ensure_unused(self.system, &self.system.pci_path(&vf)).map_err(describe_failure)?;
        }
        let written = [0, count].iter().try_for_each(|step| self.system.write(&attribute, &step.to_string()));
        written.map_err(|cause| {
            let error =
                describe_failure(format!("{cause}; check SR-IOV in the firmware, then reboot or set another number"));
            // Without a driver nothing was reset, and one may still be loading.
            if pf.join("driver").exists() && !has_vfio_driver(&pf) {
                let _ = fs::write(&failure_file, &error);
            }
            error
        })
    }
}
