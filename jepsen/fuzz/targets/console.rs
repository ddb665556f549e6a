//! Fuzzes virtio-console ports and control messages with a hostile driver, a console client and an agent client.
#![no_main]

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fuzz::guest::{self, Buffer, FIRST_DEVICE_TAG, Guest};
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::agent_channel::{AgentChannel, AgentClient, AgentRead, TO_GUEST_BUFFER_BYTES};
use vmm::console_hub::{ConsoleClient, ConsoleHub};
use vmm::cpu::gate::RunGate;
use vmm::devices::console::Console;
use vmm::devices::console::config::{CONTROL_RECEIVE, CONTROL_TRANSMIT, MULTIPORT, QUEUE_SIZES};
use vmm::virtio::device::QueuePosition;
use vmm::virtio::{Activation, VirtioDevice};

const SHAPE_EVENT_IDX: u8 = 1;
const SHAPE_SINGLE_PORT: u8 = 2;
const AGENT_DETACH: u8 = 0;
const AGENT_ATTACH: u8 = 1;
const AGENT_READ: u8 = 2;

/// A control message: id, event, value, and what follows.
const CONTROL: u8 = FIRST_DEVICE_TAG;
/// Guest output: port, form, buffers.
const PRINT: u8 = FIRST_DEVICE_TAG + 1;
/// Buffers to read into: which queue, how many, form, buffers.
const ADD_RECEIVE_BUFFERS: u8 = FIRST_DEVICE_TAG + 2;
/// The console's thread wakes.
const SERVE: u8 = FIRST_DEVICE_TAG + 3;
/// Input from the console client.
const SEND_INPUT: u8 = FIRST_DEVICE_TAG + 4;
/// The agent client: 0 disconnects, 1 connects, 2 reads; any other value sends the remaining bytes.
const CLIENT: u8 = FIRST_DEVICE_TAG + 5;
/// Restarts the driver: features, disabled queues.
const RESET: u8 = FIRST_DEVICE_TAG + 6;
/// Migrates to a new device.
const MIGRATE: u8 = FIRST_DEVICE_TAG + 7;
/// Restores an arbitrary state.
const STATE: u8 = FIRST_DEVICE_TAG + 8;
const TAG_COUNT: u8 = FIRST_DEVICE_TAG + 9;

const QUEUES: usize = QUEUE_SIZES.len();
/// Queues to the guest, and from it, by port.
const RECEIVE: [usize; 2] = [0, 4];
const TRANSMIT: [usize; 2] = [1, 5];
/// Passes after which a console without new input must be idle.
const MAX_PASSES: usize = 64;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut pieces = Pieces(data);
    let (shape, settings) = pieces.next().unwrap_or((0, &[]));
    let mut terminal = Terminal::new(shape, settings.first().copied().unwrap_or(0));
    for (tag, body) in pieces {
        terminal.act(tag % TAG_COUNT, body);
    }
});

struct Terminal {
    guest: Guest,
    hub: Arc<ConsoleHub>,
    console_client: ConsoleClient,
    channel: Arc<AgentChannel>,
    client: Option<AgentClient>,
    console: Arc<Console>,
    features: u64,
    /// The driver has these queues.
    enabled: [bool; QUEUES],
}

impl Terminal {
    fn new(shape: u8, disabled_queues: u8) -> Self {
        let hub = ConsoleHub::new();
        let console_client = hub.attach().expect("the first client");
        let channel = AgentChannel::new().expect("an event descriptor");
        let guest = Guest::new(QUEUE_SIZES, shape & SHAPE_EVENT_IDX != 0);
        let console = console(&hub, &channel);
        let features = if shape & SHAPE_SINGLE_PORT == 0 { MULTIPORT } else { 0 };
        let enabled = enabled(disabled_queues);
        let mut terminal = Self { guest, hub, console_client, channel, client: None, console, features, enabled };
        terminal.activate(&[]);
        terminal
    }

    fn activate(&mut self, positions: &[QueuePosition]) {
        let queue = |index: usize| {
            let position = positions.get(index).copied().unwrap_or_default();
            self.enabled[index].then(|| self.guest.active_queue(index, position))
        };
        let interrupt: Arc<guest::Interrupts> = Arc::clone(&self.guest.interrupts);
        let activation = Activation {
            memory: self.guest.memory.clone(),
            features: self.features,
            queues: (0..QUEUES).map(queue).collect(),
            interrupt,
        };
        self.console.activate(activation).expect("a console takes any queues");
    }

    fn act(&mut self, tag: u8, body: &[u8]) {
        if self.guest.act(tag, body) {
            return;
        }
        let mut fields = Fields(body);
        match tag {
            CONTROL => {
                let at = 0x1_0000;
                self.guest.poke(at, body);
                let chain = [Buffer { address: at, len: body.len() as u32, write: false }];
                self.guest.chain(usize::from(CONTROL_TRANSMIT), None, 0, &chain);
            }
            PRINT => {
                let (port, chain_flags) = (usize::from(fields.u8() & 1), fields.u8());
                let chain = guest::buffers(&mut fields);
                self.guest.chain(TRANSMIT[port], None, chain_flags, &chain);
            }
            ADD_RECEIVE_BUFFERS => {
                let queue = [RECEIVE[0], RECEIVE[1], usize::from(CONTROL_RECEIVE)][usize::from(fields.u8()) % 3];
                let (count, chain_flags) = (fields.u8(), fields.u8());
                let chain = guest::buffers(&mut fields);
                let chain: Vec<_> = chain.into_iter().map(|buffer| Buffer { write: true, ..buffer }).collect();
                for _ in 0..=count % 32 {
                    self.guest.chain(queue, None, chain_flags, &chain);
                }
            }
            SERVE => self.serve(usize::from(fields.u8())),
            SEND_INPUT => drop(self.console_client.send_input(body)),
            CLIENT => self.drive_agent_client(fields.u8(), fields.rest()),
            RESET => {
                self.console.begin_reset();
                assert!(self.console.is_reset() && !self.channel.is_guest_open());
                self.guest.restart();
                self.features = if fields.u8() & 1 == 0 { MULTIPORT } else { 0 };
                self.enabled = enabled(fields.u8());
                self.activate(&[]);
            }
            MIGRATE => {
                let saved = self.console.save().expect("a state is JSON");
                assert!(self.restore_from(saved.clone()), "a saved state can be restored");
                assert_eq!(self.console.save().expect("a state is JSON"), saved, "a restored state is saved unchanged");
            }
            _ => {
                let Ok(state) = serde_json::from_slice::<serde_json::Value>(body) else { return };
                if self.restore_from(state) {
                    let saved = self.console.save().expect("a state is JSON");
                    assert!(self.restore_from(saved), "a saved state can be restored");
                }
            }
        }
    }

    /// Restores a state into a new device. Returns false if the state is invalid.
    fn restore_from(&mut self, state: serde_json::Value) -> bool {
        let positions = self.console.positions().expect("a console knows where it is");
        let restored = console(&self.hub, &self.channel);
        if restored.restore(state).is_err() {
            return false;
        }
        self.console = restored;
        if !positions.is_empty() {
            self.activate(&positions);
            assert_eq!(self.console.positions().expect("as before"), positions);
        }
        true
    }

    fn serve(&mut self, passes: usize) {
        let resets = self.guest.interrupts.resets.load(Ordering::Relaxed);
        for _ in 0..=passes.min(MAX_PASSES) {
            let console = &self.console;
            self.guest.step(|| console.run_pass_inline());
        }
        let positions = self.console.positions().expect("a console knows where it is");
        let needs_reset = self.guest.interrupts.resets.load(Ordering::Relaxed) != resets;
        assert!(!needs_reset || positions.is_empty(), "a console that needs a reset serves no queues");
        assert!(!needs_reset || !self.channel.is_guest_open());
        let multiport = self.features & MULTIPORT != 0;
        for (queue, position) in positions.into_iter().enumerate() {
            let is_pair_enabled = self.enabled[queue] && self.enabled[queue ^ 1];
            if is_pair_enabled && (multiport || queue < 2) {
                self.guest.check_position(queue, position);
            } else {
                assert_eq!(position, QueuePosition::default(), "queue {queue} is not served");
            }
        }
    }

    fn drive_agent_client(&mut self, action: u8, bytes: &[u8]) {
        match (action, &self.client) {
            (AGENT_DETACH, _) => self.client = None,
            (AGENT_ATTACH, None) => self.client = self.channel.attach().ok(),
            (AGENT_ATTACH, Some(client)) => {
                let Ok(next) = self.channel.attach() else { return };
                // Only one client can attach, so the guest must have disconnected the previous one.
                let mut buffer = [0; 4096];
                while let AgentRead::Bytes(_) = client.read(&mut buffer) {}
                assert_eq!(client.read(&mut buffer), AgentRead::Ended);
                self.client = Some(next);
            }
            (AGENT_READ, Some(client)) => {
                let mut buffer = vec![0; 4096];
                if let AgentRead::Bytes(count) = client.read(&mut buffer) {
                    assert!((1..=buffer.len()).contains(&count));
                }
            }
            (_, Some(client)) => {
                let capacity = client.free_bytes();
                assert!(capacity <= TO_GUEST_BUFFER_BYTES);
                assert_eq!(client.send(bytes), bytes.len().min(capacity));
            }
            _ => {}
        }
    }
}

fn console(hub: &ConsoleHub, channel: &Arc<AgentChannel>) -> Arc<Console> {
    let device = Arc::new(hub.add_device().expect("an event descriptor"));
    Console::without_thread(device, Arc::clone(channel), RunGate::new()).expect("an event descriptor")
}

fn enabled(disabled_queues: u8) -> [bool; QUEUES] {
    std::array::from_fn(|queue| disabled_queues & 1 << queue == 0)
}

fn samples() -> Vec<Vec<u8>> {
    let control = |id: u32, event: u16, value: u16| {
        (CONTROL, [&id.to_le_bytes()[..], &event.to_le_bytes(), &value.to_le_bytes()].concat())
    };
    let buffer = |len: u16| guest::buffer_bytes(0, 0x800, len);
    let print = |port: u8, chain_flags: u8| (PRINT, [&[port, chain_flags][..], &buffer(300), &buffer(5000)].concat());
    let add_receive_buffers =
        |queue: u8, count: u8| (ADD_RECEIVE_BUFFERS, [&[queue, count, 0][..], &buffer(64)].concat());
    let serve = || (SERVE, vec![4]);
    let client = |action: u8| (CLIENT, [&[action][..], b"{\"execute\":\"guest-ping\"}\n"].concat());
    let set_up = || {
        vec![
            add_receive_buffers(2, 15),
            control(u32::MAX, 0, 1),
            control(0, 3, 1),
            control(1, 3, 1),
            serve(),
            control(1, 6, 1),
            client(1),
            client(9),
            add_receive_buffers(0, 3),
            add_receive_buffers(1, 3),
            (SEND_INPUT, b"ls\n".to_vec()),
            serve(),
            print(0, 0),
            print(1, guest::INDIRECT),
            serve(),
            client(2),
        ]
    };
    let sample = |shape: u8, disabled_queues: u8, extra_steps: Vec<(u8, Vec<u8>)>| {
        let mut pieces = vec![(shape, vec![disabled_queues])];
        pieces.extend(set_up());
        pieces.extend(extra_steps);
        pieces.extend(set_up());
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    let state = br#"{"version":2,"ports":[{"unread":[7],"control":{"add":true,"describe":false,"ready":true,"guest_open":true,"told":true}},
        {"unread":[1,2],"control":{"add":false,"describe":true,"ready":true,"guest_open":true,"told":false}}]}"#;
    vec![
        sample(1, 0, vec![(MIGRATE, vec![])]),
        sample(0, 0, vec![(RESET, vec![1, 0])]),
        sample(2, 0, vec![(RESET, vec![0, 4])]),
        sample(1, 8, vec![client(0), serve(), client(1), serve()]),
        sample(1, 0, vec![(STATE, state.to_vec())]),
        sample(1, 0, vec![control(1, 3, 0), control(7, 6, 1), control(1, 6, 0), serve()]),
    ]
}
