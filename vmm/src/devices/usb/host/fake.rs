//! A host device whose transfers stay pending until the test ends them.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::{PassthroughDevice, Speed, StateChange, Transfer, TransferResult, TransferStatus};
use crate::event_notifier::EventNotifier;
use crate::sync::locked;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceCall {
    Claim,
    Discard(u8),
    Change(StateChange),
    Reset,
    Release,
}

#[derive(Default)]
pub(crate) struct FakeState {
    pub calls: Vec<DeviceCall>,
    pub pending: BTreeMap<u8, Transfer>,
    results: VecDeque<TransferResult>,
    /// What the next discarded transfer has received so far.
    pub partial: Vec<u8>,
    pub is_unplugged: bool,
}

impl FakeState {
    /// Ends a pipe's transfer, and returns it as it was submitted. Of an OUT transfer, `data` gives only the length.
    pub(crate) fn respond(&mut self, pipe: u8, status: TransferStatus, data: &[u8]) -> Option<Transfer> {
        let submitted = self.pending.remove(&pipe)?;
        let (mut transfer, length) = (submitted.clone(), data.len().min(submitted.buffer.len()));
        transfer.buffer[..length].copy_from_slice(&data[..length]);
        self.results.push_back(transfer.finish(status, length));
        Some(submitted)
    }

    fn check_present(&self) -> io::Result<()> {
        if self.is_unplugged { Err(io::Error::from_raw_os_error(libc::ENODEV)) } else { Ok(()) }
    }

    fn record(&mut self, call: DeviceCall) -> io::Result<()> {
        self.calls.push(call);
        self.check_present()
    }
}

#[derive(Clone)]
pub(crate) struct FakeDevice {
    pub speed: Speed,
    state: Arc<Mutex<FakeState>>,
}

impl FakeDevice {
    pub(crate) fn new(speed: Speed) -> Self {
        Self { speed, state: Arc::default() }
    }

    /// The device hangs while the guard is held.
    pub(crate) fn state(&self) -> MutexGuard<'_, FakeState> {
        locked(&self.state)
    }
}

impl PassthroughDevice for FakeDevice {
    fn claim(&mut self) -> io::Result<Speed> {
        self.state().record(DeviceCall::Claim).map(|()| self.speed)
    }

    fn submit(&mut self, transfer: Transfer) -> io::Result<Option<TransferResult>> {
        assert!(transfer.buffer.len() <= 128 << 10, "a transfer of {} bytes", transfer.buffer.len());
        assert!(!matches!(transfer.setup, Some([0, 5, ..])), "SET_ADDRESS reached the device");
        assert!(self.state().pending.insert(transfer.pipe, transfer).is_none(), "two transfers on one pipe");
        Ok(None)
    }

    fn discard(&mut self, pipe: u8) {
        let mut state = self.state();
        state.calls.push(DeviceCall::Discard(pipe));
        let partial = std::mem::take(&mut state.partial);
        state.respond(pipe, TransferStatus::Canceled, &partial);
    }

    fn reap(&mut self) -> io::Result<Option<TransferResult>> {
        let mut state = self.state();
        state.check_present()?;
        Ok(state.results.pop_front())
    }

    fn change_state(&mut self, change: StateChange) -> io::Result<TransferStatus> {
        self.state().record(DeviceCall::Change(change)).map(|()| TransferStatus::Completed)
    }

    fn reset(&mut self) -> io::Result<()> {
        assert!(self.state().pending.is_empty(), "a reset with pending transfers");
        self.state().record(DeviceCall::Reset)
    }

    fn wait(&mut self, wake: &EventNotifier) -> io::Result<()> {
        wake.wait(Some(Duration::from_millis(1)));
        Ok(())
    }

    fn release(&mut self) {
        self.state().calls.push(DeviceCall::Release);
    }
}
