//! The ports and slots of host devices, and the commands that differ from the tablet's.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::context::{CONTROL_ENDPOINT, Contexts, Endpoint, EndpointState, SLOT, SlotState, TransferType};
use super::controller::{Controller, Slot};
use super::host_transfer::PassthroughPipe;
use super::port::{self, PassthroughPort};
use super::trb::{CompletionCode, Fault, Trb, flag, kind};
use crate::devices::usb::host::Speed;
use crate::devices::usb::host::link::DeviceLink;
use crate::memory::GuestMemory;

const LAST_ENDPOINT: u8 = 31;

/// The part of a slot that was addressed on a host port. It outlives its device until the driver disables the slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PassthroughSlot {
    port: u8,
    /// The enabled endpoints, by context index.
    pub pipes: BTreeMap<u8, PassthroughPipe>,
    /// `None` after a disconnect, and after another slot has addressed the device.
    #[serde(skip)]
    pub device: Option<Arc<DeviceLink>>,
}

impl PassthroughSlot {
    pub(crate) fn release_device(&mut self) {
        if let Some(device) = self.device.take() {
            device.cancel_and_drop_results(|_| true);
        }
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.pipes.keys().all(|number| (CONTROL_ENDPOINT..=LAST_ENDPOINT).contains(number))
    }

    /// Disables the endpoints with these context flags.
    pub(crate) fn drop_pipes(&mut self, flags: u32, output: &Contexts) -> Result<(), Fault> {
        for endpoint_id in flagged_endpoints(flags) {
            if self.pipes.remove(&endpoint_id).is_some() {
                self.device.iter().for_each(|device| device.cancel_and_drop_results(|pipe| pipe == endpoint_id));
                output.write_endpoint_state(endpoint_id, &Endpoint::default())?;
            }
        }
        Ok(())
    }
}

/// Configure Endpoint never changes the default pipe.
fn flagged_endpoints(flags: u32) -> impl Iterator<Item = u8> {
    (CONTROL_ENDPOINT + 1..=LAST_ENDPOINT).filter(move |number| flags & 1 << number != 0)
}

impl Controller {
    /// Gives a new controller the ports of the version 3 machine types.
    pub(super) fn add_passthrough_ports(&mut self) {
        let numbers = port::PASSTHROUGH_PORTS.flat_map(port::root_ports);
        self.passthrough_ports = numbers.map(|number| (number, PassthroughPort::default())).collect();
    }

    /// Sets the device on a host port. Does not access guest memory.
    pub(super) fn set_passthrough_device(&mut self, host_port: u8, device: Option<Arc<DeviceLink>>) {
        let [usb2, usb3] = port::root_ports(host_port);
        let speed = device.as_ref().and_then(|device| device.speed());
        let (active_port, is_running) =
            (speed.map(|speed| if speed == Speed::Super { usb3 } else { usb2 }), self.is_running());
        for port_number in [usb2, usb3] {
            let Some(port) = self.passthrough_ports.get_mut(&port_number) else { continue };
            let is_changed = port.plug(device.clone().filter(|_| active_port == Some(port_number)));
            port.status.has_pending_event &= is_running;
            if is_changed {
                self.slots_on_port(port_number).for_each(PassthroughSlot::release_device);
            }
        }
    }

    pub(super) fn write_passthrough_port(&mut self, number: u8, value: u32) {
        let is_running = self.is_running();
        let Some(port) = self.passthrough_ports.get_mut(&number) else { return };
        let was_reset = port.write(value);
        port.status.has_pending_event &= is_running;
        if was_reset {
            // The rest of a transfer must not reach a device that has lost its start.
            let pipes = self.slots_on_port(number).flat_map(|slot| slot.pipes.range_mut(CONTROL_ENDPOINT + 1..));
            pipes.for_each(|(_, pipe)| pipe.fail());
        }
    }

    fn slots_on_port(&mut self, port: u8) -> impl Iterator<Item = &mut PassthroughSlot> {
        self.slots.values_mut().filter_map(|slot| slot.passthrough.as_mut()).filter(move |slot| slot.port == port)
    }

    /// Takes a port's device for a new slot. `None` unless it is an enabled host port.
    pub(super) fn address_passthrough_device(&mut self, port: u8) -> Option<PassthroughSlot> {
        let device = Some(self.passthrough_ports.get(&port)?.enabled_device()?);
        self.slots_on_port(port).for_each(PassthroughSlot::release_device);
        Some(PassthroughSlot { port, pipes: BTreeMap::new(), device })
    }

    /// Cancels the transfer that a Stop Endpoint command names. Returns false while the command has to wait for the
    /// result, without which data that the device has already transferred would be lost or repeated.
    pub(super) fn try_prepare_command(&self, trb: Trb) -> bool {
        let slot = self.slots.get(&trb.slot()).filter(|_| trb.kind() == kind::STOP_ENDPOINT);
        slot.and_then(|slot| slot.passthrough.as_ref()?.device.as_ref()).is_none_or(|device| {
            device.cancel(trb.endpoint());
            device.is_idle(trb.endpoint())
        })
    }
}

impl Slot {
    pub(super) fn passthrough_pipe(&mut self, number: u8) -> Option<&mut PassthroughPipe> {
        self.passthrough.as_mut()?.pipes.get_mut(&number)
    }

    /// Handles Configure Endpoint. A rejected command changes nothing.
    pub(super) fn configure_passthrough(&mut self, trb: Trb, memory: &GuestMemory) -> Result<CompletionCode, Fault> {
        let output = self.output_contexts(memory);
        let (Some(host), SlotState::Addressed | SlotState::Configured) = (&mut self.passthrough, self.state) else {
            return Ok(CompletionCode::ContextState);
        };
        let ([drop_flags, add_flags], input) = match trb.has(flag::DECONFIGURE) {
            true => ([u32::MAX, 0], output),
            false => Contexts::input(memory, trb.parameter)?,
        };
        let mut new_pipes = Vec::new();
        for endpoint_id in flagged_endpoints(add_flags) {
            let (transfer_type, max_packet) = input.transfer_type(endpoint_id)?;
            match transfer_type {
                // A default setting may have isochronous endpoints without bandwidth, as in Bluetooth adapters.
                TransferType::Isochronous if max_packet > 0 => {
                    tracing::warn!("isochronous USB transfers are not supported; pass the whole controller instead");
                    return Ok(CompletionCode::BandwidthError);
                }
                TransferType::Unsupported => return Ok(CompletionCode::ParameterError),
                _ => {}
            }
            let endpoint =
                Endpoint { state: EndpointState::Running, ring: input.ring(endpoint_id)?, is_doorbell_pending: false };
            new_pipes.push((
                endpoint_id,
                PassthroughPipe::new(endpoint, transfer_type == TransferType::Control, max_packet),
            ));
        }
        host.drop_pipes(drop_flags | add_flags, &output)?;
        for (endpoint_id, pipe) in new_pipes {
            output.copy(&input, endpoint_id)?;
            output.write_endpoint_state(endpoint_id, &pipe.endpoint)?;
            host.pipes.insert(endpoint_id, pipe);
        }
        if add_flags & 1 << SLOT != 0 {
            output.copy_context_entries(&input)?;
        }
        self.state = if host.pipes.len() > 1 { SlotState::Configured } else { SlotState::Addressed };
        output.write_slot_state(self.state, trb.slot())?;
        Ok(CompletionCode::Success)
    }
}
