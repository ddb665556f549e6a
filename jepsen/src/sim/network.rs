//! The simulated network. Messages are queued until their delivery time, and links can be cut in one or both
//! directions, lose messages and add delay. Like QUIC streams, streams keep their order and survive a short cut;
//! requests do not.

pub(crate) mod traffic;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering as Atomic};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use consensus::platform::Clock;
use consensus::transport::{Channel, Handler, Peer, PeerStream, RecordSink, RecordSource, Transport, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_node::grants::wire::HEARTBEAT;
use statemachine::HostId;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::clock::HostClock;
use super::random::SimRng;
use super::trace::Trace;

const NETWORK_SEED_SALT: u64 = 0x6e65_7477;

/// Retransmission delay of a stream record on a cut link.
const RETRANSMIT_MS: u64 = 200;
/// The product's idle timeout, after which a connection is lost with its streams and pending requests.
const IDLE_TIMEOUT_MS: u64 = 1_500;
const MAX_HEARTBEAT_HISTORY: usize = 256;

#[derive(Clone)]
pub struct Network(Arc<Mutex<NetworkState>>);

/// One life of a host's process. Messages for an earlier life are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation {
    pub host: HostId,
    pub number: u64,
}

struct Endpoint {
    life: u64,
    runtime: Handle,
    handler: Option<Arc<dyn Handler>>,
}

struct NetworkState {
    now_ms: u64,
    order: u64,
    queue: BinaryHeap<Packet>,
    endpoints: BTreeMap<HostId, Endpoint>,
    cut: BTreeSet<(HostId, HostId)>,
    /// Extra delay of a host's links.
    slow: BTreeMap<HostId, u64>,
    /// One in this many messages is lost; 0 disables loss.
    loss_one_in: u64,
    dice: SimRng,
    trace: Trace,
    /// Send times of each host's heartbeats on its own clock, from which its leases may count.
    heartbeats: BTreeMap<HostId, VecDeque<u64>>,
    pub late_answers: u64,
    pub delivered: u64,
}

struct Packet {
    at_ms: u64,
    order: u64,
    first_try_ms: u64,
    from: Incarnation,
    to: HostId,
    load: Payload,
}

type ResponseResult = Result<Bytes, TransportError>;

enum Payload {
    Request { channel: Channel, body: Bytes, reply: oneshot::Sender<ResponseResult> },
    Answer { reply: oneshot::Sender<ResponseResult>, response: ResponseResult },
    Open { channel: Channel, far: StreamEnd, reply: oneshot::Sender<Result<(), TransportError>> },
    Opened { reply: oneshot::Sender<Result<(), TransportError>>, response: Result<(), TransportError> },
    Record { record: Record },
}

/// A record and its place in its stream.
struct Record {
    wire: mpsc::UnboundedSender<Result<Bytes, TransportError>>,
    number: u64,
    /// The number that the receiver waits for.
    expected: Arc<AtomicU64>,
    payload: Bytes,
}

struct StreamEnd {
    wire: Wire,
    receiver: mpsc::UnboundedReceiver<Result<Bytes, TransportError>>,
}

// A min-heap by time, then by the order of sending.
impl PartialEq for Packet {
    fn eq(&self, other: &Packet) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl Eq for Packet {}
impl PartialOrd for Packet {
    fn partial_cmp(&self, other: &Packet) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Packet {
    fn cmp(&self, other: &Packet) -> Ordering {
        (other.at_ms, other.order).cmp(&(self.at_ms, self.order))
    }
}

impl Network {
    pub fn new(seed: u64, trace: Trace) -> Network {
        Network(Arc::new(Mutex::new(NetworkState {
            now_ms: 0,
            order: 0,
            queue: BinaryHeap::new(),
            endpoints: BTreeMap::new(),
            cut: BTreeSet::new(),
            slow: BTreeMap::new(),
            loss_one_in: 0,
            dice: SimRng::new(seed ^ NETWORK_SEED_SALT),
            trace,
            heartbeats: BTreeMap::new(),
            late_answers: 0,
            delivered: 0,
        })))
    }

    fn wires(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a new life of a host's process and returns its transport.
    pub fn attach(&self, life: Incarnation, runtime: Handle, clock: Arc<HostClock>) -> Arc<SimTransport> {
        let endpoint = Endpoint { life: life.number, runtime, handler: None };
        self.wires().endpoints.insert(life.host, endpoint);
        Arc::new(SimTransport { life, clock, network: self.clone() })
    }

    pub fn detach(&self, host: HostId) {
        self.wires().endpoints.remove(&host);
    }

    pub fn cut(&self, from: HostId, to: HostId) {
        self.wires().cut.insert((from, to));
    }

    pub fn heal(&self, from: HostId, to: HostId) {
        self.wires().cut.remove(&(from, to));
    }

    /// Would a byte that is sent now arrive at a process?
    pub fn carries(&self, from: HostId, to: HostId) -> bool {
        let state = self.wires();
        !state.cut.contains(&(from, to)) && state.endpoints.contains_key(&to)
    }

    pub fn slow(&self, host: HostId, extra_ms: u64) {
        if extra_ms == 0 {
            self.wires().slow.remove(&host);
        } else {
            self.wires().slow.insert(host, extra_ms);
        }
    }

    pub fn lose_one_in(&self, n: u64) {
        self.wires().loss_one_in = n;
    }

    pub fn late_answers(&self) -> u64 {
        self.wires().late_answers
    }

    fn note_heartbeat(&self, host: HostId, local_ns: u64) {
        let mut state = self.wires();
        let sent = state.heartbeats.entry(host).or_default();
        sent.push_back(local_ns);
        if sent.len() > MAX_HEARTBEAT_HISTORY {
            sent.pop_front();
        }
    }

    /// Did a heartbeat leave the host at this moment of its clock?
    pub fn was_heartbeat_sent(&self, host: HostId, local_ns: u64) -> bool {
        self.wires().heartbeats.get(&host).is_some_and(|sent| sent.contains(&local_ns))
    }

    pub fn delivered(&self) -> u64 {
        self.wires().delivered
    }

    /// Delivers what is due, in the order of time.
    pub fn deliver(&self, now_ms: u64) {
        loop {
            let mut state = self.wires();
            state.now_ms = now_ms;
            if state.queue.peek().is_none_or(|packet| packet.at_ms > now_ms) {
                return;
            }
            let Some(packet) = state.queue.pop() else { return };
            let arrival = state.arrive(packet);
            // Handlers and wakers run without the lock: they may send.
            drop(state);
            if let Some(arrival) = arrival {
                arrival.act(self);
            }
        }
    }

    fn send(&self, from: Incarnation, to: HostId, load: Payload) {
        self.wires().send(from, to, load, None);
    }
}

impl NetworkState {
    fn send(&mut self, from: Incarnation, to: HostId, load: Payload, not_before_ms: Option<u64>) -> u64 {
        let mut delay_ms = self.dice.range(1..4);
        if self.dice.one_in(40) {
            delay_ms += self.dice.range(5..40);
        }
        delay_ms += [from.host, to].iter().filter_map(|host| self.slow.get(host)).sum::<u64>();
        let at_ms = (self.now_ms + delay_ms).max(not_before_ms.unwrap_or(0));
        self.order += 1;
        self.queue.push(Packet { at_ms, order: self.order, first_try_ms: self.now_ms, from, to, load });
        at_ms
    }

    fn arrive(&mut self, packet: Packet) -> Option<Arrival> {
        // A cut link drops the packet.
        if self.cut.contains(&(packet.from.host, packet.to)) {
            return self.lose(packet);
        }
        if let Payload::Record { record } = &packet.load
            && record.number != record.expected.load(Atomic::Relaxed)
        {
            // An earlier record is still being retransmitted.
            let at_ms = self.now_ms + 1;
            self.queue.push(Packet { at_ms, ..packet });
            return None;
        }
        let may_be_lost = !matches!(packet.load, Payload::Record { .. });
        if may_be_lost && self.loss_one_in > 0 && self.dice.one_in(self.loss_one_in) {
            return None;
        }
        self.delivered += 1;
        self.trace.packet(self.now_ms, packet.from.host, packet.to, &packet.load.summary());
        match packet.load {
            Payload::Answer { reply, response } => {
                self.late_answers += u64::from(reply.is_closed());
                Some(Arrival::Answer { reply, response })
            }
            Payload::Opened { reply, response } => Some(Arrival::Opened { reply, response }),
            Payload::Record { record } => {
                record.expected.fetch_add(1, Atomic::Relaxed);
                Some(Arrival::Record { wire: record.wire, payload: record.payload })
            }
            load @ (Payload::Request { .. } | Payload::Open { .. }) => self.call(packet.from, packet.to, load),
        }
    }

    fn call(&mut self, from: Incarnation, to: HostId, load: Payload) -> Option<Arrival> {
        let endpoint = self.endpoints.get(&to);
        let Some((endpoint, handler)) = endpoint.and_then(|it| Some((it, it.handler.clone()?))) else {
            let error = TransportError::Unreachable { host: to, why: "it is not running".to_owned() };
            return Some(load.reject(error));
        };
        if !handler.admits(from.host) {
            let why = format!("host {} was removed from this site", from.host);
            return Some(load.reject(TransportError::Refused { host: to, why }));
        }
        let life = Incarnation { host: to, number: endpoint.life };
        Some(Arrival::Call { from, life, runtime: endpoint.runtime.clone(), handler, load })
    }

    /// A cut link drops requests and responses. A stream record is retransmitted in order until the idle timeout breaks
    /// the stream.
    fn lose(&mut self, packet: Packet) -> Option<Arrival> {
        let Packet { first_try_ms, from, to, load, order, .. } = packet;
        let Payload::Record { record } = load else { return None };
        if self.now_ms.saturating_sub(first_try_ms) > IDLE_TIMEOUT_MS {
            return Some(Arrival::Broken { wire: record.wire, host: from.host });
        }
        let at_ms = self.now_ms + RETRANSMIT_MS;
        self.queue.push(Packet { at_ms, order, first_try_ms, from, to, load: Payload::Record { record } });
        None
    }
}

impl Payload {
    fn summary(&self) -> (u8, u16, usize) {
        match self {
            Payload::Request { channel, body, .. } => (1, channel.to_wire().0, body.len()),
            Payload::Answer { response, .. } => {
                (2, u16::from(response.is_ok()), response.as_ref().map_or(0, Bytes::len))
            }
            Payload::Open { channel, .. } => (3, channel.to_wire().0, 0),
            Payload::Opened { response, .. } => (4, u16::from(response.is_ok()), 0),
            Payload::Record { record } => (5, 0, record.payload.len()),
        }
    }

    /// Fails the call immediately, like a connection to a port without a listener.
    fn reject(self, error: TransportError) -> Arrival {
        match self {
            Payload::Request { reply, .. } => Arrival::Answer { reply, response: Err(error) },
            Payload::Open { reply, .. } => Arrival::Opened { reply, response: Err(error) },
            Payload::Answer { .. } | Payload::Opened { .. } | Payload::Record { .. } => Arrival::Nothing,
        }
    }
}

enum Arrival {
    Nothing,
    Answer { reply: oneshot::Sender<ResponseResult>, response: ResponseResult },
    Opened { reply: oneshot::Sender<Result<(), TransportError>>, response: Result<(), TransportError> },
    Record { wire: mpsc::UnboundedSender<Result<Bytes, TransportError>>, payload: Bytes },
    Broken { wire: mpsc::UnboundedSender<Result<Bytes, TransportError>>, host: HostId },
    Call { from: Incarnation, life: Incarnation, runtime: Handle, handler: Arc<dyn Handler>, load: Payload },
}

impl Arrival {
    fn act(self, network: &Network) {
        match self {
            Arrival::Nothing => {}
            Arrival::Answer { reply, response } => drop(reply.send(response)),
            Arrival::Opened { reply, response } => drop(reply.send(response)),
            Arrival::Record { wire, payload } => drop(wire.send(Ok(payload))),
            Arrival::Broken { wire, host } => {
                let why = "its link is cut".to_owned();
                drop(wire.send(Err(TransportError::Closed { host, why })));
            }
            Arrival::Call { from, life, runtime, handler, load: Payload::Request { channel, body, reply } } => {
                let network = network.clone();
                // As on a real network, the handler keeps running if the caller gives up.
                runtime.spawn(async move {
                    let served = handler.call(from.host, channel, body).await;
                    let response =
                        served.map_err(|refusal| TransportError::Refused { host: life.host, why: refusal.why });
                    network.send(life, from.host, Payload::Answer { reply, response });
                });
            }
            Arrival::Call { from, life, runtime, handler, load: Payload::Open { channel, far, reply } } => {
                network.send(life, from.host, Payload::Opened { reply, response: Ok(()) });
                let StreamEnd { mut wire, receiver } = far;
                wire.from = life;
                let stream =
                    PeerStream { sink: Box::new(Sink(wire)), source: Box::new(Source { from: from.host, receiver }) };
                runtime.spawn(async move { handler.stream(from.host, channel, stream).await });
            }
            Arrival::Call { .. } => {}
        }
    }
}

/// One direction of a stream. Records leave in order and arrive in order.
struct Wire {
    network: Network,
    from: Incarnation,
    to: HostId,
    sender: mpsc::UnboundedSender<Result<Bytes, TransportError>>,
    last_ms: u64,
    sent: u64,
    expected: Arc<AtomicU64>,
}

struct Sink(Wire);

impl RecordSink for Sink {
    fn send(&mut self, payload: Bytes) -> BoxFuture<'_, Result<(), TransportError>> {
        let wire = &mut self.0;
        if wire.sender.is_closed() {
            let why = "the other side ended it".to_owned();
            return futures::future::ready(Err(TransportError::Closed { host: wire.to, why })).boxed();
        }
        let (sender, expected) = (wire.sender.clone(), wire.expected.clone());
        let load = Payload::Record { record: Record { wire: sender, number: wire.sent, expected, payload } };
        wire.sent += 1;
        wire.last_ms = wire.network.wires().send(wire.from, wire.to, load, Some(wire.last_ms));
        futures::future::ready(Ok(())).boxed()
    }
}

struct Source {
    from: HostId,
    receiver: mpsc::UnboundedReceiver<Result<Bytes, TransportError>>,
}

impl RecordSource for Source {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        async move {
            match self.receiver.recv().await {
                Some(Ok(payload)) => Ok(Some(payload)),
                Some(Err(error)) => Err(error),
                None => {
                    let why = "the other side is gone".to_owned();
                    Err(TransportError::Closed { host: self.from, why })
                }
            }
        }
        .boxed()
    }
}

/// One life's end of the network.
pub struct SimTransport {
    life: Incarnation,
    clock: Arc<HostClock>,
    network: Network,
}

impl Transport for SimTransport {
    fn local(&self) -> HostId {
        self.life.host
    }

    fn call(&self, to: Peer, channel: Channel, body: Bytes, timeout: Duration) -> BoxFuture<'static, ResponseResult> {
        let (reply, pending_response) = oneshot::channel();
        if channel == Channel::Peer(HEARTBEAT) {
            self.network.note_heartbeat(self.life.host, self.clock.boottime_ns());
        }
        self.network.send(self.life, to.host, Payload::Request { channel, body, reply });
        async move {
            let response = async {
                match pending_response.await {
                    Ok(response) => response,
                    Err(_) => Err(wait_for_idle_timeout(to.host).await),
                }
            };
            let timeout_error = || Err(timed_out(to.host, timeout));
            tokio::time::timeout(timeout, response).await.unwrap_or_else(|_| timeout_error())
        }
        .boxed()
    }

    fn open(
        &self,
        to: Peer,
        channel: Channel,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerStream, TransportError>> {
        let (outbound, outbound_receiver) = mpsc::unbounded_channel();
        let (inbound, inbound_receiver) = mpsc::unbounded_channel();
        let wire = |from, to, sender| Wire {
            network: self.network.clone(),
            from,
            to,
            sender,
            last_ms: 0,
            sent: 0,
            expected: Arc::default(),
        };
        // The far end learns its own life when it is served.
        let far = StreamEnd { wire: wire(self.life, self.life.host, inbound), receiver: outbound_receiver };
        let local_stream = PeerStream {
            sink: Box::new(Sink(wire(self.life, to.host, outbound))),
            source: Box::new(Source { from: to.host, receiver: inbound_receiver }),
        };
        let (reply, opened) = oneshot::channel();
        self.network.send(self.life, to.host, Payload::Open { channel, far, reply });
        async move {
            let response = async {
                match opened.await {
                    Ok(response) => response,
                    Err(_) => Err(wait_for_idle_timeout(to.host).await),
                }
            };
            match tokio::time::timeout(timeout, response).await {
                Ok(Ok(())) => Ok(local_stream),
                Ok(Err(error)) => Err(error),
                Err(_) => Err(timed_out(to.host, timeout)),
            }
        }
        .boxed()
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        let mut state = self.network.wires();
        let local_endpoint =
            state.endpoints.get_mut(&self.life.host).filter(|endpoint| endpoint.life == self.life.number);
        if let Some(endpoint) = local_endpoint {
            endpoint.handler = Some(handler);
        }
    }

    fn round_trip(&self, _host: HostId) -> Option<Duration> {
        Some(Duration::from_millis(4))
    }

    fn shutdown(&self) -> BoxFuture<'static, ()> {
        let (network, life) = (self.network.clone(), self.life);
        async move {
            let mut state = network.wires();
            if state.endpoints.get(&life.host).is_some_and(|endpoint| endpoint.life == life.number) {
                state.endpoints.remove(&life.host);
            }
        }
        .boxed()
    }
}

/// A message was lost or its handler died. The connection reports that after the idle timeout.
async fn wait_for_idle_timeout(host: HostId) -> TransportError {
    tokio::time::sleep(Duration::from_millis(IDLE_TIMEOUT_MS)).await;
    TransportError::Closed { host, why: "the connection was silent for too long".to_owned() }
}

fn timed_out(host: HostId, after: Duration) -> TransportError {
    TransportError::Timeout { host, after_ms: after.as_millis() as u64 }
}
