//! The thread of one host device, from the claim to the release. Every usbfs call takes the kernel's device lock and
//! can block for seconds, so no other thread makes one.

use std::io;
use std::sync::Arc;

use super::link::{DeviceAction, DeviceLink};
use super::{PassthroughDevice, StateChange, Transfer, TransferResult, TransferStatus};
use crate::devices::usb::Setup;
use crate::devices::usb::control::receiver::{FROM_DEVICE, TO_DEVICE, TO_ENDPOINT, TO_INTERFACE};
use crate::devices::usb::control::request::{CLEAR_FEATURE, GET_DESCRIPTOR, SET_CONFIGURATION, SET_INTERFACE};

const SET_FEATURE: u8 = 3;
const SET_ADDRESS: u8 = 5;
const SET_SEL: u8 = 48;
const SET_ISOCH_DELAY: u8 = 49;
const ENDPOINT_HALT: u16 = 0;
/// The bits of a request type that are zero for a standard request.
const CLASS_OR_VENDOR: u8 = 0x60;

/// How a control request is executed.
enum RequestRoute {
    Device,
    Kernel(StateChange),
    Local(TransferStatus),
}

fn route(setup: Setup) -> RequestRoute {
    let (value, index) = (setup.value as u8, setup.index as u8);
    match (setup.request_type, setup.request) {
        (request_type, _) if request_type & CLASS_OR_VENDOR != 0 => RequestRoute::Device,
        // The host's drivers would probe an unconfigured device when the guest configures it again.
        (TO_DEVICE, SET_CONFIGURATION) if value == 0 => RequestRoute::Local(TransferStatus::Completed),
        (TO_DEVICE, SET_CONFIGURATION) => RequestRoute::Kernel(StateChange::Configuration(value)),
        (TO_INTERFACE, SET_INTERFACE) => {
            RequestRoute::Kernel(StateChange::Interface { number: index, alternate: value })
        }
        (TO_ENDPOINT, CLEAR_FEATURE) if setup.value == ENDPOINT_HALT && index & 0xf != 0 => {
            RequestRoute::Kernel(StateChange::ClearHalt(index))
        }
        // Power management and test modes of the physical link belong to the host.
        (TO_DEVICE, SET_FEATURE | CLEAR_FEATURE | SET_SEL | SET_ISOCH_DELAY) => {
            RequestRoute::Local(TransferStatus::Completed)
        }
        // With another address, the device would receive the traffic of other devices on the host's bus.
        (_, SET_ADDRESS | SET_CONFIGURATION | SET_INTERFACE) => RequestRoute::Local(TransferStatus::Stalled),
        _ => RequestRoute::Device,
    }
}

/// Whether the transfer can give the device data or a command of the guest. A request that only selects a setting or
/// clears a halt cannot.
pub(super) fn sends_guest_data(transfer: &Transfer) -> bool {
    match transfer.setup {
        Some(setup) => matches!(route(Setup::from(setup)), RequestRoute::Device),
        None => !transfer.is_in(),
    }
}

/// The physical device is never suspended, so it cannot signal a wakeup. Without the capability, guests do not suspend
/// a device that they expect input from.
fn hide_remote_wakeup(result: &mut TransferResult) {
    const CONFIGURATION: u8 = 2;
    const ATTRIBUTES_OFFSET: usize = 7;
    const REMOTE_WAKEUP: u8 = 1 << 5;
    if let Some([FROM_DEVICE, GET_DESCRIPTOR, _, CONFIGURATION, ..]) = result.transfer.setup
        && let Some(attributes) = result.transfer.buffer.get_mut(ATTRIBUTES_OFFSET)
    {
        *attributes &= !REMOTE_WAKEUP;
    }
}

pub(crate) struct DeviceSession<D> {
    device: D,
    link: Arc<DeviceLink>,
    /// The guest has done more than read descriptors since the last reset. Other resets are skipped: enumeration has
    /// several, and each takes longer than firmware waits.
    is_modified_by_guest: bool,
}

impl<D: PassthroughDevice> DeviceSession<D> {
    pub(super) fn new(device: D, link: Arc<DeviceLink>) -> Self {
        Self { device, link, is_modified_by_guest: false }
    }

    /// Serves the guest until the link is closed or the device is lost.
    pub(super) fn serve(&mut self) -> io::Result<()> {
        if !self.link.is_closed() {
            self.claim()?;
        }
        while !self.link.is_closed() {
            if !self.step()? {
                self.device.wait(&self.link.wake)?;
            }
        }
        Ok(())
    }

    pub(super) fn claim(&mut self) -> io::Result<()> {
        let result = self.device.claim();
        self.link.set_claimed(&result);
        result.map(drop)
    }

    /// Delivers the results and executes one action. Returns false if there was no action.
    pub(crate) fn step(&mut self) -> io::Result<bool> {
        while let Some(mut result) = self.device.reap()? {
            hide_remote_wakeup(&mut result);
            self.link.complete(result);
        }
        match self.link.next_action() {
            Some(DeviceAction::Discard(pipe)) => self.device.discard(pipe),
            Some(DeviceAction::Reset) => self.reset_if_modified()?,
            Some(DeviceAction::Start(transfer)) => {
                if let Some(result) = self.start(transfer)? {
                    self.link.complete(result);
                }
            }
            None => return Ok(false),
        }
        Ok(true)
    }

    fn start(&mut self, transfer: Transfer) -> io::Result<Option<TransferResult>> {
        let status = match transfer.setup.map(Setup::from).map_or(RequestRoute::Device, route) {
            RequestRoute::Device => {
                self.is_modified_by_guest |= !matches!(transfer.setup, Some([FROM_DEVICE, ..]));
                return self.device.submit(transfer);
            }
            RequestRoute::Kernel(change) => {
                self.is_modified_by_guest = true;
                self.device.change_state(change)?
            }
            RequestRoute::Local(status) => status,
        };
        let length = if status == TransferStatus::Completed { transfer.buffer.len() } else { 0 };
        Ok(Some(transfer.finish(status, length)))
    }

    fn reset_if_modified(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_modified_by_guest) { self.device.reset() } else { Ok(()) }
    }

    /// Discards all transfers and returns the device to the host.
    pub(super) fn end(mut self) {
        self.link.close();
        while let Some(DeviceAction::Discard(pipe)) = self.link.next_action() {
            self.device.discard(pipe);
        }
        self.link.set_drained();
        // The next user must not inherit half a command or an unlocked smart card.
        if let Err(error) = self.reset_if_modified()
            && error.raw_os_error() != Some(libc::ENODEV)
        {
            tracing::warn!(%error, "cannot reset a detached USB device; unplug it if it does not work");
        }
        self.device.release();
        drop(self.device);
        self.link.set_released();
    }
}
