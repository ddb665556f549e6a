//! The port control protocol (virtio 1.2, 5.3.6.2), as a pure state machine.
//!
//! ```text
//! driver                        device
//! DEVICE_READY 1             -> PORT_ADD for each port
//! PORT_READY 1 (port)        -> CONSOLE_PORT or PORT_NAME, then PORT_OPEN 1 if a host client is attached
//! PORT_OPEN 0|1 (port)          a guest process closed or opened the port
//!                            <- PORT_OPEN 0|1 when a host client detaches or attaches
//! ```
//!
//! Messages are not queued: the next one is derived from the difference between the last reported state and the current
//! state. A driver that sends endlessly without reading therefore costs no memory, and client changes in the meantime
//! are coalesced.

use serde::{Deserialize, Serialize};

use super::config::{AGENT_NAME, AGENT_PORT, BASE_PORT_COUNT, CONSOLE, VDAGENT_NAME, VDAGENT_PORT};

/// id, event, value; all little-endian.
pub const HEADER_BYTES: usize = 8;
/// The size of the device's longest message, PORT_NAME.
pub const MAX_MESSAGE_BYTES: usize = HEADER_BYTES + AGENT_NAME.len();

mod event {
    pub(crate) const DEVICE_READY: u16 = 0;
    pub(crate) const PORT_ADD: u16 = 1;
    pub(crate) const PORT_READY: u16 = 3;
    pub(crate) const CONSOLE_PORT: u16 = 4;
    pub(crate) const PORT_OPEN: u16 = 6;
    pub(crate) const PORT_NAME: u16 = 7;
}

/// Identifies the host-side client. When it changes, the guest is notified.
pub type HostConnectionId = u64;

/// The hub, which is always attached.
const PERMANENT_CONNECTION: HostConnectionId = 1;
/// A client of the process from which the guest was restored.
const RESTORED_CLIENT: HostConnectionId = u64::MAX;

/// A message to the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message {
    PortAdd { port: usize },
    ConsolePort { port: usize },
    PortName { port: usize, name: &'static str },
    PortOpen { port: usize, open: bool },
}

impl Message {
    pub fn encode(self) -> Vec<u8> {
        let (port, event, value, name) = match self {
            Self::PortAdd { port } => (port, event::PORT_ADD, 1, ""),
            Self::ConsolePort { port } => (port, event::CONSOLE_PORT, 1, ""),
            Self::PortName { port, name } => (port, event::PORT_NAME, 1, name),
            Self::PortOpen { port, open } => (port, event::PORT_OPEN, u16::from(open), ""),
        };
        let mut bytes = Vec::with_capacity(HEADER_BYTES + name.len());
        bytes.extend((port as u32).to_le_bytes());
        bytes.extend(event.to_le_bytes());
        bytes.extend(value.to_le_bytes());
        bytes.extend(name.as_bytes());
        bytes
    }
}

/// The effect of a message from the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlEffect {
    /// Only this state machine changed.
    Updated,
    /// A guest process opened or closed a port.
    OpenChanged { port: usize, open: bool },
    /// The message is too short, has an unknown port or event, or is unexpected.
    Ignored,
}

/// The ports as the driver knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Control {
    ports: Vec<PortControl>,
}

/// One port. Saved with the device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortControl {
    /// PORT_ADD is pending.
    #[serde(rename = "add")]
    must_send_add: bool,
    /// CONSOLE_PORT or PORT_NAME is pending.
    #[serde(rename = "describe")]
    must_send_description: bool,
    /// The driver has reported the port as ready.
    ready: bool,
    /// A guest process has the port open.
    guest_open: bool,
    /// The current host client, followed by the one last reported to the guest.
    #[serde(skip)]
    host_connection: Option<HostConnectionId>,
    #[serde(rename = "told", with = "as_bool")]
    reported_connection: Option<HostConnectionId>,
}

impl Default for Control {
    fn default() -> Self {
        let mut control = Self { ports: vec![PortControl::default(); BASE_PORT_COUNT] };
        control.ports[CONSOLE].host_connection = Some(PERMANENT_CONNECTION);
        control
    }
}

impl Control {
    /// Sets the current host client of the agent port. Returns whether it changed.
    pub fn set_agent_connection(&mut self, host: Option<HostConnectionId>) -> bool {
        std::mem::replace(&mut self.ports[AGENT_PORT].host_connection, host) != host
    }

    /// Adds the clipboard's port, new or restored. Its host side is always attached, like the hub.
    pub(super) fn add_vdagent_port(&mut self, port: PortControl) {
        self.ports.push(PortControl {
            host_connection: Some(PERMANENT_CONNECTION),
            reported_connection: port.reported_connection.map(|_| PERMANENT_CONNECTION),
            ..port
        });
    }

    pub(super) fn save_port(&self, port: usize) -> PortControl {
        self.ports[port].clone()
    }

    pub fn is_guest_open(&self, port: usize) -> bool {
        self.ports[port].guest_open
    }

    /// Handles a message from the driver.
    pub fn handle_message(&mut self, message: &[u8]) -> ControlEffect {
        let Some(header) = message.first_chunk::<HEADER_BYTES>() else {
            return ControlEffect::Ignored;
        };
        let [a, b, c, d, e, f, g, h] = *header;
        let id = u32::from_le_bytes([a, b, c, d]);
        let (event, value) = (u16::from_le_bytes([e, f]), u16::from_le_bytes([g, h]));
        if event == event::DEVICE_READY {
            // Any other value means that the driver failed to set up the device and has no ports.
            self.ports.iter_mut().for_each(|port| port.must_send_add = value == 1);
            return ControlEffect::Updated;
        }
        let index = usize::try_from(id).unwrap_or(usize::MAX);
        let Some(port) = self.ports.get_mut(index) else {
            return ControlEffect::Ignored;
        };
        match (event, value) {
            (event::PORT_READY, 1) => {
                port.ready = true;
                port.must_send_description = true;
                // The driver has set the port up again and considers it closed.
                port.reported_connection = None;
                ControlEffect::Updated
            }
            (event::PORT_READY, _) => {
                *port = PortControl { host_connection: port.host_connection, ..PortControl::default() };
                ControlEffect::OpenChanged { port: index, open: false }
            }
            (event::PORT_OPEN, value) if port.ready => {
                port.guest_open = value != 0;
                ControlEffect::OpenChanged { port: index, open: port.guest_open }
            }
            _ => ControlEffect::Ignored,
        }
    }

    /// Returns the next message to send to the driver.
    pub fn next_message(&self) -> Option<Message> {
        self.ports.iter().enumerate().find_map(|(index, port)| port.next_message(index))
    }

    /// Records that `message` was sent.
    pub fn mark_sent(&mut self, message: Message) {
        match message {
            Message::PortAdd { port } => self.ports[port].must_send_add = false,
            Message::ConsolePort { port } | Message::PortName { port, .. } => {
                self.ports[port].must_send_description = false
            }
            Message::PortOpen { port, open: true } => {
                self.ports[port].reported_connection = self.ports[port].host_connection
            }
            Message::PortOpen { port, open: false } => self.ports[port].reported_connection = None,
        }
    }

    pub fn save(&self) -> [PortControl; BASE_PORT_COUNT] {
        std::array::from_fn(|port| self.ports[port].clone())
    }

    pub fn restore(ports: [PortControl; BASE_PORT_COUNT]) -> Self {
        let mut control = Self { ports: ports.into() };
        // The new hub is also always attached, so nothing changes for the guest.
        let console = &mut control.ports[CONSOLE];
        console.host_connection = Some(PERMANENT_CONNECTION);
        console.reported_connection = console.reported_connection.map(|_| PERMANENT_CONNECTION);
        control
    }
}

impl PortControl {
    fn next_message(&self, port: usize) -> Option<Message> {
        if self.must_send_add {
            return Some(Message::PortAdd { port });
        }
        if !self.ready {
            return None;
        }
        if self.must_send_description {
            return Some(match port {
                CONSOLE => Message::ConsolePort { port },
                VDAGENT_PORT => Message::PortName { port, name: VDAGENT_NAME },
                _ => Message::PortName { port, name: AGENT_NAME },
            });
        }
        match (self.reported_connection, self.host_connection) {
            (reported, host) if reported == host => None,
            // Close first, even between two clients, so that the guest agent sees a new session.
            (Some(_), _) => Some(Message::PortOpen { port, open: false }),
            (None, _) => Some(Message::PortOpen { port, open: true }),
        }
    }
}

/// Saves only whether there was a client, because its number is meaningless in another process.
mod as_bool {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{HostConnectionId, RESTORED_CLIENT};

    pub(crate) fn serialize<S: Serializer>(
        reported: &Option<HostConnectionId>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        reported.is_some().serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<HostConnectionId>, D::Error> {
        Ok(bool::deserialize(deserializer)?.then_some(RESTORED_CLIENT))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(id: u32, event: u16, value: u16) -> Vec<u8> {
        [&id.to_le_bytes()[..], &event.to_le_bytes(), &value.to_le_bytes()].concat()
    }

    fn messages(control: &mut Control) -> Vec<Message> {
        let mut messages = Vec::new();
        while let Some(message) = control.next_message() {
            control.mark_sent(message);
            messages.push(message);
            assert!(messages.len() <= 4 * BASE_PORT_COUNT, "the device sends messages endlessly");
        }
        messages
    }

    fn set_up() -> Control {
        let mut control = Control::default();
        control.handle_message(&message(u32::MAX, event::DEVICE_READY, 1));
        for port in 0..BASE_PORT_COUNT as u32 {
            control.handle_message(&message(port, event::PORT_READY, 1));
        }
        messages(&mut control);
        control
    }

    #[test]
    fn both_ports_are_announced_to_the_driver() {
        let mut control = Control::default();
        assert_eq!(messages(&mut control), [], "no messages before DEVICE_READY");
        control.handle_message(&message(u32::MAX, event::DEVICE_READY, 1));
        assert_eq!(messages(&mut control), [Message::PortAdd { port: 0 }, Message::PortAdd { port: 1 }]);
        control.handle_message(&message(0, event::PORT_READY, 1));
        let console = [Message::ConsolePort { port: 0 }, Message::PortOpen { port: 0, open: true }];
        assert_eq!(messages(&mut control), console);
        control.handle_message(&message(1, event::PORT_READY, 1));
        assert_eq!(messages(&mut control), [Message::PortName { port: 1, name: AGENT_NAME }]);
        assert_eq!(Message::PortName { port: 1, name: "ab" }.encode(), b"\x01\0\0\0\x07\0\x01\0ab");
        assert_eq!(Message::PortOpen { port: 1, open: false }.encode(), b"\x01\0\0\0\x06\0\0\0");
    }

    #[test]
    fn client_changes_are_coalesced() {
        let mut control = set_up();
        let (opened, closed) = (Message::PortOpen { port: 1, open: true }, Message::PortOpen { port: 1, open: false });
        assert!(control.set_agent_connection(Some(7)));
        assert!(!control.set_agent_connection(Some(7)));
        assert_eq!(messages(&mut control), [opened]);
        assert!(control.set_agent_connection(Some(8)));
        assert_eq!(messages(&mut control), [closed, opened]);
        for client in 9..1000 {
            control.set_agent_connection(None);
            control.set_agent_connection(Some(client));
        }
        assert_eq!(messages(&mut control), [closed, opened]);
        control.set_agent_connection(None);
        control.set_agent_connection(Some(999));
        assert_eq!(messages(&mut control), [], "the guest never saw it leave");
    }

    #[test]
    fn a_port_that_is_set_up_again_is_announced_again() {
        let mut control = set_up();
        control.set_agent_connection(Some(7));
        messages(&mut control);
        for _ in 0..1000 {
            control.handle_message(&message(1, event::PORT_READY, 1));
        }
        let opened = Message::PortOpen { port: 1, open: true };
        assert_eq!(messages(&mut control), [Message::PortName { port: 1, name: AGENT_NAME }, opened]);
        assert_eq!(
            control.handle_message(&message(1, event::PORT_OPEN, 1)),
            ControlEffect::OpenChanged { port: 1, open: true }
        );
        // The driver failed to set up the port, so no more messages are sent for it.
        assert_eq!(
            control.handle_message(&message(1, event::PORT_READY, 0)),
            ControlEffect::OpenChanged { port: 1, open: false }
        );
        assert!(!control.is_guest_open(AGENT_PORT));
        assert_eq!(messages(&mut control), []);
    }

    #[test]
    fn nonsense_is_ignored() {
        let mut control = set_up();
        for bad in [
            &b""[..],
            b"1234567",
            &message(2, event::PORT_READY, 1),
            &message(u32::MAX, event::PORT_OPEN, 1),
            &message(1, 999, 1),
        ] {
            assert_eq!(control.handle_message(bad), ControlEffect::Ignored);
        }
        let mut early = Control::default();
        assert_eq!(
            early.handle_message(&message(1, event::PORT_OPEN, 1)),
            ControlEffect::Ignored,
            "the port is not ready"
        );
        assert_eq!(control, set_up());
    }

    #[test]
    fn a_migrated_guest_sees_its_client_disconnect() {
        let mut control = set_up();
        control.set_agent_connection(Some(7));
        messages(&mut control);
        control.handle_message(&message(1, event::PORT_OPEN, 1));
        let saved = serde_json::to_value(control.save()).unwrap();
        let mut restored = Control::restore(serde_json::from_value(saved).unwrap());
        assert!(restored.is_guest_open(AGENT_PORT));
        let closed = Message::PortOpen { port: 1, open: false };
        assert_eq!(messages(&mut restored), [closed]);
        restored.set_agent_connection(Some(7));
        assert_eq!(messages(&mut restored), [Message::PortOpen { port: 1, open: true }]);
    }

    proptest! {
        /// For any driver messages and client changes, few messages are pending, and the driver ends up with the
        /// current state.
        #[test]
        fn pending_messages_are_bounded_and_converge(
            steps in prop::collection::vec(
                (0u32..4, 0u16..9, 0u16..3, prop::option::of(0u64..4), any::<bool>()), 0..200,
            )
        ) {
            let mut control = Control::default();
            for (id, event, value, host, read) in steps {
                control.handle_message(&message(id, event, value));
                control.set_agent_connection(host);
                if read {
                    messages(&mut control);
                }
            }
            messages(&mut control);
            for port in &control.ports {
                prop_assert!(!port.ready || port.reported_connection == port.host_connection);
                prop_assert!(port.ready || !port.guest_open);
            }
        }
    }
}
