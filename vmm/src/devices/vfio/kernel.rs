//! Opens VFIO devices, and implements [`backend`](super::backend) on them.
//!
//! `vfio-ioctls` sets up the container, the groups and the regions. Region accesses, resets and interrupts use the
//! descriptor directly, because the crate discards their errors and cannot change a single vector.

use std::fs::{self, File};
use std::io;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use rustix::mm::{MapFlags, ProtFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use vfio_bindings::bindings::vfio as sys;
use vfio_ioctls::{VfioContainer, VfioDevice, VfioError, VfioRegionInfoCap};
use vm_memory::MmapRegion;
use vmm_control::{PciDeviceConfig, VmmConfig};
use vmm_sys_util::eventfd::EventFd;

use super::backend::{DeviceBackend, Iommu, IrqKind};
use super::device::HostDevice;
use super::dma::{DmaSpace, parse_reserved_regions};
use super::{Passthrough, PassthroughError};
use crate::sandbox::vfio_requests::{VFIO_DEVICE_RESET, VFIO_DEVICE_SET_IRQS};

/// Opens the guest's devices, if it has any. Call it before entering the sandbox, while the process has one thread.
pub(crate) fn open(config: &VmmConfig) -> Result<Option<Arc<Passthrough>>, PassthroughError> {
    if config.pci_devices.is_empty() {
        return Ok(None);
    }
    let host_error = |operation| move |source| PassthroughError::Host { operation, source };
    raise_memlock_limit(config.max_memory_bytes()).map_err(host_error("raise RLIMIT_MEMLOCK"))?;
    let container = Arc::new(VfioContainer::new(None).map_err(PassthroughError::Container)?);
    let (mut devices, mut reserved_ranges) = (Vec::new(), Vec::new());
    for device in &config.pci_devices {
        devices.push(open_device(device, &container)?);
        let regions = fs::read_to_string(device.sysfs_path.join("iommu_group/reserved_regions"));
        reserved_ranges
            .extend(parse_reserved_regions(&regions.map_err(host_error("read the IOMMU's reserved regions"))?));
    }
    let groups = open_groups().map_err(host_error("find the open IOMMU groups"))?;
    let dma = DmaSpace::new(container, reserved_ranges, devices.len() > 1);
    Ok(Some(Passthrough::new(devices, dma, groups)))
}

/// Pinned pages count as locked memory, and the sandbox has no CAP_IPC_LOCK.
fn raise_memlock_limit(guest_bytes: u64) -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Memlock);
    let Some(required_bytes) = current.map(|current| current.saturating_add(guest_bytes)) else { return Ok(()) };
    let limit = Rlimit { current: Some(required_bytes), maximum: maximum.map(|maximum| maximum.max(required_bytes)) };
    Ok(setrlimit(Resource::Memlock, limit)?)
}

fn open_device(config: &PciDeviceConfig, container: &Arc<VfioContainer>) -> Result<HostDevice, PassthroughError> {
    let path = &config.sysfs_path;
    let device = VfioDevice::new(path, Arc::clone(container) as _, false).map_err(|error| PassthroughError::Open {
        id: config.id.clone(),
        path: path.display().to_string(),
        cause: error.to_string(),
        advice: advice_for(&error),
    })?;
    // SAFETY: `device` owns the descriptor.
    let file = unsafe { BorrowedFd::borrow_raw(device.as_raw_fd()) }.try_clone_to_owned();
    let file = file.map_err(|source| PassthroughError::Host { operation: "duplicate a descriptor", source })?.into();
    HostDevice::new(config, Arc::new(KernelDevice { device: ManuallyDrop::new(device), file }), is_mediated(path))
}

/// `vfio-pci` and its variant drivers, such as `mlx5_vfio_pci`, write the command register to the hardware. Any other
/// driver may emulate it, also on a PCI function.
pub(super) fn is_mediated(device: &Path) -> bool {
    let driver = fs::read_link(device.join("driver")).unwrap_or_default();
    let name = driver.file_name().unwrap_or_default().to_string_lossy().replace('_', "-");
    !(name.ends_with("vfio-pci") && driver.parent().is_some_and(|it| it.ends_with("bus/pci/drivers")))
}

fn advice_for(error: &VfioError) -> &'static str {
    match error {
        VfioError::InvalidPath => "check that the device exists and that the host's IOMMU is enabled",
        VfioError::OpenGroup(cause, _) if cause.raw_os_error() == Some(libc::EBUSY) => {
            "stop the process that uses its IOMMU group"
        }
        VfioError::GroupViable => "unbind the other devices of its IOMMU group from their host drivers",
        VfioError::ContainerSetIOMMU(_) => "check that the host has interrupt remapping, and see its kernel log",
        _ => "check that it is bound to vfio-pci, and see the host's kernel log",
    }
}

/// Duplicates the descriptors of the groups, which each new KVM VM needs. `vfio-ioctls` does not expose them, and a
/// group cannot be opened twice.
fn open_groups() -> io::Result<Vec<OwnedFd>> {
    let numeric_name = |path: &Path| path.file_name()?.to_str()?.parse::<RawFd>().ok();
    let mut groups = Vec::new();
    for entry in fs::read_dir("/proc/self/fd")? {
        let link = entry?.path();
        let target = fs::read_link(&link)?;
        if target.parent() == Some(Path::new("/dev/vfio")) && numeric_name(&target).is_some() {
            groups.extend(numeric_name(&link));
        }
    }
    // SAFETY: the container owns the descriptors, and no other thread exists that could close them.
    groups.into_iter().map(|fd| unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()).collect()
}

struct KernelDevice {
    /// Closed by the exit of the process. Its destructor reads sysfs, which the sandbox forbids.
    device: ManuallyDrop<VfioDevice>,
    file: File,
}

impl KernelDevice {
    fn file_offset(&self, region: u8, offset: u64, len: usize) -> io::Result<u64> {
        match offset.checked_add(len as u64).is_some_and(|end| end <= self.region_size(region)) {
            true => Ok(self.device.get_region_offset(region.into()) + offset),
            false => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    fn set_irqs(&self, flags: u32, kind: IrqKind, first_vector: usize, events: &[Option<&EventFd>]) -> io::Result<()> {
        let bytes = size_of::<sys::vfio_irq_set>() + events.len() * size_of::<RawFd>();
        let mut request = vec![bytes as u32, flags, kind as u32, first_vector as u32, events.len() as u32];
        request.extend(events.iter().map(|event| event.map_or(-1, AsRawFd::as_raw_fd) as u32));
        // SAFETY: `request` is a `vfio_irq_set` with its data, and the kernel only reads it.
        match unsafe { libc::ioctl(self.file.as_raw_fd(), VFIO_DEVICE_SET_IRQS.into(), request.as_ptr()) } {
            0 => Ok(()),
            ..0 => Err(io::Error::last_os_error()),
            available => Err(io::Error::other(format!("the host has only {available} free interrupt vectors"))),
        }
    }
}

impl DeviceBackend for KernelDevice {
    fn region_size(&self, region: u8) -> u64 {
        self.device.get_region_size(region.into())
    }

    fn mappable_areas(&self, region: u8) -> Vec<Range<u64>> {
        if self.device.get_region_flags(region.into()) & sys::VFIO_REGION_INFO_FLAG_MMAP == 0 {
            return Vec::new();
        }
        for capability in self.device.get_region_caps(region.into()) {
            if let VfioRegionInfoCap::SparseMmap(sparse) = capability {
                return sparse.areas.iter().map(|area| area.offset..area.offset.saturating_add(area.size)).collect();
            }
        }
        std::iter::once(0..self.region_size(region)).collect()
    }

    fn mmap(&self, region: u8, area: Range<u64>) -> io::Result<MmapRegion> {
        let bytes = (area.end - area.start) as usize;
        let offset = self.file_offset(region, area.start, bytes)?;
        let (protection, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED);
        // SAFETY: the kernel chooses a free address, and the mapping is never removed.
        unsafe {
            let start = rustix::mm::mmap(std::ptr::null_mut(), bytes, protection, flags, &self.file, offset)?;
            MmapRegion::build_raw(start.cast(), bytes, protection.bits() as i32, flags.bits() as i32)
        }
        .map_err(io::Error::other)
    }

    fn read(&self, region: u8, offset: u64, data: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(data, self.file_offset(region, offset, data.len())?)
    }

    fn write(&self, region: u8, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_all_at(data, self.file_offset(region, offset, data.len())?)
    }

    fn reset(&self) -> io::Result<()> {
        // SAFETY: the request has no argument.
        if unsafe { libc::ioctl(self.file.as_raw_fd(), VFIO_DEVICE_RESET.into(), 0) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            // ENOTTY is also the result of a reset that timed out.
            Some(libc::EINVAL) => Err(io::ErrorKind::Unsupported.into()),
            _ => Err(error),
        }
    }

    fn has_intx(&self) -> bool {
        self.device.get_irq_info(IrqKind::Intx as u32).is_some_and(|info| info.count > 0)
    }

    fn set_triggers(&self, kind: IrqKind, first_vector: usize, triggers: &[Option<&EventFd>]) -> io::Result<()> {
        self.set_irqs(sys::VFIO_IRQ_SET_DATA_EVENTFD | sys::VFIO_IRQ_SET_ACTION_TRIGGER, kind, first_vector, triggers)
    }

    fn set_intx_unmask(&self, unmask: &EventFd) -> io::Result<()> {
        let flags = sys::VFIO_IRQ_SET_DATA_EVENTFD | sys::VFIO_IRQ_SET_ACTION_UNMASK;
        self.set_irqs(flags, IrqKind::Intx, 0, &[Some(unmask)])
    }

    fn disable_interrupts(&self, kind: IrqKind) -> io::Result<()> {
        self.set_irqs(sys::VFIO_IRQ_SET_DATA_NONE | sys::VFIO_IRQ_SET_ACTION_TRIGGER, kind, 0, &[])
    }
}

impl Iommu for VfioContainer {
    unsafe fn map(&self, iova: u64, bytes: u64, host: *mut u8) -> io::Result<()> {
        // SAFETY: the caller guarantees that devices may write to the range.
        unsafe { self.vfio_dma_map(iova, bytes as usize, host) }.map_err(io::Error::other)
    }

    fn unmap(&self, iova: u64, bytes: u64) -> io::Result<()> {
        self.vfio_dma_unmap(iova, bytes as usize).map_err(io::Error::other)
    }
}
