//! Moves frames between the rings and the tap, on the NIC thread.
//!
//! At most one frame per direction is held here. It is not saved, so a migration loses it, as any network may.

use std::io;
use std::sync::{Mutex, Weak};

use super::function::Function;
use super::receive::{self, MAX_JUMBO_FRAME_BYTES, ReceiveOutcome};
use super::registers::{RCTL, RCTL_EN, TX_RINGS};
use super::ring::DmaError;
use super::transmit::{self, TransmitItem};
use crate::devices::net::config::{MIN_FRAME_BYTES, Offloads};
use crate::devices::net::engine::{EmulatedNic, WaitConditions};
use crate::devices::net::header::{FrameHeader, HEADER_BYTES};
use crate::devices::net::tap::is_gone;
use crate::devices::net::{NetMetrics, Tap};
use crate::memory::GuestMemory;
use crate::sync::locked;

/// Maximum frames per pass and direction.
const FRAMES_PER_PASS: usize = 64;

pub(crate) struct Datapath {
    /// Weak, so that removing the device frees its interrupt vectors.
    function: Weak<Mutex<Function>>,
    memory: GuestMemory,
    outgoing: Vec<u8>,
    /// The header of `outgoing`, until the tap has accepted the frame.
    pending_tx_header: Option<FrameHeader>,
    /// The transmit queue that is tried first. The queues alternate, so that neither starves.
    next_queue: usize,
    /// One byte more than the longest frame, so that a truncated frame is too long.
    incoming: Vec<u8>,
    /// The length of the frame in `incoming`, until the ring has accepted it.
    pending_rx_len: Option<usize>,
}

impl EmulatedNic for Datapath {
    fn serve(&mut self, tap: Option<&dyn Tap>, metrics: &NetMetrics) -> WaitConditions {
        let mut waits = WaitConditions::default();
        let Some(function) = self.function.upgrade() else {
            return waits;
        };
        locked(&function).controller.set_link(tap.is_some());
        waits.tap_error = self.transmit(&function, tap, metrics, &mut waits).err();
        match tap {
            Some(tap) if waits.tap_error.is_none() => {
                waits.tap_error = self.receive(&function, tap, metrics, &mut waits).err();
            }
            _ => self.pending_rx_len = None,
        }
        locked(&function).deliver_interrupts();
        waits
    }
}

impl Datapath {
    pub(crate) fn new(function: Weak<Mutex<Function>>, memory: GuestMemory) -> Self {
        let incoming = vec![0; MAX_JUMBO_FRAME_BYTES + 1];
        Self {
            function,
            memory,
            outgoing: Vec::new(),
            pending_tx_header: None,
            next_queue: 0,
            incoming,
            pending_rx_len: None,
        }
    }

    /// Sends a bounded number of frames; without a tap they are dropped. An error means that the tap is gone.
    fn transmit(
        &mut self,
        function: &Mutex<Function>,
        tap: Option<&dyn Tap>,
        metrics: &NetMetrics,
        waits: &mut WaitConditions,
    ) -> io::Result<()> {
        for _ in 0..FRAMES_PER_PASS {
            let item = self
                .pending_tx_header
                .take()
                .map_or_else(|| self.take_transmit_item(function, metrics), TransmitItem::Frame);
            let (header, tap) = match (item, tap) {
                (TransmitItem::Nothing, _) => return Ok(()),
                (TransmitItem::Context, _) => continue,
                (TransmitItem::Invalid, _) | (_, None) => {
                    metrics.tx_dropped.add(1);
                    continue;
                }
                (TransmitItem::Frame(header), Some(tap)) => (header, tap),
            };
            // SAFETY: both buffers live until the call has returned.
            match unsafe { tap.write_frame(&[iovec(&mut header.encode()), iovec(&mut self.outgoing)]) } {
                Ok(()) => {
                    metrics.tx_frames.add(1);
                    metrics.tx_bytes.add(self.outgoing.len() as u64);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.pending_tx_header = Some(header);
                    waits.tap_writable = true;
                    return Ok(());
                }
                Err(error) if is_gone(&error) => return Err(error),
                Err(_) => metrics.tx_refused.add(1),
            }
        }
        waits.has_more_work = true;
        Ok(())
    }

    fn take_transmit_item(&mut self, function: &Mutex<Function>, metrics: &NetMetrics) -> TransmitItem {
        let mut function = locked(function);
        if !function.allows_dma() {
            return TransmitItem::Nothing;
        }
        for _ in TX_RINGS {
            let queue = self.next_queue;
            self.next_queue = (queue + 1) % TX_RINGS.len();
            match transmit::take_next_item(&mut function.controller, &self.memory, queue, &mut self.outgoing) {
                Ok(TransmitItem::Nothing) => {}
                Ok(item) => return item,
                // The queue stalls until the driver corrects its ring.
                Err(DmaError) => metrics.driver_errors.add(1),
            }
        }
        TransmitItem::Nothing
    }

    /// Receives a bounded number of frames. An error means that the tap is gone.
    fn receive(
        &mut self,
        function: &Mutex<Function>,
        tap: &dyn Tap,
        metrics: &NetMetrics,
        waits: &mut WaitConditions,
    ) -> io::Result<()> {
        for _ in 0..FRAMES_PER_PASS {
            let frame_len = match self
                .pending_rx_len
                .take()
                .map_or_else(|| self.read(tap, metrics), |frame_len| Ok(Some(frame_len)))
            {
                Ok(Some(frame_len)) => frame_len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    waits.tap_readable = true;
                    return Ok(());
                }
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                Ok(None) | Err(_) => continue,
            };
            let mut function = locked(function);
            let outcome = if function.allows_dma() {
                receive::receive(&mut function.controller, &self.memory, &self.incoming[..frame_len])
            } else if function.controller.registers.has(RCTL, RCTL_EN) {
                Ok(ReceiveOutcome::AwaitsBuffers)
            } else {
                Ok(ReceiveOutcome::Filtered)
            };
            match outcome {
                Ok(ReceiveOutcome::Stored) => {
                    metrics.rx_frames.add(1);
                    metrics.rx_bytes.add(frame_len as u64);
                }
                Ok(ReceiveOutcome::Filtered) => {}
                Ok(ReceiveOutcome::TooLong) => metrics.rx_dropped.add(1),
                Ok(ReceiveOutcome::AwaitsBuffers) => {
                    self.pending_rx_len = Some(frame_len);
                    return Ok(());
                }
                Err(DmaError) => {
                    metrics.rx_dropped.add(1);
                    metrics.driver_errors.add(1);
                }
            }
        }
        waits.has_more_work = true;
        Ok(())
    }

    /// Reads a frame into `incoming` and returns its length, or `None` if it was dropped.
    fn read(&mut self, tap: &dyn Tap, metrics: &NetMetrics) -> io::Result<Option<usize>> {
        let mut header = [0; HEADER_BYTES];
        // SAFETY: both buffers live until the call has returned.
        let read_len = unsafe { tap.read_frame(&[iovec(&mut header), iovec(&mut self.incoming)]) }?;
        let frame_len = read_len.saturating_sub(HEADER_BYTES).min(self.incoming.len());
        if frame_len < MIN_FRAME_BYTES
            || FrameHeader::decode(&header).validate_for_guest(Offloads::NONE, frame_len).is_err()
        {
            metrics.rx_dropped.add(1);
            return Ok(None);
        }
        Ok(Some(frame_len))
    }
}

fn iovec(buffer: &mut [u8]) -> libc::iovec {
    libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() }
}
