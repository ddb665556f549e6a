//! The [`PciFunction`] implementation, which connects the function to the NIC thread and saves its state.

use std::sync::{Arc, Mutex};

use serde::ser::Error as _;
use serde::{Deserialize, Serialize};

use super::datapath::Datapath;
use super::function::{Function, REGISTER_BAR, SavedFunction};
use super::registers::{CTRL, RCTL, RING_TAIL, RX_RING, TCTL, TX_RINGS};
use crate::cpu::gate::RunGate;
use crate::devices::net::state::SavedNet;
use crate::devices::net::thread::{self, Command, ThreadLink};
use crate::devices::net::{NetConfig, NetError, NetHandle, Tap};
use crate::error::chain;
use crate::interrupt::MsiSink;
use crate::memory::GuestMemory;
use crate::pci::intx::Pin;
use crate::pci::{BarRange, PciError, PciFunction};
use crate::state::Version;
use crate::sync::locked;

/// The registers whose change can give the NIC thread work.
const DOORBELL_REGISTERS: [u32; 6] =
    [TX_RINGS[0] + RING_TAIL, TX_RINGS[1] + RING_TAIL, RX_RING + RING_TAIL, TCTL, RCTL, CTRL];

/// A NIC whose thread runs, before it is connected to a machine.
pub(crate) struct UnconnectedE1000e {
    config: NetConfig,
    link: Arc<ThreadLink>,
}

pub(crate) struct E1000e {
    config: NetConfig,
    function: Arc<Mutex<Function>>,
    /// `None` if a test runs the datapath on its own thread.
    link: Option<Arc<ThreadLink>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedE1000e {
    version: Version<1>,
    nic: SavedNet,
    e1000e: SavedFunction,
}

impl UnconnectedE1000e {
    /// Starts the NIC's thread. The tap's offloads must be off. Frames pass only while `gate` is open.
    pub(crate) fn open(
        config: NetConfig,
        tap: Box<dyn Tap>,
        gate: Arc<RunGate>,
    ) -> Result<(Self, Arc<NetHandle>), NetError> {
        let link = thread::start(&config.name, tap, None, gate)?;
        let handle = Arc::new(NetHandle { config: config.clone(), link: Arc::clone(&link) });
        Ok((Self { config, link }, handle))
    }

    /// Creates the PCI function. `pin` is its INTx line, if the machine has any.
    pub(crate) fn connect(
        self,
        is_version_3: bool,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        pin: Option<Pin>,
    ) -> Result<Arc<E1000e>, PciError> {
        let (nic, datapath) = E1000e::without_thread(self.config, is_version_3, memory, sink, pin)?;
        self.link.send(Command::Attach(Box::new(datapath))).map_err(|error| PciError::Rejected(chain(&error)))?;
        Ok(Arc::new(E1000e { link: Some(self.link), ..nic }))
    }
}

impl E1000e {
    pub(super) fn without_thread(
        config: NetConfig,
        is_version_3: bool,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        pin: Option<Pin>,
    ) -> Result<(Self, Datapath), PciError> {
        let function = Arc::new(Mutex::new(Function::new(config.mac, is_version_3, sink, pin)?));
        let datapath = Datapath::new(Arc::downgrade(&function), memory);
        Ok((Self { config, function, link: None }, datapath))
    }

    fn wake_thread(&self) {
        if let Some(link) = &self.link {
            link.wake();
        }
    }
}

impl PciFunction for E1000e {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        locked(&self.function).config_read(register, data);
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        locked(&self.function).config_write(register, data);
        // The write may have enabled bus mastering.
        self.wake_thread();
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        locked(&self.function).space.decoded_bars()
    }

    fn bar_read(&self, bar: u8, offset: u64, data: &mut [u8]) {
        locked(&self.function).bar_read(bar, offset, data);
    }

    fn bar_write(&self, bar: u8, offset: u64, data: &[u8]) {
        locked(&self.function).bar_write(bar, offset, data);
        if bar == REGISTER_BAR.index && DOORBELL_REGISTERS.contains(&(offset as u32)) {
            self.wake_thread();
        }
    }

    fn reset(&self) {
        locked(&self.function).reset();
        self.wake_thread();
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        let link_up = match &self.link {
            Some(link) => {
                // The thread handles commands in order, so any earlier link change has taken effect after this.
                link.positions().map_err(serde_json::Error::custom)?;
                link.is_link_up()
            }
            None => true,
        };
        let (nic, e1000e) = (SavedNet::new(&self.config, link_up), locked(&self.function).save());
        serde_json::to_value(SavedE1000e { version: Version, nic, e1000e })
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        if saved.get("e1000e").is_none() {
            return Err(PciError::Rejected(format!(
                "cannot restore NIC {}: its model is e1000e, but the guest was saved with another model; set the \
                 NIC's previous model",
                self.config.name
            )));
        }
        let SavedE1000e { nic, e1000e, .. } = serde_json::from_value(saved)?;
        nic.check(&self.config).map_err(|error| PciError::Device(chain(&error)))?;
        locked(&self.function).restore(e1000e)?;
        if let Some(link) = &self.link {
            link.set_link_status(nic.link_up);
            link.send(Command::Restored { link_up: nic.link_up }).map_err(|error| PciError::Device(chain(&error)))?;
        }
        Ok(())
    }
}
