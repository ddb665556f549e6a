//! The PCI topology and bus: function addresses, and routing of accesses to BARs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::bar::BarRange;
use super::host_bridge::{self, FixedFunction, SmmControl};
use super::intx::IntxLines;
use super::profile::{MAX_SLOTS_VERSION_2, PciProfile};
use super::root_port::{self, IO_PORT_RANGE, RootPort};
use super::slot::Removal;
use super::{NoSlotEvents, PciAddress, PciError, PciFunction, SharedFunction, SlotEvents};
use crate::interrupt::MsiSink;
use crate::machine::layout::{AddressRange, FOUR_GIB};
use crate::sync::locked;

/// The root ports that every machine has: one per device number between the reserved devices and the fixed functions.
pub const MAX_SLOTS: u8 = 24;
/// Only on machines with firmware.
pub const GRAPHICS_DEVICE: u8 = 1;
/// Only on machines with firmware and a tablet.
pub const USB_DEVICE: u8 = 2;
/// Device number of slot 0's root port.
pub const FIRST_SLOT_DEVICE: u8 = 3;
/// Device numbers of functions on bus 0 that are part of the root complex: never plugged, never moved.
pub const FIRST_FIXED_DEVICE: u8 = FIRST_SLOT_DEVICE + MAX_SLOTS;
pub const WATCHDOG_DEVICE: u8 = 0x1b;
pub const RNG_DEVICE: u8 = 0x1c;
pub const BALLOON_DEVICE: u8 = 0x1d;
pub const CDROM_DEVICE: u8 = 0x1e;
pub const LAST_FIXED_DEVICE: u8 = CDROM_DEVICE;
pub(crate) const HOST_BRIDGE: PciAddress = PciAddress::on_root_bus(0);
const LPC_BRIDGE: PciAddress = PciAddress::on_root_bus(0x1f);
const _: () = assert!(FIRST_FIXED_DEVICE == WATCHDOG_DEVICE);
/// Each slot and each fixed device has an equal share of both memory windows, by its device number.
pub(super) const WINDOW_SHARE_COUNT: u8 = LAST_FIXED_DEVICE + 1 - FIRST_SLOT_DEVICE;
/// One share of the 32-bit window.
pub(super) const SHARE_OF_WINDOW_32: u64 = 2 << 20;

/// PCI regions in the guest's address space. They depend on the machine type and the maximum memory, never on the host.
#[derive(Debug, Clone)]
pub struct PciMap {
    /// Base of ECAM, aligned to its size (1 MiB a bus).
    pub ecam_base: u64,
    /// 64, 128 or 256.
    pub ecam_buses: u16,
    /// For 32-bit BARs, below 4 GiB, 2 MiB a slot or fixed device.
    pub mmio32: Range<u64>,
    /// For 64-bit prefetchable BARs, shared evenly between the slots and the fixed devices.
    pub mmio64: Range<u64>,
}

impl PciMap {
    pub fn ecam_bytes(&self) -> u64 {
        u64::from(self.ecam_buses) << 20
    }

    fn check(&self) -> Result<(), PciError> {
        let shares = u64::from(WINDOW_SHARE_COUNT);
        let reason = if !matches!(self.ecam_buses, 64 | 128 | 256) {
            "ECAM must cover 64, 128 or 256 buses"
        } else if !self.ecam_base.is_multiple_of(self.ecam_bytes())
            || self.ecam_base.checked_add(self.ecam_bytes()).is_none()
        {
            "ECAM must be aligned to its size"
        } else if self.mmio32.end > 1 << 32 || !self.mmio32.start.is_multiple_of(1 << 20) {
            "the 32-bit window must be below 4 GiB and aligned to 1 MiB"
        } else if !self.mmio64.start.is_multiple_of(1 << 20) {
            "the 64-bit window must be aligned to 1 MiB"
        } else if self.mmio32.end.saturating_sub(self.mmio32.start) < SHARE_OF_WINDOW_32 * shares {
            "the 32-bit window needs 2 MiB per slot or fixed device"
        } else if self.mmio64.end.saturating_sub(self.mmio64.start) < shares << 20 {
            "the 64-bit window needs 1 MiB per slot or fixed device"
        } else {
            return Ok(());
        };
        Err(PciError::BadMap {
            reason,
            ecam_base: self.ecam_base,
            mmio32: self.mmio32.clone(),
            mmio64: self.mmio64.clone(),
        })
    }

    /// Whether firmware manages the 32-bit window, which then also contains ECAM.
    pub(super) fn serves_firmware(&self) -> bool {
        self.mmio32.contains(&self.ecam_base)
    }

    fn contains(&self, range: &BarRange) -> bool {
        [&self.mmio32, &self.mmio64].iter().any(|window| range.base >= window.start && range.last() < window.end)
    }
}

/// Builder for a [`PciBus`].
pub struct Topology {
    map: PciMap,
    msi: Arc<dyn MsiSink>,
    root: BTreeMap<PciAddress, Arc<dyn PciFunction>>,
    /// The number of root ports.
    slots: u8,
    /// The INTx lines of a version 2 machine's root ports.
    port_lines: Option<Arc<IntxLines>>,
    events: Arc<dyn SlotEvents>,
    forwards_io_ports: bool,
    /// The slots that forward I/O ports even if the others do not.
    io_slots: Vec<u8>,
}

impl Topology {
    /// Host bridge and LPC bridge, with every slot and every fixed device free.
    pub fn new(map: PciMap, msi: Arc<dyn MsiSink>) -> Result<Self, PciError> {
        map.check()?;
        let mut root: BTreeMap<PciAddress, Arc<dyn PciFunction>> = BTreeMap::new();
        root.insert(HOST_BRIDGE, Arc::new(host_bridge(&map)));
        root.insert(LPC_BRIDGE, Arc::new(FixedFunction::lpc_bridge(map.serves_firmware())));
        let events = Arc::new(NoSlotEvents);
        Ok(Self {
            map,
            msi,
            root,
            slots: MAX_SLOTS,
            port_lines: None,
            events,
            forwards_io_ports: false,
            io_slots: Vec::new(),
        })
    }

    /// Selects the root ports of a version 2 machine, which only firmware can program. Call it before adding slots.
    pub(crate) fn use_version_2(&mut self, slots: u8, lines: Arc<IntxLines>) {
        (self.slots, self.port_lines) = (slots.min(MAX_SLOTS_VERSION_2), Some(lines));
    }

    pub(crate) fn profile(&self) -> PciProfile {
        PciProfile { is_version_2: self.port_lines.is_some(), is_transitional: self.forwards_io_ports }
    }

    /// Enables I/O port forwarding for the slots that are added after this call.
    pub fn enable_io_forwarding(&mut self) {
        self.forwards_io_ports = true;
    }

    /// Enables I/O port forwarding for one slot, before it is added. The I/O space suffices for only a few root ports.
    pub(crate) fn forward_io_ports_to(&mut self, slot: u8) {
        self.io_slots.push(slot);
    }

    /// Adds the system management mode registers to both bridges.
    pub fn offer_smm(&mut self, switches: &Arc<dyn SmmControl>) {
        let host = host_bridge(&self.map).with_smram(Arc::clone(switches));
        let lpc = FixedFunction::lpc_bridge(self.map.serves_firmware()).with_smi_lock(Arc::clone(switches));
        self.root.insert(HOST_BRIDGE, Arc::new(host));
        self.root.insert(LPC_BRIDGE, Arc::new(lpc));
    }

    /// Sets the event receiver for the slots that are added after this call.
    pub fn set_slot_events(&mut self, events: Arc<dyn SlotEvents>) {
        self.events = events;
    }

    /// A root port with `device` in it. Returns the device's address after [`PciBus::program`].
    pub fn add_root_port_device(&mut self, slot: u8, device: Arc<dyn PciFunction>) -> Result<PciAddress, PciError> {
        self.add_port(slot, Some(device))
    }

    /// A root port with an empty slot, for hot plug.
    pub fn add_root_port(&mut self, slot: u8) -> Result<(), PciError> {
        self.add_port(slot, None).map(|_| ())
    }

    /// Adds a function on bus 0, at a device number that is reserved for fixed functions.
    pub fn add_fixed(&mut self, device: u8, function: Arc<dyn PciFunction>) -> Result<PciAddress, PciError> {
        if !matches!(device, GRAPHICS_DEVICE | USB_DEVICE | FIRST_FIXED_DEVICE..=LAST_FIXED_DEVICE) {
            return Err(PciError::NotAFixedDevice { device });
        }
        let address = PciAddress::on_root_bus(device);
        if self.root.contains_key(&address) {
            return Err(PciError::FixedDeviceTaken { device });
        }
        self.root.insert(address, function);
        Ok(address)
    }

    /// Adds the remaining root ports, so that any slot supports hot plug and addresses do not depend on the number of
    /// devices.
    pub fn add_empty_root_ports(&mut self) -> Result<(), PciError> {
        for slot in 0..self.slots {
            if !self.root.contains_key(&self.profile().port_address(slot)) {
                self.add_root_port(slot)?;
            }
        }
        Ok(())
    }

    fn add_port(&mut self, slot: u8, child: Option<Arc<dyn PciFunction>>) -> Result<PciAddress, PciError> {
        if slot >= self.slots {
            return Err(PciError::NoSuchSlot { slot });
        }
        let address = self.profile().port_address(slot);
        if self.root.contains_key(&address) {
            return Err(PciError::SlotTaken { slot });
        }
        let has_io_ports = self.forwards_io_ports || self.io_slots.contains(&slot);
        let port = RootPort::new(slot, has_io_ports, child, self.msi.allocate(1)?, Arc::clone(&self.events))?;
        let port = match &self.port_lines {
            Some(lines) => port.into_version_2(lines.pin(address.device()), has_io_ports)?,
            None => port,
        };
        self.root.insert(address, Arc::new(port));
        slot_address(slot).ok_or(PciError::NoSuchSlot { slot })
    }

    pub fn build(self) -> Arc<PciBus> {
        Arc::new(PciBus {
            ecam: AtomicU64::new(self.map.ecam_base),
            profile: self.profile(),
            has_io_slots: !self.io_slots.is_empty(),
            map: self.map,
            root: self.root,
            config_lock: Mutex::new(()),
            routes: RwLock::new(Vec::new()),
            io_routes: RwLock::new(Vec::new()),
        })
    }
}

fn host_bridge(map: &PciMap) -> FixedFunction {
    FixedFunction::host_bridge(map.ecam_base, map.ecam_buses, map.serves_firmware())
}

/// The bus number that a slot's port is given.
pub(super) fn secondary_bus(slot: u8) -> Result<u8, PciError> {
    if slot < MAX_SLOTS_VERSION_2 { Ok(slot + 1) } else { Err(PciError::NoSuchSlot { slot }) }
}

/// The address of the device in a slot, as numbered by [`PciBus::program`]. The guest may renumber buses.
pub fn slot_address(slot: u8) -> Option<PciAddress> {
    PciAddress::new(secondary_bus(slot).ok()?, 0, 0)
}

/// The hierarchy of a running guest.
pub struct PciBus {
    map: PciMap,
    /// The ECAM base address; 0 while ECAM is disabled.
    ecam: AtomicU64,
    root: BTreeMap<PciAddress, Arc<dyn PciFunction>>,
    /// One configuration access at a time, as on hardware; routes are recomputed under it.
    config_lock: Mutex<()>,
    routes: RwLock<Vec<Route>>,
    /// Routes for I/O ports.
    io_routes: RwLock<Vec<Route>>,
    profile: PciProfile,
    has_io_slots: bool,
}

#[derive(Clone)]
struct Route {
    range: BarRange,
    function: Arc<dyn PciFunction>,
}

impl Route {
    fn is_same(&self, other: &Route) -> bool {
        self.range == other.range && Arc::ptr_eq(&self.function, &other.function)
    }
}

impl PciBus {
    pub fn map(&self) -> &PciMap {
        &self.map
    }

    pub fn ecam(&self) -> Option<u64> {
        Some(self.ecam.load(Ordering::SeqCst)).filter(|base| *base != 0)
    }

    /// The function and register of an access to configuration space in memory.
    fn decode_ecam_address(&self, address: u64) -> Option<(PciAddress, u16)> {
        let offset = address.checked_sub(self.ecam()?)?;
        (offset < self.map.ecam_bytes()).then(|| PciAddress::from_ecam_offset(offset))
    }

    /// The smallest range above 4 GiB that covers all root port windows and BARs. UEFI leaves decoding off for a
    /// device without a driver, such as the balloon, so a BAR counts as soon as it has an address.
    pub fn assigned_range_above_4g(&self) -> Option<AddressRange> {
        let _guard = locked(&self.config_lock);
        let windows = self.root.values().filter_map(|function| function.bridge()).flat_map(|port| port.windows());
        let root_bars =
            self.root.values().flat_map(|function| function.assigned_bars()).map(|range| (range.base, range.last()));
        let ranges: Vec<(u64, u64)> = windows
            .map(|window| (window.base, window.last))
            .chain(root_bars)
            .filter(|(base, _)| *base >= FOUR_GIB)
            .collect();
        let (base, last) = (ranges.iter().map(|range| range.0).min()?, ranges.iter().map(|range| range.1).max()?);
        Some(AddressRange { base, size: last - base + 1 })
    }

    /// Functions on bus 0, in address order.
    pub fn root_functions(&self) -> impl Iterator<Item = (PciAddress, &Arc<dyn PciFunction>)> {
        self.root.iter().map(|(address, function)| (*address, function))
    }

    /// Whether a function with this device number on bus 0 is visible to the guest.
    pub fn has_device(&self, device: u8) -> bool {
        self.root.get(&PciAddress::on_root_bus(device)).is_some_and(|function| function.is_present())
    }

    pub(crate) fn profile(&self) -> PciProfile {
        self.profile
    }

    /// The bus behind the last root port.
    pub(crate) fn last_bus(&self) -> u8 {
        let ports = self.root.values().filter_map(|function| function.bridge());
        ports.filter(|port| port.is_present()).map(|port| port.slot() + 1).max().unwrap_or_default()
    }

    fn port(&self, slot: u8) -> Result<&RootPort, PciError> {
        let port = self.root.get(&self.profile.port_address(slot)).and_then(|function| function.bridge());
        port.filter(|port| port.slot() == slot && port.is_present()).ok_or_else(|| {
            if !(MAX_SLOTS..self.profile.max_ports()).contains(&slot) {
                return PciError::NoSuchSlot { slot };
            }
            let last_slot = MAX_SLOTS - 1;
            PciError::Rejected(format!(
                "cannot use slot {slot}: the guest started with slots 1 to {last_slot} only; restart the VM with the \
                 device to get more slots"
            ))
        })
    }

    /// Hot-plugs a device into an empty slot and notifies the guest.
    pub fn insert(&self, slot: u8, device: SharedFunction) -> Result<(), PciError> {
        let _guard = locked(&self.config_lock);
        self.port(slot)?.insert(device).map_err(|_| PciError::SlotTaken { slot })?;
        self.reroute();
        Ok(())
    }

    /// Requests that the guest release a slot's device. [`SlotEvents`] receives the response, if the guest ever
    /// responds.
    pub fn request_removal(&self, slot: u8) -> Result<(), PciError> {
        let _guard = locked(&self.config_lock);
        self.port(slot)?.request_removal();
        self.reroute();
        Ok(())
    }

    /// Removes a slot's device without the guest's cooperation. The returned device is reset and unmapped.
    pub fn force_remove(&self, slot: u8) -> Result<SharedFunction, PciError> {
        let _guard = locked(&self.config_lock);
        let device = self.port(slot)?.force_remove().ok_or(PciError::SlotEmpty { slot })?;
        self.reroute();
        Ok(device)
    }

    /// Whether a slot has a device, with power or without.
    pub fn is_occupied(&self, slot: u8) -> bool {
        self.port(slot).is_ok_and(RootPort::is_occupied)
    }

    /// Slots with a pending removal request.
    pub fn requested_removals(&self) -> Vec<u8> {
        let ports = self.root.values().filter_map(|function| function.bridge());
        ports.filter(|port| port.removal() != Removal::NotRequested).map(RootPort::slot).collect()
    }

    pub fn config_read(&self, address: PciAddress, register: u16, data: &mut [u8]) {
        let _guard = locked(&self.config_lock);
        match self.function(address) {
            Some(function) => function.config_read(register, data),
            None => data.fill(0xff),
        }
    }

    pub fn config_write(&self, address: PciAddress, register: u16, data: &[u8]) {
        let _guard = locked(&self.config_lock);
        if let Some(function) = self.function(address) {
            function.config_write(register, data);
            self.reroute();
        }
    }

    /// Reads from ECAM or a BAR. Unmapped addresses read as all ones.
    pub fn mmio_read(&self, address: u64, data: &mut [u8]) {
        if let Some((function, register)) = self.decode_ecam_address(address) {
            return self.config_read(function, register, data);
        }
        match route(&self.routes, address, data.len()) {
            Some((function, bar, offset)) => function.bar_read(bar, offset, data),
            None => data.fill(0xff),
        }
    }

    pub fn mmio_write(&self, address: u64, data: &[u8]) {
        if let Some((function, register)) = self.decode_ecam_address(address) {
            return self.config_write(function, register, data);
        }
        if let Some((function, bar, offset)) = route(&self.routes, address, data.len()) {
            function.bar_write(bar, offset, data);
        }
    }

    /// Whether functions can have I/O ports.
    pub(super) fn forwards_io_ports(&self) -> bool {
        self.profile.is_transitional || self.has_io_slots
    }

    pub fn port_read(&self, port: u16, data: &mut [u8]) {
        match route(&self.io_routes, port.into(), data.len()) {
            Some((function, bar, offset)) => function.bar_read(bar, offset, data),
            None => data.fill(0xff),
        }
    }

    pub fn port_write(&self, port: u16, data: &[u8]) {
        if let Some((function, bar, offset)) = route(&self.io_routes, port.into(), data.len()) {
            function.bar_write(bar, offset, data);
        }
    }

    /// Resets every function and reassigns resources.
    pub fn reset(&self) -> Result<(), PciError> {
        {
            let _guard = locked(&self.config_lock);
            for function in self.root.values() {
                function.reset();
            }
            self.reroute();
        }
        self.program()
    }

    /// The state of every function, by its address on bus 0.
    pub fn save(&self) -> Result<BTreeMap<String, serde_json::Value>, PciError> {
        let _guard = locked(&self.config_lock);
        let present_functions = self.root_functions().filter(|(_, function)| function.is_present());
        present_functions.map(|(address, function)| Ok((address.to_string(), function.save()?))).collect()
    }

    pub fn restore(&self, mut saved: BTreeMap<String, serde_json::Value>) -> Result<(), PciError> {
        let _guard = locked(&self.config_lock);
        for (address, function) in self.root_functions() {
            match saved.remove(&address.to_string()) {
                Some(state) => function.restore(state)?,
                None => function.hide()?,
            }
        }
        if !saved.is_empty() {
            return Err(PciError::TopologyMismatch);
        }
        self.reroute();
        Ok(())
    }

    fn function(&self, address: PciAddress) -> Option<SharedFunction> {
        if address.bus() == 0 {
            return self.root.get(&address).filter(|function| function.is_present()).cloned();
        }
        if (address.device(), address.function()) != (0, 0) {
            return None;
        }
        let port = self.root.values().filter_map(|f| f.bridge()).find(|port| port.secondary_bus() == address.bus())?;
        port.child()
    }

    /// Recomputes the routes from the guest's settings and notifies the functions whose routes changed.
    fn reroute(&self) {
        let ecam = self.root.get(&HOST_BRIDGE).and_then(|host| host_bridge::ecam(&**host));
        let is_valid_ecam_base = |base: &u64| {
            let range = BarRange { bar: 0, base: *base, size: self.map.ecam_bytes() };
            *base == self.map.ecam_base || self.map.serves_firmware() && self.map.contains(&range)
        };
        self.ecam.store(ecam.filter(is_valid_ecam_base).unwrap_or_default(), Ordering::SeqCst);
        let memory_routes =
            self.collect_routes(PciFunction::decoded_bars, RootPort::windows, |range| self.map.contains(range));
        replace_routes(&self.routes, memory_routes);
        if self.forwards_io_ports() {
            let io_windows = |port: &RootPort| port.io_window().into_iter().collect();
            let port_routes = self.collect_routes(PciFunction::decoded_ports, io_windows, |range| {
                IO_PORT_RANGE.contains(&range.base) && IO_PORT_RANGE.contains(&range.last())
            });
            replace_routes(&self.io_routes, port_routes);
        }
    }

    /// Computes routes, sorted by address.
    fn collect_routes(
        &self,
        ranges: fn(&(dyn PciFunction + 'static)) -> Vec<BarRange>,
        windows: fn(&RootPort) -> Vec<root_port::Window>,
        is_routable: impl Fn(&BarRange) -> bool,
    ) -> Vec<Route> {
        let mut routes: Vec<Route> = Vec::new();
        let mut add_route = |range: BarRange, function: &Arc<dyn PciFunction>| {
            // Overlapping BARs are a guest error; the lower device number wins.
            let is_free = routes.iter().all(|r| range.last() < r.range.base || range.base > r.range.last());
            if is_free && is_routable(&range) {
                routes.push(Route { range, function: Arc::clone(function) });
            }
        };
        for function in self.root.values() {
            for range in ranges(&**function) {
                add_route(range, function);
            }
            let Some(port) = function.bridge() else {
                continue;
            };
            let windows = windows(port);
            let Some(child) = port.child() else {
                continue;
            };
            for range in ranges(&*child) {
                if windows.iter().any(|window| window.contains(&range)) {
                    add_route(range, &child);
                }
            }
        }
        routes.sort_by_key(|route| route.range.base);
        routes
    }
}

/// Replaces the routes and notifies the functions whose routes changed.
fn replace_routes(routes: &RwLock<Vec<Route>>, new_routes: Vec<Route>) {
    let old_routes = {
        let mut routes = routes.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *routes, new_routes.clone())
    };
    for removed in old_routes.iter().filter(|o| !new_routes.iter().any(|n| n.is_same(o))) {
        removed.function.on_bar_routed(removed.range.bar, None);
    }
    for added in new_routes.iter().filter(|n| !old_routes.iter().any(|o| o.is_same(n))) {
        added.function.on_bar_routed(added.range.bar, Some(added.range.base));
    }
}

fn route(routes: &RwLock<Vec<Route>>, address: u64, len: usize) -> Option<(Arc<dyn PciFunction>, u8, u64)> {
    let routes = routes.read().unwrap_or_else(PoisonError::into_inner);
    let next_index = routes.partition_point(|route| route.range.base <= address);
    let route = routes.get(next_index.checked_sub(1)?)?;
    let offset = address - route.range.base;
    let fits = offset < route.range.size && len as u64 <= route.range.size - offset;
    fits.then(|| (Arc::clone(&route.function), route.range.bar, offset))
}
