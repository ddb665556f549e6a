//! A fake of VFIO and KVM that panics where the kernel would fail the guest, and a PCI bus with its device.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use vm_memory::MmapRegion;
use vmm_control::{MachineType, PciDeviceConfig};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::Passthrough;
use super::backend::{DeviceBackend, GuestVm, Iommu, IrqKind};
use super::device::HostDevice;
use super::dma::{DmaSpace, parse_reserved_regions};
use crate::interrupt::fake::FakeMsi;
use crate::interrupt::{InterruptError, MsiSink, MsiVectors};
use crate::machine::MachineError;
use crate::machine::layout::{ECAM_BASE, ECAM_BUSES, Layout};
use crate::memory::{self, GuestMemory};
use crate::pci::{PciAddress, PciBus, PciMap, Topology};
use crate::sync::locked;

/// BAR 0 has 64 bits, BAR 2 has I/O ports, and BAR 3 has 64 bits and is prefetchable and sparse.
const REGION_SIZES: [u64; 8] = [0x8000, 0, 8, 64 << 30, 0, 0, 0x800, 0x1000];
pub(super) const BAR0: u64 = 0xc000_0000;
pub(super) const BAR3: u64 = 128 << 30;
pub(super) const PORTS: u16 = 0x2008;
/// The 256 entries in BAR 0.
pub(super) const MSIX_TABLE: Range<u64> = 0x2000..0x3000;

/// A multi-function, integrated NVMe controller with pin C.
const CONFIG_DWORDS: &[(usize, u32)] = &[
    (0x00, 0x0010_1b36),
    (0x04, 0x0010_0000),
    (0x08, 0x0108_0202),
    (0x0c, 0x0080_0000),
    (0x10, 0xfe80_0004),
    (0x18, 0x0000_c001),
    (0x1c, 0x0000_000c),
    (0x34, 0x40),
    (0x3c, 0x030b),
    // Power management; MSI with four maskable vectors; MSI-X; PCI Express with function level reset.
    (0x40, 0x0003_5001),
    (0x50, 0x0184_7005),
    (0x70, 0x00ff_8011),
    (0x74, 0x2000),
    (0x78, 0x3000),
    (0x80, 0x0092_0010),
    (0x84, 0x1000_0000),
    // SR-IOV, then a serial number.
    (0x100, 0x1401_0010),
    (0x10c, 0x0008_0008),
    (0x140, 0x0001_0003),
];

/// The guest's writes that assign the BARs and enable the device.
pub(super) const SETUP: [(u16, u32); 4] =
    [(0x10, BAR0 as u32), (0x18, PORTS as u32), (0x20, (BAR3 >> 32) as u32), (0x04, 7)];

#[derive(Default)]
pub(super) struct Hardware {
    pub config: Vec<u8>,
    pub is_mediated: bool,
    pub reserved_regions: &'static str,
    pub has_no_reset: bool,
    pub ignores_commands: bool,
    pub fails_to_unmap: bool,
    pub resets: u32,
    /// Region, offset and data.
    pub bar_writes: Vec<(u8, u64, Vec<u8>)>,
    pub touched_msix_table: bool,
    pub irq: Option<IrqKind>,
    pub triggers: Vec<Option<EventFd>>,
    pub intx_gsi: Option<u32>,
    /// Sizes by address.
    pub iommu: BTreeMap<u64, u64>,
    pub slots: BTreeMap<u64, u64>,
    /// Set if the device stopped decoding while it had a slot.
    pub revoked_a_slot: bool,
    pub routes: Vec<Weak<FakeRoute>>,
}

impl Hardware {
    pub(crate) fn nvme() -> Self {
        let mut config = vec![0; 0x1000];
        CONFIG_DWORDS.iter().for_each(|(at, value)| config[*at..][..4].copy_from_slice(&value.to_le_bytes()));
        Self { config, ..Self::default() }
    }

    pub(crate) fn is_bus_master(&self) -> bool {
        self.config[4] & 4 != 0
    }

    /// A mediated device ignores its command register.
    pub(crate) fn can_dma(&self) -> bool {
        (self.is_mediated || self.is_bus_master()) && !self.iommu.is_empty()
    }

    fn access(&mut self, region: u8, offset: u64, len: usize) {
        let end = offset + len as u64;
        assert!(end <= REGION_SIZES[usize::from(region)]);
        self.touched_msix_table |= region == 0 && offset < MSIX_TABLE.end && end > MSIX_TABLE.start;
    }
}

fn insert_range(ranges: &mut BTreeMap<u64, u64>, base: u64, bytes: u64) -> io::Result<()> {
    assert!((base | bytes).is_multiple_of(4096));
    if ranges.iter().any(|(other_base, size)| base < other_base + size && *other_base < base + bytes) {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    ranges.insert(base, bytes);
    Ok(())
}

struct FakeKernel(Mutex<Hardware>);

impl DeviceBackend for FakeKernel {
    fn region_size(&self, region: u8) -> u64 {
        REGION_SIZES[usize::from(region)]
    }

    fn mappable_areas(&self, region: u8) -> Vec<Range<u64>> {
        let area = if region == 3 { 0x800..0x3800 } else { 0..self.region_size(region) };
        vec![area]
    }

    fn mmap(&self, _region: u8, area: Range<u64>) -> io::Result<MmapRegion> {
        MmapRegion::new((area.end - area.start) as usize).map_err(io::Error::other)
    }

    fn read(&self, region: u8, offset: u64, data: &mut [u8]) -> io::Result<()> {
        let mut hardware = locked(&self.0);
        hardware.access(region, offset, data.len());
        match region {
            7 => data.copy_from_slice(&hardware.config[offset as usize..][..data.len()]),
            3 => return Err(io::ErrorKind::Other.into()),
            _ => data.fill(region),
        }
        Ok(())
    }

    fn write(&self, region: u8, offset: u64, data: &[u8]) -> io::Result<()> {
        let hardware = &mut *locked(&self.0);
        hardware.access(region, offset, data.len());
        match (region, offset) {
            (7, 4) if hardware.ignores_commands => {}
            (7, _) => hardware.config[offset as usize..][..data.len()].copy_from_slice(data),
            _ => hardware.bar_writes.push((region, offset, data.to_vec())),
        }
        let is_decoding = hardware.config[4] & 2 != 0 && hardware.config[0x44] & 3 == 0;
        hardware.revoked_a_slot |= !is_decoding && !hardware.slots.is_empty();
        Ok(())
    }

    fn reset(&self) -> io::Result<()> {
        let mut hardware = locked(&self.0);
        if hardware.has_no_reset {
            return Err(io::ErrorKind::Unsupported.into());
        }
        hardware.resets += 1;
        Ok(())
    }

    fn has_intx(&self) -> bool {
        true
    }

    fn set_triggers(&self, kind: IrqKind, first: usize, triggers: &[Option<&EventFd>]) -> io::Result<()> {
        let mut hardware = locked(&self.0);
        match hardware.irq.replace(kind) {
            Some(enabled) => assert_eq!(enabled, kind),
            None => hardware.triggers.resize_with(first + triggers.len(), || None),
        }
        for (index, trigger) in triggers.iter().enumerate() {
            hardware.triggers[first + index] = trigger.map(EventFd::try_clone).transpose()?;
        }
        Ok(())
    }

    fn set_intx_unmask(&self, _unmask: &EventFd) -> io::Result<()> {
        assert_eq!(locked(&self.0).irq, Some(IrqKind::Intx));
        Ok(())
    }

    fn disable_interrupts(&self, kind: IrqKind) -> io::Result<()> {
        let mut hardware = locked(&self.0);
        assert_eq!(hardware.irq.take(), Some(kind));
        hardware.triggers.clear();
        Ok(())
    }
}

impl Iommu for FakeKernel {
    unsafe fn map(&self, iova: u64, bytes: u64, _host: *mut u8) -> io::Result<()> {
        insert_range(&mut locked(&self.0).iommu, iova, bytes)
    }

    fn unmap(&self, iova: u64, bytes: u64) -> io::Result<()> {
        let mut hardware = locked(&self.0);
        if hardware.fails_to_unmap {
            return Err(io::ErrorKind::Other.into());
        }
        assert_eq!(hardware.iommu.remove(&iova), Some(bytes));
        Ok(())
    }
}

impl GuestVm for FakeKernel {
    unsafe fn map_bar(&self, base: u64, area: &MmapRegion) -> io::Result<()> {
        insert_range(&mut locked(&self.0).slots, base, area.size() as u64)
    }

    fn unmap_bar(&self, base: u64) -> io::Result<()> {
        assert!(locked(&self.0).slots.remove(&base).is_some());
        Ok(())
    }

    fn connect_intx(&self, gsi: u32, _trigger: &EventFd, _resample: &EventFd) -> io::Result<()> {
        assert_eq!(locked(&self.0).intx_gsi.replace(gsi), None);
        Ok(())
    }

    fn disconnect_intx(&self, gsi: u32, _trigger: &EventFd) -> io::Result<()> {
        assert_eq!(locked(&self.0).intx_gsi.take(), Some(gsi));
        Ok(())
    }
}

pub(super) struct FakeRoute {
    irqfd: EventFd,
    message: Mutex<Option<(u64, u32)>>,
}

impl MsiSink for FakeKernel {
    fn allocate(&self, _vectors: u16) -> Result<Arc<dyn MsiVectors>, InterruptError> {
        let irqfd = EventFd::new(EFD_NONBLOCK).map_err(InterruptError::EventFd)?;
        let route = Arc::new(FakeRoute { irqfd, message: Mutex::default() });
        locked(&self.0).routes.push(Arc::downgrade(&route));
        Ok(route)
    }
}

impl MsiVectors for FakeRoute {
    fn configure(&self, _index: u16, address: u64, data: u32, masked: bool) -> Result<(), InterruptError> {
        *locked(&self.message) = (!masked).then_some((address, data));
        Ok(())
    }

    fn trigger(&self, _index: u16) -> Result<(), InterruptError> {
        self.irqfd.write(1).map_err(InterruptError::Deliver)
    }

    fn irqfd(&self, _index: u16) -> Option<&EventFd> {
        Some(&self.irqfd)
    }
}

/// A machine with 64 MiB of RAM, SMRAM, and the device `card` in slot 1.
pub(crate) struct VfioFixture {
    pub passthrough: Arc<Passthrough>,
    pub bus: Arc<PciBus>,
    kernel: Arc<FakeKernel>,
    _memory: GuestMemory,
}

impl VfioFixture {
    pub(crate) fn new() -> Self {
        Self::with(Hardware::nvme()).unwrap()
    }

    pub(super) fn with(hardware: Hardware) -> Result<Self, MachineError> {
        let (is_mediated, reserved) = (hardware.is_mediated, parse_reserved_regions(hardware.reserved_regions));
        let kernel = Arc::new(FakeKernel(Mutex::new(hardware)));
        let config = PciDeviceConfig { id: "card".into(), slot: 1, sysfs_path: "/card".into() };
        let device = HostDevice::new(&config, kernel.clone(), is_mediated)?;
        Self::boot(Passthrough::new(vec![device], DmaSpace::new(kernel.clone(), reserved, true), Vec::new()), kernel)
    }

    fn boot(passthrough: Arc<Passthrough>, kernel: Arc<FakeKernel>) -> Result<Self, MachineError> {
        let layout = Layout::for_machine(MachineType::QUefi3, 64 << 20, 64 << 20).with_smm(true);
        let memory = memory::allocate(&layout, None)?;
        let [mmio32, mmio64] = layout.pci_windows().map(|window| window.base..window.end());
        let map = PciMap { ecam_base: ECAM_BASE, ecam_buses: ECAM_BUSES, mmio32, mmio64 };
        let mut topology = Topology::new(map, FakeMsi::new())?;
        passthrough.attach_to(&mut topology, kernel.clone(), &(kernel.clone() as _), (&memory, &layout))?;
        let bus = topology.build();
        // The root port gets bus 1 and wide windows.
        for (register, value) in [(0x18, 0x01_0100u32), (0x1c, 0xf010), (0x20, 0xfe00_c000), (0x2c, 0x7f), (0x04, 7)] {
            bus.config_write(PciAddress::on_root_bus(4), register, &value.to_le_bytes());
        }
        Ok(Self { passthrough, bus, kernel, _memory: memory })
    }

    /// Resets the guest, and checks that the old machine leaves nothing behind.
    pub(crate) fn reboot(self) -> Self {
        self.passthrough.detach();
        {
            let hardware = self.hardware();
            assert!(hardware.iommu.is_empty() && hardware.slots.is_empty());
            assert_eq!((hardware.irq, hardware.intx_gsi), (None, None));
            assert!(hardware.routes.iter().all(|route| route.strong_count() == 0));
        }
        Self::boot(self.passthrough, self.kernel).unwrap()
    }

    pub(super) fn hardware(&self) -> MutexGuard<'_, Hardware> {
        locked(&self.kernel.0)
    }

    pub(crate) fn address() -> PciAddress {
        PciAddress::new(1, 0, 0).unwrap()
    }

    pub(crate) fn read(&self, register: u16) -> u32 {
        let mut data = [0; 4];
        self.bus.config_read(Self::address(), register, &mut data);
        u32::from_le_bytes(data)
    }

    pub(crate) fn write(&self, register: u16, value: u32) {
        self.bus.config_write(Self::address(), register, &value.to_le_bytes());
    }

    pub(crate) fn enabled(self) -> Self {
        SETUP.iter().for_each(|(register, value)| self.write(*register, *value));
        self
    }

    pub(crate) fn raise(&self, vector: usize) {
        if let Some(Some(trigger)) = self.hardware().triggers.get(vector) {
            trigger.write(1).unwrap();
        }
    }

    /// The messages that KVM would have injected since the last call.
    pub(crate) fn delivered(&self) -> Vec<(u64, u32)> {
        let take = |route: Arc<FakeRoute>| locked(&route.message).filter(|_| route.irqfd.read().is_ok());
        self.hardware().routes.iter().filter_map(Weak::upgrade).filter_map(take).collect()
    }
}
