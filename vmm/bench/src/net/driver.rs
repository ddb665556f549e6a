//! A virtio-net driver with mergeable receive buffers. It uses buffers of the sizes that Linux uses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use virtio_bindings::virtio_net::{VIRTIO_NET_CTRL_MQ, VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET, VIRTIO_NET_OK};
use vmm::cpu::gate::{RunGate, StopReason};
use vmm::devices::net::header::{FrameHeader, HEADER_BYTES};

use super::tap::Network;
use super::{Workload, frame};
use crate::ram::Ram;
use crate::ring::{Buffer, RING_SIZE, Ring};
use crate::sample::{DeviceThreads, Recorder, Sample};

const PAGE_BYTES: usize = 4096;
/// Linux adapts its receive buffers to the frames, between this size and a page.
const SMALL_BUFFER_BYTES: usize = 1536;
/// Limits the transmit depth of large frames, as a socket's send buffer does.
const TRANSMIT_BYTES_IN_FLIGHT: usize = 2 << 20;

pub(crate) struct Driver<'a> {
    ram: &'a Ram,
    network: &'a Network,
    /// Pauses the VMM's NIC.
    pub gate: Arc<RunGate>,
    receive: Ring<'a>,
    transmit: Ring<'a>,
    /// One page for each head of the receive ring.
    receive_pages: u64,
}

impl<'a> Driver<'a> {
    pub(crate) fn new(ram: &'a Ram, network: &'a Network) -> Result<Self> {
        let receive_pages = ram.allocate(u64::from(RING_SIZE) * PAGE_BYTES as u64);
        Ok(Self {
            ram,
            network,
            gate: RunGate::new(),
            receive: Ring::new(ram)?,
            transmit: Ring::new(ram)?,
            receive_pages,
        })
    }

    /// In queue order.
    pub(crate) fn rings(&self) -> [&Ring<'a>; 2] {
        [&self.receive, &self.transmit]
    }

    pub(crate) fn set_active_pairs(&self, control: &mut Ring, pairs: u8) -> Result<()> {
        let mut chain = self.store_in_ram(&[VIRTIO_NET_CTRL_MQ as u8, VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET as u8, pairs, 0]);
        let response = Buffer { writable: true, ..self.store_in_ram(&[0xff])[0] };
        chain.push(response);
        control.add(0, &chain);
        control.publish()?;
        control.next_used()?;
        let status: u8 = self.ram.read(response.address);
        ensure!(u32::from(status) == VIRTIO_NET_OK, "the device rejected {pairs} queue pairs");
        Ok(())
    }

    pub(crate) fn run(mut self, load: Workload, duration: Duration, device: DeviceThreads) -> Result<Sample> {
        match load {
            Workload::Transmit(bytes) => Self::transmit(&mut [self], &frame::tcp(bytes), duration, device),
            Workload::Receive(bytes) => self.receive(&frame::tcp(bytes), duration, device),
            Workload::RoundTrip => self.round_trip(duration, device),
        }
    }

    /// Keeps the transmit ring of each pair full. The latency is from adding a frame to its completion.
    pub(crate) fn transmit(
        pairs: &mut [Self],
        message: &[u8],
        duration: Duration,
        device: DeviceThreads,
    ) -> Result<Sample> {
        let depth = usize::from(RING_SIZE).min(TRANSMIT_BYTES_IN_FLIGHT / message.len());
        let chains: Vec<_> = (0..depth).map(|_| pairs[0].store_in_ram(message)).collect();
        let mut recorder = Recorder::start(device)?;
        let started = Instant::now();
        let mut submitted_at = vec![vec![started; depth]; pairs.len()];
        for pair in pairs.iter_mut() {
            (0..depth).try_for_each(|head| pair.send(head as u16, &chains[head]))?;
        }
        // The pairs take turns, so all have the same number of frames in flight.
        let (mut in_flight, mut is_running) = (depth, true);
        while in_flight > 0 {
            let mut now = started;
            for (pair, submitted_at) in pairs.iter_mut().zip(&mut submitted_at) {
                let (head, _) = pair.transmit.next_used()?;
                now = Instant::now();
                recorder.record(Some(now - std::mem::replace(&mut submitted_at[usize::from(head)], now)));
                if is_running {
                    pair.send(head, &chains[usize::from(head)])?;
                }
            }
            in_flight -= usize::from(!is_running);
            is_running = now - started < duration;
        }
        let frames = recorder.requests();
        let sample = recorder.finish()?;
        let first_pair = &mut pairs[0];
        first_pair.network.verify_transmitted(frames, message, || first_pair.send(0, &chains[0]))?;
        Ok(sample)
    }

    /// The latency is from adding a buffer to the completion of the frame that starts in it.
    fn receive(&mut self, message: &[u8], duration: Duration, device: DeviceThreads) -> Result<Sample> {
        let buffer_bytes = if message.len() > SMALL_BUFFER_BYTES { PAGE_BYTES } else { SMALL_BUFFER_BYTES };
        let mut used = Vec::new();
        // With several queue pairs, a flow is received on the pair on which it last transmitted.
        self.send(0, &self.store_in_ram(message))?;
        self.transmit.next_used()?;
        let mut recorder = Recorder::start(device)?;
        let started = Instant::now();
        while recorder.requests() == 0 || started.elapsed() < duration {
            // A NIC with several queue pairs drops the frames for a queue that has had no buffers for 20 ms.
            self.gate.close(StopReason::Requested);
            let frames = recorder.untimed(|| self.network.queue_burst(message))?;
            // The device gets exactly the buffers that the burst needs, so it cannot start early on the next one.
            let mut buffers = 0..frames * message.len().div_ceil(buffer_bytes);
            let mut added_at = [Instant::now(); RING_SIZE as usize];
            (0..RING_SIZE).zip(&mut buffers).for_each(|(head, _)| self.add_buffer(head, buffer_bytes));
            self.receive.publish()?;
            self.gate.open(StopReason::Requested);
            for _ in 0..frames {
                let bytes = self.next_frame(&mut used)?;
                ensure!(bytes == message.len(), "received {bytes} bytes instead of {}", message.len());
                let now = Instant::now();
                recorder.record(Some(now - added_at[usize::from(used[0].0)]));
                for (&(head, _), _) in used.iter().zip(&mut buffers) {
                    self.add_buffer(head, buffer_bytes);
                    added_at[usize::from(head)] = now;
                }
                // Like NAPI, refill in batches.
                if self.receive.completed_count() == 0 || self.receive.unpublished_count() >= RING_SIZE / 4 {
                    self.receive.publish()?;
                }
            }
            let is_intact = recorder.untimed(|| self.gather(&used)[HEADER_BYTES..] == message[HEADER_BYTES..]);
            ensure!(is_intact, "a received frame has the wrong data");
        }
        recorder.finish()
    }

    fn round_trip(&mut self, duration: Duration, device: DeviceThreads) -> Result<Sample> {
        let (request, mut used) = (self.store_in_ram(&frame::arp_request()), Vec::new());
        (0..RING_SIZE).for_each(|head| self.add_buffer(head, SMALL_BUFFER_BYTES));
        let mut recorder = Recorder::start(device)?;
        let started = Instant::now();
        while recorder.requests() == 0 || started.elapsed() < duration {
            self.receive.publish()?;
            let sent_at = Instant::now();
            self.send(0, &request)?;
            self.next_frame(&mut used)?;
            recorder.record(Some(sent_at.elapsed()));
            ensure!(frame::is_arp_response(&self.gather(&used)), "the host sent another frame than the response");
            self.transmit.next_used()?;
            self.add_buffer(used[0].0, SMALL_BUFFER_BYTES);
        }
        recorder.finish()
    }

    /// Copies a frame to guest memory, and returns a buffer for each of its pages.
    fn store_in_ram(&self, message: &[u8]) -> Vec<Buffer> {
        let page = |bytes: &[u8]| {
            let address = self.ram.allocate(PAGE_BYTES as u64);
            self.ram.write_bytes(address, bytes);
            Buffer { address, len: bytes.len() as u32, writable: false }
        };
        message.chunks(PAGE_BYTES).map(page).collect()
    }

    fn send(&mut self, head: u16, chain: &[Buffer]) -> Result<()> {
        self.transmit.add(head, chain);
        self.transmit.publish()
    }

    fn buffer_address(&self, head: u16) -> u64 {
        self.receive_pages + u64::from(head) * PAGE_BYTES as u64
    }

    fn add_buffer(&mut self, head: u16, bytes: usize) {
        self.receive.add(head, &[Buffer { address: self.buffer_address(head), len: bytes as u32, writable: true }]);
    }

    /// Waits for a frame, and returns its length. `used` gets the head and length of each of its buffers.
    fn next_frame(&mut self, used: &mut Vec<(u16, u32)>) -> Result<usize> {
        used.clear();
        used.push(self.receive.next_used()?);
        let buffers = FrameHeader::decode(&self.ram.read(self.buffer_address(used[0].0))).num_buffers;
        ensure!((1..=self.receive.completed_count() + 1).contains(&buffers), "a frame claims {buffers} buffers");
        for _ in 1..buffers {
            used.push(self.receive.next_used()?);
        }
        Ok(used.iter().map(|(_, len)| *len as usize).sum())
    }

    fn gather(&self, used: &[(u16, u32)]) -> Vec<u8> {
        used.iter().flat_map(|(head, len)| self.ram.read_bytes(self.buffer_address(*head), *len as usize)).collect()
    }
}
