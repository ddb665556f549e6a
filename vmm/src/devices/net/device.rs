//! The [`VirtioDevice`] implementation of a NIC, called by the virtio transport.

use std::sync::Arc;

use virtio_bindings::virtio_net::VIRTIO_NET_S_ANNOUNCE;

use super::NetError;
use super::batch::BatchedTap;
use super::config::{FEATURES, MAX_BUFFERS, NegotiatedParameters, NetConfig, QUEUE_SIZES, RECEIVE, TRANSMIT};
use super::control::{self, ControlState, MAX_PAIRS};
use super::multiqueue::{ANNOUNCE_ROUNDS, Multiqueue};
use super::pair_threads::PairTaps;
use super::state::{SavedMultiqueueNet, SavedNet};
use super::tap::{KernelTap, Tap};
use super::thread::{self, ActivationParameters, Command, Driver, NetHandle, ThreadLink};
use crate::bus::read_registers;
use crate::cpu::gate::RunGate;
use crate::state::Version;
use crate::sync::locked;
use crate::virtio::device::{DeviceError, QueuePosition, decode_state, encode_state};
use crate::virtio::{Activation, DeviceKind, VirtioDevice};

const VIRTIO_ID_NET: u16 = 1;
const CONFIG_STATUS_OFFSET: usize = 6;
const CONFIG_MAX_PAIRS: std::ops::Range<usize> = 8..10;

const NAME: &str = "net";
/// The queue sizes with the most pairs and the control queue. Part of the machine type.
const MULTIQUEUE_SIZES: &[u16] = &[256; 2 * MAX_PAIRS as usize + 1];

/// A virtio network device. The NIC's threads do the I/O.
pub struct Net {
    config: NetConfig,
    link: Arc<ThreadLink>,
    /// The number of queue pairs, if the NIC has a control queue.
    max_pairs: Option<u16>,
    /// Each pair has a thread and a tap queue.
    has_pair_threads: bool,
}

impl Net {
    /// Connects a NIC to its tap and starts its thread. Frames pass only while `gate` is open, like the guest's vCPUs.
    pub fn open(
        config: NetConfig,
        tap: Box<dyn Tap>,
        gate: Arc<RunGate>,
    ) -> Result<(Arc<Self>, Arc<NetHandle>), NetError> {
        Self::open_with_pairs(config, None, tap, gate)
    }

    /// Like [`open`](Self::open). With `pairs`, the NIC has a control queue and that many queue pairs, at most 8.
    pub fn open_with_pairs(
        config: NetConfig,
        pairs: Option<u16>,
        tap: Box<dyn Tap>,
        gate: Arc<RunGate>,
    ) -> Result<(Arc<Self>, Arc<NetHandle>), NetError> {
        Self::start(config, pairs, tap, None, gate)
    }

    /// Like [`open_with_pairs`](Self::open_with_pairs). If `tap` has several queues, it must have one per pair, and
    /// each pair gets a thread.
    pub fn open_on_tap(
        config: NetConfig,
        pairs: Option<u16>,
        tap: &KernelTap,
        gate: Arc<RunGate>,
    ) -> Result<(Arc<Self>, Arc<NetHandle>), NetError> {
        tap.check_queue_count(pairs.unwrap_or(1).clamp(1, MAX_PAIRS))?;
        let wrap_batched = |tap: KernelTap| BatchedTap::wrap(&config.name, Box::new(tap));
        let with_first_queue = |pair_queue| Ok([wrap_batched(pair_queue), Box::new(tap.try_clone()?)]);
        let taps = tap.clone_other_queues()?.into_iter().map(with_first_queue).collect::<Result<_, NetError>>()?;
        let pair_taps = tap.queues().map(|queues| PairTaps { taps, queues });
        Self::start(config, pairs, Box::new(tap.try_clone()?), pair_taps, gate)
    }

    fn start(
        config: NetConfig,
        pairs: Option<u16>,
        tap: Box<dyn Tap>,
        pair_taps: Option<PairTaps>,
        gate: Arc<RunGate>,
    ) -> Result<(Arc<Self>, Arc<NetHandle>), NetError> {
        let max_pairs = pairs.map(|pairs| pairs.clamp(1, MAX_PAIRS));
        let has_pair_threads = pair_taps.is_some();
        let link = thread::start(&config.name, BatchedTap::wrap(&config.name, tap), pair_taps, gate)?;
        let handle = Arc::new(NetHandle { config: config.clone(), link: Arc::clone(&link) });
        Ok((Arc::new(Self { config, link, max_pairs, has_pair_threads }), handle))
    }
}

impl VirtioDevice for Net {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: VIRTIO_ID_NET, class: [0x02, 0x00, 0x00], name: NAME }
    }

    fn features(&self) -> u64 {
        FEATURES | self.max_pairs.map_or(0, control::features)
    }

    fn queue_sizes(&self) -> &'static [u16] {
        self.max_pairs.map_or(QUEUE_SIZES, |pairs| &MULTIQUEUE_SIZES[..=2 * usize::from(pairs)])
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let mut bytes = self.config.config_bytes(self.link.is_link_up());
        if let Some(pairs) = self.max_pairs {
            let control = locked(&self.link.control);
            if let Some(mac) = control.mac {
                bytes[..6].copy_from_slice(&mac);
            }
            if control.announce {
                bytes[CONFIG_STATUS_OFFSET] |= VIRTIO_NET_S_ANNOUNCE as u8;
            }
            bytes[CONFIG_MAX_PAIRS].copy_from_slice(&pairs.to_le_bytes());
        }
        read_registers(&bytes, offset, data);
    }

    fn activates_on_notification(&self, queue: u16, features: u64) -> bool {
        // FreeBSD 12 waits for control responses before DRIVER_OK. Legacy releases of NetKVM notify each receive queue
        // before they set up the next queue, so those notifications must not activate the NIC.
        self.max_pairs.is_none_or(|pairs| control::queue_index(features, pairs) == Some(queue))
    }

    fn activate(&self, mut activation: Activation) -> Result<(), DeviceError> {
        if let Some(pairs) = self.max_pairs {
            let control = Arc::clone(&self.link.control);
            let multiqueue = Multiqueue::new(activation, pairs, self.has_pair_threads, self.config.mtu, control);
            return multiqueue
                .map_or(Ok(()), |multiqueue| self.link.send(Command::ActivateMultiqueue(Box::new(multiqueue))));
        }
        let queues = [RECEIVE, TRANSMIT].map(|index| activation.take(index, MAX_BUFFERS));
        let [Some((receive, receive_kick)), Some((transmit, transmit_kick))] = queues else {
            // A NIC transfers nothing unless both queues are enabled.
            return Ok(());
        };
        self.link.send(Command::Activate(Box::new(ActivationParameters {
            receive,
            transmit,
            negotiated: NegotiatedParameters::new(activation.features, self.config.mtu),
            driver: Driver { kicks: vec![receive_kick, transmit_kick], interrupt: activation.interrupt },
        })))
    }

    fn begin_reset(&self) {
        self.link.begin_reset();
    }

    fn is_reset(&self) -> bool {
        self.link.is_reset()
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        Ok(self.link.positions()?.unwrap_or_default())
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        // The thread handles commands in order, so any earlier link change has taken effect when this returns.
        let is_served = self.link.positions()?.is_some();
        let nic = SavedNet::new(&self.config, self.link.is_link_up());
        if self.max_pairs.is_none() {
            return encode_state(NAME, &nic);
        }
        let control = is_served.then(|| locked(&self.link.control).clone());
        encode_state(NAME, &SavedMultiqueueNet { version: Version, nic, control })
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let (saved, control): (SavedNet, _) = if self.max_pairs.is_some() {
            let saved: SavedMultiqueueNet = decode_state(NAME, saved)?;
            (saved.nic, saved.control)
        } else {
            (decode_state(NAME, saved)?, None)
        };
        saved.check(&self.config)?;
        if let Some(control) = control {
            // Wait for the thread, so that an earlier reset does not clear the restored state.
            self.link.positions()?;
            *locked(&self.link.control) = ControlState { announce_rounds: ANNOUNCE_ROUNDS, ..control };
        }
        self.link.set_link_status(saved.link_up);
        self.link.send(Command::Restored { link_up: saved.link_up })
    }
}
