//! The console's [`VirtioDevice`] implementation, and the engine that its [`Worker`] thread runs.

use std::sync::Arc;
use std::time::Duration;

use super::ConsoleDeviceError;
use super::active::ActiveQueues;
use super::config::{
    AGENT_PORT, BASE_PORT_COUNT, CONFIG_BYTES, CONSOLE, MAX_NR_PORTS_OFFSET, MULTIPORT, QUEUE_SIZES,
    QUEUE_SIZES_WITH_VDAGENT, VDAGENT_PORT,
};
use super::control::{Control, ControlEffect, PortControl};
use super::metrics::ConsoleMetrics;
use super::port::Port;
use super::state::{SavedConsole, SavedDevice, SavedPort, SavedVdagent};
use crate::agent_channel::AgentChannel;
use crate::bus::read_registers;
use crate::console_hub::{ConsoleSink, ConsoleSource};
use crate::cpu::gate::RunGate;
use crate::event_notifier::EventNotifier;
use crate::state::Version;
use crate::vdagent::VdagentChannel;
use crate::virtio::device::{DeviceError, QueuePosition, decode_state, encode_state};
use crate::virtio::worker::{DeviceEngine, PassOutcome, WorkError, Worker};
use crate::virtio::{Activation, DeviceKind, QueueError, VirtioDevice, VirtioInterrupt};

const VIRTIO_ID_CONSOLE: u16 = 3;

const NAME: &str = "console";

/// A virtio console device.
pub struct Console {
    worker: Worker<Engine>,
    has_vdagent: bool,
    metrics: Arc<ConsoleMetrics>,
}

struct Engine {
    ports: Vec<Port>,
    control: Control,
    agent: Arc<AgentChannel>,
    vdagent: Option<Arc<VdagentChannel>>,
    active: Option<ActiveQueues>,
    /// Input and port state were restored, so the next activation must keep them.
    restored: bool,
    metrics: Arc<ConsoleMetrics>,
}

impl Console {
    /// Creates a console with one port on a hub device and one for the agent. I/O happens only while `gate` is open,
    /// like the guest's vCPUs.
    pub fn open<D>(
        hub_device: Arc<D>,
        agent: Arc<AgentChannel>,
        gate: Arc<RunGate>,
    ) -> Result<Arc<Self>, ConsoleDeviceError>
    where
        D: ConsoleSink + ConsoleSource + 'static,
    {
        Self::with_vdagent(hub_device, agent, None, gate)
    }

    /// Like [`open`](Self::open), with a third port if `vdagent` is set.
    pub(crate) fn with_vdagent(
        hub_device: Arc<impl ConsoleSink + ConsoleSource + 'static>,
        agent: Arc<AgentChannel>,
        vdagent: Option<Arc<VdagentChannel>>,
        gate: Arc<RunGate>,
    ) -> Result<Arc<Self>, ConsoleDeviceError> {
        let has_vdagent = vdagent.is_some();
        let engine = Engine::new(hub_device, agent, vdagent);
        let metrics = Arc::clone(&engine.metrics);
        let worker = Worker::start(NAME, gate, engine).map_err(ConsoleDeviceError)?;
        Ok(Arc::new(Self { worker, has_vdagent, metrics }))
    }

    /// Creates a console without a thread. The caller serves it with [`run_pass_inline`](Self::wake_here).
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn without_thread<D>(
        hub_device: Arc<D>,
        agent: Arc<AgentChannel>,
        gate: Arc<RunGate>,
    ) -> Result<Arc<Self>, ConsoleDeviceError>
    where
        D: ConsoleSink + ConsoleSource + 'static,
    {
        let engine = Engine::new(hub_device, agent, None);
        let metrics = Arc::clone(&engine.metrics);
        let worker = Worker::without_thread(NAME, gate, engine).map_err(ConsoleDeviceError)?;
        Ok(Arc::new(Self { worker, has_vdagent: false, metrics }))
    }

    pub fn metrics(&self) -> &ConsoleMetrics {
        &self.metrics
    }

    /// Runs one pass on the test's thread.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn run_pass_inline(&self) {
        self.worker.run_pass_now();
    }
}

impl Engine {
    fn new<D>(hub_device: Arc<D>, agent: Arc<AgentChannel>, vdagent: Option<Arc<VdagentChannel>>) -> Self
    where
        D: ConsoleSink + ConsoleSource + 'static,
    {
        let metrics = Arc::new(ConsoleMetrics::default());
        let mut ports = vec![
            Port::new(hub_device, CONSOLE, Arc::clone(&metrics)),
            Port::new(Arc::clone(&agent), AGENT_PORT, Arc::clone(&metrics)),
        ];
        // The device's metrics cover only the ports that every guest has.
        ports.extend(vdagent.clone().map(|channel| Port::new(channel, 0, Arc::default())));
        let control = Control::default();
        let mut engine = Self { ports, control, agent, vdagent, active: None, restored: false, metrics };
        engine.reset_control();
        engine
    }

    fn reset_control(&mut self) {
        self.control = Control::default();
        if self.vdagent.is_some() {
            self.control.add_vdagent_port(PortControl::default());
        }
    }

    fn save(&self) -> SavedDevice {
        let save_port = |index: usize| SavedPort {
            unread: self.ports[index].unread().to_vec(),
            control: self.control.save_port(index),
        };
        let bridge = self.vdagent.as_ref().map(|channel| channel.with(|bridge| bridge.clone()));
        SavedDevice {
            console: SavedConsole { version: Version, ports: (0..BASE_PORT_COUNT).map(save_port).collect() },
            vdagent: bridge.map(|bridge| SavedVdagent { port: save_port(VDAGENT_PORT), bridge }),
        }
    }

    fn activate(&mut self, activation: Activation) {
        if !std::mem::take(&mut self.restored) {
            self.ports[CONSOLE].discard_input();
            self.reset_control();
        }
        self.agent.set_guest_open(self.control.is_guest_open(AGENT_PORT));
        self.active = Some(ActiveQueues::new(activation, self.ports.len()));
    }

    fn try_serve(&mut self) -> Result<PassOutcome, QueueError> {
        let Self { ports, control, agent, vdagent, active, metrics, .. } = self;
        let Some(active) = active.as_mut() else {
            return Ok(PassOutcome::Idle);
        };
        if control.set_agent_connection(agent.acknowledge()) {
            ports[AGENT_PORT].clear_unread();
        }
        let mut outcome = PassOutcome::Idle;
        // Serve ports before control messages, so that data written before a port was closed is read first.
        for (port, queues) in ports.iter_mut().zip(&mut active.ports) {
            if let Some(queues) = queues {
                outcome = outcome.merge(port.serve(queues)?);
            }
        }
        if let Some(queues) = &mut active.control {
            let on_message = |message: &[u8]| match control.handle_message(message) {
                ControlEffect::Updated => true,
                ControlEffect::OpenChanged { port: AGENT_PORT, open } => {
                    if !open {
                        ports[AGENT_PORT].clear_unread();
                    }
                    agent.set_guest_open(open);
                    true
                }
                ControlEffect::OpenChanged { port: VDAGENT_PORT, open } => {
                    set_vdagent_open(vdagent.as_deref(), ports, open);
                    true
                }
                ControlEffect::OpenChanged { .. } => true,
                ControlEffect::Ignored => false,
            };
            let input = queues.read_control_messages(on_message, metrics)?;
            // Data may have been waiting for the port to open.
            if input.has_changed {
                outcome = PassOutcome::More;
            }
            outcome = outcome.merge(input.outcome).merge(queues.send_control_messages(control, metrics)?);
        }
        Ok(outcome)
    }
}

fn set_vdagent_open(channel: Option<&VdagentChannel>, ports: &mut [Port], open: bool) {
    let Some(channel) = channel else { return };
    if !open {
        ports[VDAGENT_PORT].clear_unread();
    }
    channel.with(|bridge| bridge.set_port_open(open));
}

impl DeviceEngine for Engine {
    fn events(&self) -> Vec<Arc<EventNotifier>> {
        let Some(active) = &self.active else {
            return Vec::new();
        };
        let sources = self.ports.iter().map(|port| port.source().notifier());
        active.kicks().iter().chain(sources).cloned().collect()
    }

    fn serve(&mut self, _now: Duration) -> Result<PassOutcome, WorkError> {
        Ok(self.try_serve().inspect_err(|_| self.metrics.driver_errors.add(1))?)
    }

    /// After a stop, no guest process has a port open.
    fn stop(&mut self) -> Option<Arc<dyn VirtioInterrupt>> {
        self.ports[AGENT_PORT].clear_unread();
        self.agent.set_guest_open(false);
        set_vdagent_open(self.vdagent.as_deref(), &mut self.ports, false);
        self.active.take().map(ActiveQueues::into_interrupt)
    }
}

impl VirtioDevice for Console {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: VIRTIO_ID_CONSOLE, class: [0x07, 0x80, 0x00], name: NAME }
    }

    fn features(&self) -> u64 {
        MULTIPORT
    }

    fn queue_sizes(&self) -> &'static [u16] {
        if self.has_vdagent { QUEUE_SIZES_WITH_VDAGENT } else { QUEUE_SIZES }
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let mut config = [0; CONFIG_BYTES];
        config[MAX_NR_PORTS_OFFSET] = BASE_PORT_COUNT as u8 + u8::from(self.has_vdagent);
        read_registers(&config, offset, data);
    }

    fn activate(&self, activation: Activation) -> Result<(), DeviceError> {
        self.worker.update_and_wake(|engine| engine.activate(activation));
        Ok(())
    }

    fn begin_reset(&self) {
        self.worker.update_and_wake(|engine| drop(engine.stop()));
    }

    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        Ok(self.worker.inspect(|engine| engine.active.as_ref().map(ActiveQueues::positions).unwrap_or_default()))
    }

    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        encode_state(NAME, &self.worker.inspect(Engine::save))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), DeviceError> {
        let saved: SavedDevice = decode_state(NAME, saved)?;
        saved.check_vdagent(self.has_vdagent)?;
        let [console, agent] = saved.console.into_ports()?;
        self.worker.update_and_wake(|engine| {
            engine.control = Control::restore([console.control, agent.control]);
            engine.ports[CONSOLE].restore(console.unread);
            engine.ports[AGENT_PORT].restore(agent.unread);
            if let (Some(channel), Some(saved)) = (&engine.vdagent, saved.vdagent) {
                engine.control.add_vdagent_port(saved.port.control);
                engine.ports[VDAGENT_PORT].restore(saved.port.unread);
                channel.with(|bridge| bridge.restore(saved.bridge));
            }
            engine.restored = true;
        });
        Ok(())
    }
}
