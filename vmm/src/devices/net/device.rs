//! The [`VirtioDevice`] implementation of a NIC, called by the virtio transport.

use std::sync::Arc;

use super::NetError;
use super::config::{Agreed, FEATURES, MAX_BUFFERS, NetConfig, QUEUE_SIZES, RECEIVE, TRANSMIT};
use super::state::SavedNet;
use super::tap::Tap;
use super::thread::{self, Command, Driver, Link, NetHandle, Start};
use crate::bus::read_registers;
use crate::cpu::gate::RunGate;
use crate::virtio::device::{DeviceError, QueuePosition, decode_state, encode_state};
use crate::virtio::{Activation, DeviceKind, VirtioDevice};

const NAME: &str = "net";

/// A virtio network device. The NIC thread does the I/O.
pub struct Net {
    config: NetConfig,
    link: Arc<Link>,
}

impl Net {
    /// Connects a NIC to its tap and starts its thread. Frames pass only while `gate` is open, like the guest's vCPUs.
    pub fn open(
        config: NetConfig,
        tap: Box<dyn Tap>,
        gate: Arc<RunGate>,
    ) -> Result<(Arc<Self>, Arc<NetHandle>), NetError> {
        let link = thread::start(&config.name, tap, gate)?;
        let handle = Arc::new(NetHandle { config: config.clone(), link: Arc::clone(&link) });
        Ok((Arc::new(Self { config, link }), handle))
    }
}

impl VirtioDevice for Net {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: 1, class: [0x02, 0x00, 0x00], name: NAME }
    }

    fn features(&self) -> u64 {
        FEATURES
    }

    fn queue_sizes(&self) -> &'static [u16] {
        QUEUE_SIZES
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        read_registers(&self.config.config_bytes(self.link.is_link_up()), offset, data);
    }

    fn activate(&self, mut activation: Activation) -> Result<(), DeviceError> {
        let queues = [RECEIVE, TRANSMIT].map(|index| activation.take(index, MAX_BUFFERS));
        let [Some((receive, receive_kick)), Some((transmit, transmit_kick))] = queues else {
            // A NIC transfers nothing unless both queues are enabled.
            return Ok(());
        };
        self.link.send(Command::Activate(Box::new(Start {
            receive,
            transmit,
            agreed: Agreed::new(activation.features, self.config.mtu),
            driver: Driver { kicks: [receive_kick, transmit_kick], interrupt: activation.interrupt },
        })))
    }

    fn begin_reset(&self) {
        self.link.begin_reset();
    }

    fn is_reset(&self) -> bool {
        self.link.is_reset()
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        Ok(self.link.positions()?.map(Vec::from).unwrap_or_default())
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        // The thread handles commands in order, so any earlier link change has taken effect when this returns.
        self.link.positions()?;
        encode_state(NAME, &SavedNet::of(&self.config, self.link.is_link_up()))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let saved: SavedNet = decode_state(NAME, saved)?;
        saved.check(&self.config)?;
        self.link.set_link_status(saved.link_up);
        self.link.send(Command::Restored { link_up: saved.link_up })
    }
}
