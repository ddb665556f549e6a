//! Tests the guest agent port with a MULTIPORT driver: setup, both directions, client connects and disconnects, and a
//! malicious driver.

use std::sync::Arc;

use super::Console;
use super::config::{
    AGENT_NAME, AGENT_PORT, AGENT_RECEIVE, AGENT_TRANSMIT, CONSOLE, CONTROL_RECEIVE, CONTROL_TRANSMIT, MAX_CHAIN_BYTES,
    TRANSMIT,
};
use crate::agent_channel::{AgentChannel, AgentClient, AgentRead, TO_CLIENT_BUFFER_BYTES};
use crate::console_hub::ConsoleHub;
use crate::cpu::gate::RunGate;
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::pci::PciFunction;
use crate::virtio::VirtioPci;
use crate::virtio::testing::{Buffer, Descriptor, FakeDriver, NEXT, attach};

const RX: usize = AGENT_RECEIVE as usize;
const TX: usize = AGENT_TRANSMIT as usize;
const CONTROL_RX: usize = CONTROL_RECEIVE as usize;
const CONTROL_TX: usize = CONTROL_TRANSMIT as usize;

const DEVICE_READY: u16 = 0;
const PORT_READY: u16 = 3;
const PORT_OPEN: u16 = 6;

const BUFFER_BYTES: u32 = 64;

struct Guest {
    driver: FakeDriver,
    console: Arc<Console>,
    channel: Arc<AgentChannel>,
    hub: Arc<ConsoleHub>,
}

/// id, event, value, payload.
type Message = (u32, u16, u16, Vec<u8>);

impl Guest {
    /// A started driver that has sent no message yet.
    fn new() -> Self {
        let hub = ConsoleHub::new();
        let channel = AgentChannel::new().unwrap();
        let console = Console::open(Arc::new(hub.add_device().unwrap()), Arc::clone(&channel), RunGate::new()).unwrap();
        let mut driver = attach(console.clone());
        driver.start();
        Self { driver, console, channel, hub }
    }

    /// A guest that has set up both ports and whose agent has opened its port.
    fn with_agent() -> Self {
        let mut guest = Self::new();
        guest.set_up();
        guest.send_control(1, PORT_OPEN, 1);
        guest.until("the port to be open", |guest| guest.channel.is_guest_open());
        guest
    }

    fn set_up(&mut self) {
        self.send_control(u32::MAX, DEVICE_READY, 1);
        let added: Vec<_> = (0..2).map(|_| self.receive_control()).collect();
        assert_eq!(added, [(0, 1, 1, vec![]), (1, 1, 1, vec![])]);
        self.send_control(0, PORT_READY, 1);
        assert_eq!(self.receive_control(), (0, 4, 1, vec![]), "a console");
        assert_eq!(self.receive_control(), (0, PORT_OPEN, 1, vec![]), "the host side of the console is always open");
        self.send_control(1, PORT_READY, 1);
        assert_eq!(self.receive_control(), (1, 7, 1, AGENT_NAME.into()), "a name");
    }

    fn send_control(&mut self, id: u32, event: u16, value: u16) {
        let bytes = [&id.to_le_bytes()[..], &event.to_le_bytes(), &value.to_le_bytes()].concat();
        self.send_control_bytes(&bytes);
    }

    fn send_control_bytes(&mut self, bytes: &[u8]) {
        let at = self.driver.buffer(bytes);
        self.driver.submit(CONTROL_TX, &[Buffer::Out(at, bytes.len() as u32)]);
        self.driver.used(CONTROL_TX);
    }

    /// The device's next message.
    fn receive_control(&mut self) -> Message {
        let at = self.driver.buffer(&[0; BUFFER_BYTES as usize]);
        self.driver.submit(CONTROL_RX, &[Buffer::In(at, BUFFER_BYTES)]);
        let (_, len) = self.driver.used(CONTROL_RX);
        decode(&self.driver.bytes(at, len as usize))
    }

    fn write(&mut self, bytes: &[u8]) {
        self.write_without_wait(bytes);
        self.driver.used(TX);
    }

    fn write_without_wait(&mut self, bytes: &[u8]) {
        let at = self.driver.buffer(bytes);
        self.driver.submit(TX, &[Buffer::Out(at, bytes.len() as u32)]);
    }

    fn read(&mut self) -> Vec<u8> {
        let at = self.driver.buffer(&[0; BUFFER_BYTES as usize]);
        self.driver.submit(RX, &[Buffer::In(at, BUFFER_BYTES)]);
        let (_, len) = self.driver.used(RX);
        self.driver.bytes(at, len as usize)
    }

    fn until(&self, what: &str, mut done: impl FnMut(&Self) -> bool) {
        self.driver.wait(what, |_| done(self));
    }

    /// Attaches a client and consumes the PORT_OPEN message.
    fn client(&mut self) -> AgentClient {
        let client = self.channel.attach().unwrap();
        assert_eq!(self.receive_control(), (1, PORT_OPEN, 1, vec![]));
        client
    }
}

fn decode(bytes: &[u8]) -> Message {
    let (header, rest) = bytes.split_first_chunk::<8>().expect("a message has a header");
    let value = |at: usize| u16::from_le_bytes([header[at], header[at + 1]]);
    (u32::from(value(0)) | u32::from(value(2)) << 16, value(4), value(6), rest.to_vec())
}

fn read_all(client: &AgentClient) -> Vec<u8> {
    let mut all = Vec::new();
    let mut buffer = [0; 4096];
    while let AgentRead::Bytes(count) = client.read(&mut buffer) {
        all.extend_from_slice(&buffer[..count]);
    }
    all
}

#[test]
fn the_driver_finds_two_ports_by_number_and_name() {
    let mut guest = Guest::new();
    let mut max_nr_ports = [0; 4];
    guest.driver.function.bar_read(0, 0x2004, &mut max_nr_ports);
    assert_eq!(u32::from_le_bytes(max_nr_ports), 2);
    guest.set_up();
    assert!(!guest.channel.is_guest_open());
    // After a reset the handshake repeats.
    guest.driver.reset();
    guest.driver.start();
    guest.set_up();
}

#[test]
fn a_request_and_its_response_pass() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    client.send(b"{\"execute\":\"guest-ping\"}\n");
    assert_eq!(guest.read(), b"{\"execute\":\"guest-ping\"}\n");
    guest.write(b"{\"return\": {}}\n");
    assert_eq!(read_all(&client), b"{\"return\": {}}\n");
    let metrics = guest.console.metrics();
    assert_eq!(
        (
            metrics.ports[AGENT_PORT].bytes_in.get(),
            metrics.ports[AGENT_PORT].bytes_out.get(),
            metrics.ports[CONSOLE].bytes_out.get()
        ),
        (25, 15, 0)
    );
    assert!(guest.hub.scrollback().is_empty(), "agent output must not reach the console");
}

#[test]
fn the_guest_is_notified_of_clients_and_gets_no_data_from_departed_ones() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    client.send(b"shutdown");
    // The device reads the request but has no guest buffer for it.
    guest.until("the request to be taken", |guest| guest.channel.counters().bytes_in == 8);
    drop(client);
    assert_eq!(guest.receive_control(), (1, PORT_OPEN, 0, vec![]));
    guest.write(b"to nobody");
    let client = guest.client();
    client.send(b"ping");
    assert_eq!(guest.read(), b"ping");
    assert_eq!(read_all(&client), b"");
    assert_eq!(guest.channel.counters().bytes_discarded, 9);
}

#[test]
fn a_change_of_clients_is_seen_as_a_change() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    drop(client);
    let _next = guest.channel.attach().unwrap();
    assert_eq!(
        [guest.receive_control(), guest.receive_control()],
        [(1, PORT_OPEN, 0, vec![]), (1, PORT_OPEN, 1, vec![])]
    );
}

#[test]
fn a_client_waits_for_the_agent_and_ends_with_it() {
    let mut guest = Guest::new();
    let client = guest.channel.attach().unwrap();
    client.send(b"sync");
    guest.set_up();
    assert_eq!(guest.receive_control(), (1, PORT_OPEN, 1, vec![]));
    let at = guest.driver.buffer(&[0; 8]);
    guest.driver.submit(RX, &[Buffer::In(at, 8)]);
    // The device serves everything in order, so this does not depend on timing.
    guest.send_control(0, PORT_OPEN, 1);
    assert!(guest.driver.try_used(RX).is_none(), "no guest process has the port open");
    guest.send_control(1, PORT_OPEN, 1);
    assert_eq!(guest.driver.used(RX).1, 4);

    guest.write(b"bye");
    guest.send_control(1, PORT_OPEN, 0);
    guest.until("the end", |guest| !guest.channel.is_guest_open());
    assert_eq!(read_all(&client), b"bye");
    assert_eq!(client.read(&mut [0; 8]), AgentRead::Ended);
}

#[test]
fn a_reset_ends_the_session() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    guest.driver.reset();
    assert_eq!(client.read(&mut [0; 8]), AgentRead::Ended);
    assert!(!guest.channel.is_guest_open());
    drop(client);
    // A guest reset drops the whole machine.
    let mut guest = Guest::with_agent();
    let client = guest.client();
    let channel = Arc::clone(&guest.channel);
    drop(guest);
    assert_eq!(client.read(&mut [0; 8]), AgentRead::Ended);
    assert!(!channel.is_guest_open());
}

#[test]
fn a_slow_client_blocks_the_guest_without_data_loss() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    let text: Vec<u8> = (0..TO_CLIENT_BUFFER_BYTES as u32 / 2).flat_map(u32::to_le_bytes).collect();
    for part in text.chunks(16 << 10) {
        guest.write_without_wait(part);
    }
    let mut used = 0;
    guest.driver.wait("the channel to be full", |_| {
        used = guest.channel.counters().bytes_out;
        used >= TO_CLIENT_BUFFER_BYTES as u64
    });
    assert_eq!(used, TO_CLIENT_BUFFER_BYTES as u64, "the rest stays in the ring");
    let mut got = Vec::new();
    guest.until("the rest", |_| {
        got.extend(read_all(&client));
        got.len() == text.len()
    });
    assert!(got == text);
}

#[test]
fn unread_control_messages_do_not_accumulate() {
    let mut guest = Guest::with_agent();
    for _ in 0..500 {
        guest.send_control(u32::MAX, DEVICE_READY, 1);
        guest.send_control(1, PORT_READY, 1);
        drop(guest.channel.attach());
    }
    // A pass in progress may still consider the last client attached.
    guest.console.run_pass_inline();
    // When the driver finally reads, it gets each message once.
    let messages: Vec<_> = (0..3).map(|_| guest.receive_control()).collect();
    assert_eq!(messages, [(0, 1, 1, vec![]), (1, 1, 1, vec![]), (1, 7, 1, AGENT_NAME.into())]);
    let at = guest.driver.buffer(&[0; 64]);
    guest.driver.submit(CONTROL_RX, &[Buffer::In(at, 64)]);
    guest.send_control(0, PORT_OPEN, 1);
    assert!(guest.driver.try_used(CONTROL_RX).is_none());
}

#[test]
fn nonsense_on_the_control_queue_is_counted_and_changes_nothing() {
    let mut guest = Guest::with_agent();
    guest.send_control_bytes(b"short");
    guest.send_control(7, PORT_READY, 1);
    guest.send_control(1, 4711, 1);
    let at = guest.driver.buffer(&[0; 16]);
    // A writable buffer where the device reads.
    guest.driver.submit(CONTROL_TX, &[Buffer::In(at, 16)]);
    guest.driver.used(CONTROL_TX);
    assert_eq!(guest.console.metrics().control_ignored.get(), 4);
    assert!(guest.channel.is_guest_open());

    // A buffer that is too small comes back empty, and the message waits for another.
    let _client = guest.channel.attach().unwrap();
    let small = guest.driver.buffer(&[0; 4]);
    guest.driver.submit(CONTROL_RX, &[Buffer::In(small, 4)]);
    assert_eq!(guest.driver.used(CONTROL_RX).1, 0);
    assert_eq!(guest.receive_control(), (1, PORT_OPEN, 1, vec![]));
}

#[test]
fn a_chain_beyond_the_bound_is_cut_and_counted() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    let chunk = 1 << 20;
    let at = guest.driver.buffer(&vec![b'x'; chunk]);
    let buffers = [Buffer::Out(at, chunk as u32), Buffer::Out(at, 5)];
    guest.driver.submit(TX, &buffers);
    guest.driver.used(TX);
    assert_eq!(read_all(&client).len() as u64, MAX_CHAIN_BYTES);
    assert_eq!(guest.console.metrics().ports[AGENT_PORT].bytes_truncated.get(), 5);
}

#[test]
fn a_broken_control_ring_needs_a_reset_and_ends_the_session() {
    let mut guest = Guest::with_agent();
    let client = guest.client();
    for (i, next) in [(0, 1), (1, 0)] {
        guest.driver.descriptor(CONTROL_TX, i, Descriptor { address: 0x1000, len: 8, flags: NEXT, next });
    }
    guest.driver.offer(CONTROL_TX, 0);
    guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
    assert_eq!(client.read(&mut [0; 8]), AgentRead::Ended);
    drop(client);
    guest.driver.reset();
    guest.driver.start();
    guest.set_up();
}

#[test]
fn the_console_works_alongside_the_agent_port() {
    let mut guest = Guest::with_agent();
    let at = guest.driver.buffer(b"login: ");
    guest.driver.submit(usize::from(TRANSMIT), &[Buffer::Out(at, 7)]);
    guest.driver.used(usize::from(TRANSMIT));
    assert_eq!(guest.hub.scrollback(), b"login: ");
}

#[test]
fn the_ports_are_part_of_the_saved_state() {
    let mut guest = Guest::with_agent();
    let _client = guest.client();
    guest.until("both ends to be idle", |_| true);
    let saved = guest.driver.function.save().unwrap();

    let mut destination = Guest::new();
    let memory = guest.driver.memory.clone();
    let function = VirtioPci::new(destination.console.clone(), memory, &*FakeMsi::new(), FakeIoEvents::new()).unwrap();
    function.restore(saved.clone()).unwrap();
    guest.driver.function = function;
    std::mem::swap(&mut guest.channel, &mut destination.channel);
    assert!(guest.channel.is_guest_open(), "the port is still open in the guest");
    // The old client stayed on the source.
    assert_eq!(guest.receive_control(), (1, PORT_OPEN, 0, vec![]));
    let client = guest.client();
    client.send(b"ping");
    assert_eq!(guest.read(), b"ping");

    let mut old = saved;
    old["device"]["version"] = 1.into();
    let other = Guest::new();
    let function =
        VirtioPci::new(other.console.clone(), guest.driver.memory.clone(), &*FakeMsi::new(), FakeIoEvents::new());
    assert!(function.unwrap().restore(old).is_err());
}

#[test]
fn the_clipboard_port_continues_partial_messages_after_a_migration() {
    use crate::vdagent::VdagentChannel;
    use crate::vdagent::tests::{CAPABILITIES, CLIPBOARD, GRAB, LINUX, REQUEST, le, message, utf8};
    use crate::virtio::VirtioDevice;

    let (hub, channel) = (ConsoleHub::new(), AgentChannel::new().unwrap());
    let open = |vdagent| {
        Console::with_vdagent(Arc::new(hub.add_device().unwrap()), channel.clone(), vdagent, RunGate::new()).unwrap()
    };
    let write = |driver: &mut FakeDriver, bytes: &[u8]| {
        let at = driver.buffer(bytes);
        driver.submit(7, &[Buffer::Out(at, bytes.len() as u32)]);
        driver.used(7);
    };
    let expect = |driver: &mut FakeDriver, bytes: &[u8]| {
        let at = driver.buffer(&[0; BUFFER_BYTES as usize]);
        driver.submit(6, &[Buffer::In(at, bytes.len() as u32)]);
        let (_, len) = driver.used(6);
        assert_eq!(driver.bytes(at, len as usize), bytes);
    };
    let vdagent = VdagentChannel::new().unwrap();
    let console = open(Some(vdagent.clone()));
    let mut guest = Guest { driver: attach(console.clone()), console, channel: channel.clone(), hub: hub.clone() };
    guest.driver.start();
    guest.send_control(u32::MAX, DEVICE_READY, 1);
    assert_eq!([(); 3].map(|()| guest.receive_control().0), [0, 1, 2]);
    guest.send_control(2, PORT_READY, 1);
    assert_eq!(guest.receive_control(), (2, 7, 1, b"com.redhat.spice.0".to_vec()));
    assert_eq!(guest.receive_control(), (2, PORT_OPEN, 1, vec![]));
    guest.send_control(2, PORT_OPEN, 1);
    write(&mut guest.driver, &message(CAPABILITIES, &le(&[1, LINUX])));
    expect(&mut guest.driver, &message(CAPABILITIES, &le(&[0, 0x26])));
    vdagent.update(|bridge| bridge.set_viewer_text(Ok(Some("한글".into()))));
    let (grab, request) = (message(GRAB, &utf8("")), message(REQUEST, &utf8("")));
    expect(&mut guest.driver, &grab[..11]);
    write(&mut guest.driver, &request[..11]);

    let saved = guest.driver.function.save().unwrap();
    guest.console.begin_reset();
    assert!(open(None).restore(saved["device"].clone()).is_err());
    guest.console = open(Some(VdagentChannel::new().unwrap()));
    let memory = guest.driver.memory.clone();
    guest.driver.function =
        VirtioPci::new(guest.console.clone(), memory, &*FakeMsi::new(), FakeIoEvents::new()).unwrap();
    guest.driver.function.restore(saved).unwrap();
    expect(&mut guest.driver, &grab[11..]);
    write(&mut guest.driver, &request[11..]);
    expect(&mut guest.driver, &message(CLIPBOARD, &utf8("한글")));
    let at = guest.driver.buffer(&[0; BUFFER_BYTES as usize]);
    guest.driver.submit(CONTROL_RX, &[Buffer::In(at, BUFFER_BYTES)]);
    guest.console.run_pass_inline();
    assert_eq!(guest.driver.try_used(CONTROL_RX), None, "the port stays open");
}
