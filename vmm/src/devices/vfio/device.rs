//! A host device, which outlives guest resets. All writes to its command register pass through here.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use vmm_control::PciDeviceConfig;

use super::PassthroughError;
use super::backend::{CONFIG_REGION, DeviceBackend};
use super::bars::{DirectArea, HostBar};
use super::capabilities::{Capabilities, EXTENDED_CONFIG_BYTES, dword};
use super::config::ConfigFilter;
use super::dma::DmaSpace;
use crate::metrics::Counter;
use crate::pci::config_space::{command, register};
use crate::sync::locked;

const HEADER_LAYOUT_MASK: u32 = 0x7f;

#[derive(Debug, Default, Serialize)]
pub(super) struct DeviceMetrics {
    /// BAR accesses that needed a VM exit.
    pub trapped_reads: Counter,
    pub trapped_writes: Counter,
    /// The bytes of BARs that the guest currently accesses directly.
    pub mapped_bytes: Counter,
    /// The MSI or MSI-X vectors that currently have a route.
    pub vectors: Counter,
    pub resets: Counter,
    /// Failed calls to VFIO or KVM.
    pub errors: Counter,
}

pub(super) struct HostDevice {
    pub id: String,
    pub slot: u8,
    pub backend: Arc<dyn DeviceBackend>,
    /// A driver other than `vfio-pci` or a variant of it serves the device, and may emulate its command register.
    pub is_mediated: bool,
    pub capabilities: Capabilities,
    pub bars: Vec<HostBar>,
    pub direct_areas: Vec<DirectArea>,
    pub initial_config: ConfigFilter,
    pub metrics: DeviceMetrics,
    /// Orders the guest's writes to the command register with the lease thread's.
    command_lock: Mutex<()>,
    logged_failures: Mutex<BTreeSet<&'static str>>,
}

impl HostDevice {
    pub(crate) fn new(
        PciDeviceConfig { id, slot, .. }: &PciDeviceConfig,
        backend: Arc<dyn DeviceBackend>,
        is_mediated: bool,
    ) -> Result<Self, PassthroughError> {
        let config_error =
            |source| PassthroughError::Device { id: id.clone(), operation: "use its configuration space", source };
        let invalid_config = |why: &str| config_error(io::Error::other(why));
        let mut config = vec![0; backend.region_size(CONFIG_REGION).min(EXTENDED_CONFIG_BYTES.into()) as usize];
        backend.read(CONFIG_REGION, 0, &mut config).map_err(config_error)?;
        if config.is_empty() || dword(&config, register::HEADER_TYPE) & HEADER_LAYOUT_MASK != 0 {
            return Err(invalid_config("the device does not respond, or is not a PCI endpoint"));
        }
        let capabilities = Capabilities::parse(&config).ok_or_else(|| invalid_config("a capability is truncated"))?;
        let bars = HostBar::probe_all(&*backend, &config).ok_or_else(|| invalid_config("a BAR is too large"))?;
        let has_intx = dword(&config, register::INTERRUPT_PIN) as u8 != 0 && backend.has_intx();

        let mut direct_areas = Vec::new();
        for bar in &bars {
            for range in bar.direct_ranges(&*backend, capabilities.msix.as_ref()) {
                match backend.mmap(bar.index, range.clone()) {
                    Ok(mapping) => direct_areas.push(DirectArea { bar: bar.index, offset: range.start, mapping }),
                    Err(error) => {
                        tracing::warn!(device = id, bar = bar.index, %error, "cannot map a BAR; it will be slow");
                    }
                }
            }
        }
        Ok(Self {
            id: id.clone(),
            slot: *slot,
            initial_config: ConfigFilter::new(&config, &capabilities, &bars, has_intx),
            backend,
            is_mediated,
            capabilities,
            bars,
            direct_areas,
            metrics: DeviceMetrics::default(),
            command_lock: Mutex::default(),
            logged_failures: Mutex::default(),
        })
    }

    /// Counts a failure. Only the first of each kind is logged, because the guest can repeat it.
    pub(crate) fn ok_or_log<T>(&self, operation: &'static str, result: Result<T, impl Display>) -> Option<T> {
        if let Err(error) = &result {
            self.metrics.errors.add(1);
            if locked(&self.logged_failures).insert(operation) {
                tracing::warn!(device = self.id, %error, "cannot {operation}");
            }
        }
        result.ok()
    }

    fn read_word(&self, offset: u16) -> io::Result<u16> {
        let mut bytes = [0; 2];
        self.backend.read(CONFIG_REGION, offset.into(), &mut bytes).map(|()| u16::from_le_bytes(bytes))
    }

    fn write_word(&self, offset: u16, value: u16) -> io::Result<()> {
        self.backend.write(CONFIG_REGION, offset.into(), &value.to_le_bytes())
    }

    /// Applies the guest's command register, without bus mastering once DMA was stopped.
    pub(crate) fn write_command(&self, value: u16, dma: &DmaSpace) -> io::Result<()> {
        let _guard = locked(&self.command_lock);
        self.write_word(register::COMMAND, if dma.is_stopped() { value & !command::BUS_MASTER } else { value })
    }

    /// The final read also flushes the device's posted writes, because its completion cannot overtake them.
    pub(crate) fn clear_bus_master(&self) -> io::Result<()> {
        let _guard = locked(&self.command_lock);
        self.write_word(register::COMMAND, self.read_word(register::COMMAND)? & !command::BUS_MASTER)?;
        match self.read_word(register::COMMAND)? & command::BUS_MASTER {
            0 => Ok(()),
            _ => Err(io::Error::other("bus mastering is still enabled")),
        }
    }

    /// Leaves the device in D0, without decoding and without DMA.
    pub(crate) fn reset(&self) -> io::Result<()> {
        if let Some(offset) = self.capabilities.power_control {
            self.write_word(offset, 0)?;
        }
        // The kernel restores the command register after the reset, so it is cleared before.
        self.write_word(register::COMMAND, 0)?;
        match self.backend.reset() {
            Ok(()) => self.metrics.resets.add(1),
            // Without a reset, nothing would keep a mediated device from writing to the next machine's memory.
            Err(error) if self.is_mediated || error.kind() != io::ErrorKind::Unsupported => return Err(error),
            unsupported => {
                self.ok_or_log("reset the device, so it keeps its state across guest resets", unsupported);
            }
        }
        if self.is_mediated { Ok(()) } else { self.clear_bus_master() }
    }
}
