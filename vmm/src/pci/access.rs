//! Guest access paths: ports 0xCF8..0xCFF, and the memory windows for configuration space (ECAM) and BARs.

use std::sync::{Arc, Mutex};

use super::root_port::IO_PORT_RANGE;
use super::{PciAddress, PciBus, PciError};
use crate::bus::{MmioBus, MmioDevice, PioBus, PioDevice};

pub const CONFIG_PORT: u16 = 0xcf8;
const CONFIG_PORTS: u16 = 8;
/// Offset of the data register from the address register.
const DATA_PORT_OFFSET: u16 = 4;

/// Ports 0xCF8 (address) and 0xCFC (data).
struct ConfigPorts {
    bus: Arc<PciBus>,
    latched: u32,
}

impl ConfigPorts {
    /// The function and register that a data access targets; `None` while the enable bit is clear.
    fn target(&self, port_offset: u16) -> Option<(PciAddress, u16)> {
        let (address, register) = PciAddress::from_config_port(self.latched)?;
        Some((address, register + (port_offset - DATA_PORT_OFFSET)))
    }
}

impl PioDevice for ConfigPorts {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        if port_offset < DATA_PORT_OFFSET {
            // Only 32-bit accesses are decoded, because single bytes belong to other devices (0xCF9).
            match <&mut [u8; 4]>::try_from(data) {
                Ok(dword) if port_offset == 0 => *dword = self.latched.to_le_bytes(),
                Ok(dword) => dword.fill(0xff),
                Err(_) => {}
            }
            return;
        }
        match self.target(port_offset) {
            Some((address, register)) => self.bus.config_read(address, register, data),
            None => data.fill(0xff),
        }
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        if port_offset == 0 {
            if let Ok(dword) = <[u8; 4]>::try_from(data) {
                self.latched = u32::from_le_bytes(dword);
            }
            return;
        }
        if port_offset < DATA_PORT_OFFSET {
            return;
        }
        if let Some((address, register)) = self.target(port_offset) {
            self.bus.config_write(address, register, data);
        }
    }
}

/// A memory window that is forwarded to the PCI bus.
struct BusWindow {
    bus: Arc<PciBus>,
    base: u64,
}

impl MmioDevice for BusWindow {
    fn read(&mut self, offset: u64, data: &mut [u8]) {
        self.bus.mmio_read(self.base + offset, data);
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        self.bus.mmio_write(self.base + offset, data);
    }
}

/// An I/O port window that is forwarded to the PCI bus.
struct PortWindow(Arc<PciBus>);

impl PioDevice for PortWindow {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        self.0.port_read(IO_PORT_RANGE.start as u16 + port_offset, data);
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        self.0.port_write(IO_PORT_RANGE.start as u16 + port_offset, data);
    }
}

impl PciBus {
    /// Places the configuration ports, ECAM and the memory windows.
    pub fn insert_into(self: &Arc<Self>, pio: &PioBus, mmio: &MmioBus) -> Result<(), PciError> {
        let ports = ConfigPorts { bus: Arc::clone(self), latched: 0 };
        pio.insert(u64::from(CONFIG_PORT), u64::from(CONFIG_PORTS), Arc::new(Mutex::new(ports)))?;
        if self.forwards_io_ports() {
            let window = Arc::new(Mutex::new(PortWindow(Arc::clone(self))));
            pio.insert(IO_PORT_RANGE.start, IO_PORT_RANGE.end - IO_PORT_RANGE.start, window)?;
        }
        let map = self.map();
        let ecam = match map.serves_firmware() {
            true => 0..0,
            false => map.ecam_base..map.ecam_base + map.ecam_bytes(),
        };
        for window in [&ecam, &map.mmio32, &map.mmio64] {
            if window.is_empty() {
                continue;
            }
            let device = BusWindow { bus: Arc::clone(self), base: window.start };
            mmio.insert(window.start, window.end - window.start, Arc::new(Mutex::new(device)))?;
        }
        Ok(())
    }
}
