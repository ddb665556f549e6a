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

const TRACE_REQUEST: u8 = 1;
const TRACE_RESPONSE: u8 = 2;
const TRACE_OPEN: u8 = 3;
const TRACE_OPENED: u8 = 4;
const TRACE_RECORD: u8 = 5;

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
    incarnation: u64,
    runtime: Handle,
    handler: Option<Arc<dyn Handler>>,
}

struct NetworkState {
    now_ms: u64,
    last_sequence: u64,
    queue: BinaryHeap<Packet>,
    endpoints: BTreeMap<HostId, Endpoint>,
    cut_links: BTreeSet<(HostId, HostId)>,
    /// Extra delay of a host's links.
    extra_delay_ms: BTreeMap<HostId, u64>,
    /// One in this many messages is lost; 0 disables loss.
    loss_one_in: u64,
    rng: SimRng,
    trace: Trace,
    /// Send times of each host's heartbeats on its own clock, from which its leases may count.
    heartbeats: BTreeMap<HostId, VecDeque<u64>>,
    pub late_responses: u64,
    pub delivered: u64,
}

struct Packet {
    arrival_ms: u64,
    sequence: u64,
    first_try_ms: u64,
    from: Incarnation,
    to: HostId,
    payload: Payload,
}

type ResponseResult = Result<Bytes, TransportError>;

enum Payload {
    Request { channel: Channel, body: Bytes, reply: oneshot::Sender<ResponseResult> },
    Response { reply: oneshot::Sender<ResponseResult>, response: ResponseResult },
    Open { channel: Channel, remote_end: StreamEnd, reply: oneshot::Sender<Result<(), TransportError>> },
    Opened { reply: oneshot::Sender<Result<(), TransportError>>, response: Result<(), TransportError> },
    Record { record: Record },
}

/// A record and its place in its stream.
struct Record {
    sender: mpsc::UnboundedSender<Result<Bytes, TransportError>>,
    sequence: u64,
    /// The number that the receiver waits for.
    next_sequence: Arc<AtomicU64>,
    payload: Bytes,
}

struct StreamEnd {
    sender: StreamSender,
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
        (other.arrival_ms, other.sequence).cmp(&(self.arrival_ms, self.sequence))
    }
}

impl Network {
    pub fn new(seed: u64, trace: Trace) -> Network {
        Network(Arc::new(Mutex::new(NetworkState {
            now_ms: 0,
            last_sequence: 0,
            queue: BinaryHeap::new(),
            endpoints: BTreeMap::new(),
            cut_links: BTreeSet::new(),
            extra_delay_ms: BTreeMap::new(),
            loss_one_in: 0,
            rng: SimRng::new(seed ^ NETWORK_SEED_SALT),
            trace,
            heartbeats: BTreeMap::new(),
            late_responses: 0,
            delivered: 0,
        })))
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a new life of a host's process and returns its transport.
    pub fn attach(&self, incarnation: Incarnation, runtime: Handle, clock: Arc<HostClock>) -> Arc<SimTransport> {
        let endpoint = Endpoint { incarnation: incarnation.number, runtime, handler: None };
        self.state().endpoints.insert(incarnation.host, endpoint);
        Arc::new(SimTransport { incarnation, clock, network: self.clone() })
    }

    pub fn detach(&self, host: HostId) {
        self.state().endpoints.remove(&host);
    }

    pub fn cut(&self, from: HostId, to: HostId) {
        self.state().cut_links.insert((from, to));
    }

    pub fn heal(&self, from: HostId, to: HostId) {
        self.state().cut_links.remove(&(from, to));
    }

    /// Would a byte that is sent now arrive at a process?
    pub fn is_reachable(&self, from: HostId, to: HostId) -> bool {
        let state = self.state();
        !state.cut_links.contains(&(from, to)) && state.endpoints.contains_key(&to)
    }

    pub fn set_extra_delay(&self, host: HostId, extra_ms: u64) {
        if extra_ms == 0 {
            self.state().extra_delay_ms.remove(&host);
        } else {
            self.state().extra_delay_ms.insert(host, extra_ms);
        }
    }

    pub fn set_loss_one_in(&self, n: u64) {
        self.state().loss_one_in = n;
    }

    pub fn late_responses(&self) -> u64 {
        self.state().late_responses
    }

    fn record_heartbeat(&self, host: HostId, local_ns: u64) {
        let mut state = self.state();
        let sent = state.heartbeats.entry(host).or_default();
        sent.push_back(local_ns);
        if sent.len() > MAX_HEARTBEAT_HISTORY {
            sent.pop_front();
        }
    }

    /// Did a heartbeat leave the host at this moment of its clock?
    pub fn was_heartbeat_sent(&self, host: HostId, local_ns: u64) -> bool {
        self.state().heartbeats.get(&host).is_some_and(|sent| sent.contains(&local_ns))
    }

    pub fn delivered(&self) -> u64 {
        self.state().delivered
    }

    /// Delivers what is due, in the order of time.
    pub fn deliver(&self, now_ms: u64) {
        loop {
            let mut state = self.state();
            state.now_ms = now_ms;
            if state.queue.peek().is_none_or(|packet| packet.arrival_ms > now_ms) {
                return;
            }
            let Some(packet) = state.queue.pop() else { return };
            let arrival = state.arrive(packet);
            // Handlers and wakers run without the lock: they may send.
            drop(state);
            if let Some(arrival) = arrival {
                arrival.dispatch(self);
            }
        }
    }

    fn send(&self, from: Incarnation, to: HostId, load: Payload) {
        self.state().send(from, to, load, None);
    }
}

impl NetworkState {
    fn send(&mut self, from: Incarnation, to: HostId, load: Payload, not_before_ms: Option<u64>) -> u64 {
        let mut delay_ms = self.rng.range(1..4);
        if self.rng.one_in(40) {
            delay_ms += self.rng.range(5..40);
        }
        delay_ms += [from.host, to].iter().filter_map(|host| self.extra_delay_ms.get(host)).sum::<u64>();
        let arrival_ms = (self.now_ms + delay_ms).max(not_before_ms.unwrap_or(0));
        self.last_sequence += 1;
        self.queue.push(Packet {
            arrival_ms,
            sequence: self.last_sequence,
            first_try_ms: self.now_ms,
            from,
            to,
            payload: load,
        });
        arrival_ms
    }

    fn arrive(&mut self, packet: Packet) -> Option<Arrival> {
        // A cut link drops the packet.
        if self.cut_links.contains(&(packet.from.host, packet.to)) {
            return self.drop_or_retransmit(packet);
        }
        if let Payload::Record { record } = &packet.payload
            && record.sequence != record.next_sequence.load(Atomic::Relaxed)
        {
            // An earlier record is still being retransmitted.
            let arrival_ms = self.now_ms + 1;
            self.queue.push(Packet { arrival_ms, ..packet });
            return None;
        }
        let may_be_lost = !matches!(packet.payload, Payload::Record { .. });
        if may_be_lost && self.loss_one_in > 0 && self.rng.one_in(self.loss_one_in) {
            return None;
        }
        self.delivered += 1;
        self.trace.record_packet(self.now_ms, packet.from.host, packet.to, &packet.payload.summary());
        match packet.payload {
            Payload::Response { reply, response } => {
                self.late_responses += u64::from(reply.is_closed());
                Some(Arrival::Response { reply, response })
            }
            Payload::Opened { reply, response } => Some(Arrival::Opened { reply, response }),
            Payload::Record { record } => {
                record.next_sequence.fetch_add(1, Atomic::Relaxed);
                Some(Arrival::Record { sender: record.sender, payload: record.payload })
            }
            payload @ (Payload::Request { .. } | Payload::Open { .. }) => {
                self.route_to_handler(packet.from, packet.to, payload)
            }
        }
    }

    fn route_to_handler(&mut self, from: Incarnation, to: HostId, payload: Payload) -> Option<Arrival> {
        let endpoint = self.endpoints.get(&to);
        let Some((endpoint, handler)) = endpoint.and_then(|it| Some((it, it.handler.clone()?))) else {
            let error = TransportError::Unreachable { host: to, why: "it is not running".to_owned() };
            return Some(payload.reject(error));
        };
        if !handler.admits(from.host) {
            let why = format!("host {} was removed from this site", from.host);
            return Some(payload.reject(TransportError::Rejected { host: to, why }));
        }
        let callee = Incarnation { host: to, number: endpoint.incarnation };
        Some(Arrival::Call { from, callee, runtime: endpoint.runtime.clone(), handler, payload })
    }

    /// A cut link drops requests and responses. A stream record is retransmitted in order until the idle timeout breaks
    /// the stream.
    fn drop_or_retransmit(&mut self, packet: Packet) -> Option<Arrival> {
        let Packet { first_try_ms, from, to, payload, sequence, .. } = packet;
        let Payload::Record { record } = payload else { return None };
        if self.now_ms.saturating_sub(first_try_ms) > IDLE_TIMEOUT_MS {
            return Some(Arrival::Broken { sender: record.sender, host: from.host });
        }
        let arrival_ms = self.now_ms + RETRANSMIT_MS;
        self.queue.push(Packet { arrival_ms, sequence, first_try_ms, from, to, payload: Payload::Record { record } });
        None
    }
}

impl Payload {
    fn summary(&self) -> (u8, u16, usize) {
        match self {
            Payload::Request { channel, body, .. } => (TRACE_REQUEST, channel.to_wire().0, body.len()),
            Payload::Response { response, .. } => {
                (TRACE_RESPONSE, u16::from(response.is_ok()), response.as_ref().map_or(0, Bytes::len))
            }
            Payload::Open { channel, .. } => (TRACE_OPEN, channel.to_wire().0, 0),
            Payload::Opened { response, .. } => (TRACE_OPENED, u16::from(response.is_ok()), 0),
            Payload::Record { record } => (TRACE_RECORD, 0, record.payload.len()),
        }
    }

    /// Fails the call immediately, like a connection to a port without a listener.
    fn reject(self, error: TransportError) -> Arrival {
        match self {
            Payload::Request { reply, .. } => Arrival::Response { reply, response: Err(error) },
            Payload::Open { reply, .. } => Arrival::Opened { reply, response: Err(error) },
            Payload::Response { .. } | Payload::Opened { .. } | Payload::Record { .. } => Arrival::Nothing,
        }
    }
}

enum Arrival {
    Nothing,
    Response { reply: oneshot::Sender<ResponseResult>, response: ResponseResult },
    Opened { reply: oneshot::Sender<Result<(), TransportError>>, response: Result<(), TransportError> },
    Record { sender: mpsc::UnboundedSender<Result<Bytes, TransportError>>, payload: Bytes },
    Broken { sender: mpsc::UnboundedSender<Result<Bytes, TransportError>>, host: HostId },
    Call { from: Incarnation, callee: Incarnation, runtime: Handle, handler: Arc<dyn Handler>, payload: Payload },
}

impl Arrival {
    fn dispatch(self, network: &Network) {
        match self {
            Arrival::Nothing => {}
            Arrival::Response { reply, response } => drop(reply.send(response)),
            Arrival::Opened { reply, response } => drop(reply.send(response)),
            Arrival::Record { sender, payload } => drop(sender.send(Ok(payload))),
            Arrival::Broken { sender, host } => {
                let why = "its link is cut".to_owned();
                drop(sender.send(Err(TransportError::Closed { host, why })));
            }
            Arrival::Call { from, callee, runtime, handler, payload: Payload::Request { channel, body, reply } } => {
                let network = network.clone();
                // As on a real network, the handler keeps running if the caller gives up.
                runtime.spawn(async move {
                    let served = handler.call(from.host, channel, body).await;
                    let response =
                        served.map_err(|rejection| TransportError::Rejected { host: callee.host, why: rejection.why });
                    network.send(callee, from.host, Payload::Response { reply, response });
                });
            }
            Arrival::Call { from, callee, runtime, handler, payload: Payload::Open { channel, remote_end, reply } } => {
                network.send(callee, from.host, Payload::Opened { reply, response: Ok(()) });
                let StreamEnd { mut sender, receiver } = remote_end;
                sender.from = callee;
                let stream =
                    PeerStream { sink: Box::new(Sink(sender)), source: Box::new(Source { from: from.host, receiver }) };
                runtime.spawn(async move { handler.stream(from.host, channel, stream).await });
            }
            Arrival::Call { .. } => {}
        }
    }
}

/// One direction of a stream. Records leave in order and arrive in order.
struct StreamSender {
    network: Network,
    from: Incarnation,
    to: HostId,
    sender: mpsc::UnboundedSender<Result<Bytes, TransportError>>,
    last_arrival_ms: u64,
    records_sent: u64,
    next_sequence: Arc<AtomicU64>,
}

struct Sink(StreamSender);

impl RecordSink for Sink {
    fn send(&mut self, payload: Bytes) -> BoxFuture<'_, Result<(), TransportError>> {
        let stream = &mut self.0;
        if stream.sender.is_closed() {
            let why = "the other side ended it".to_owned();
            return futures::future::ready(Err(TransportError::Closed { host: stream.to, why })).boxed();
        }
        let (sender, next_sequence) = (stream.sender.clone(), stream.next_sequence.clone());
        let load = Payload::Record { record: Record { sender, sequence: stream.records_sent, next_sequence, payload } };
        stream.records_sent += 1;
        stream.last_arrival_ms =
            stream.network.state().send(stream.from, stream.to, load, Some(stream.last_arrival_ms));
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
    incarnation: Incarnation,
    clock: Arc<HostClock>,
    network: Network,
}

impl Transport for SimTransport {
    fn local_host(&self) -> HostId {
        self.incarnation.host
    }

    fn call(&self, to: Peer, channel: Channel, body: Bytes, timeout: Duration) -> BoxFuture<'static, ResponseResult> {
        let (reply, pending_response) = oneshot::channel();
        if channel == Channel::Peer(HEARTBEAT) {
            self.network.record_heartbeat(self.incarnation.host, self.clock.boottime_ns());
        }
        self.network.send(self.incarnation, to.host, Payload::Request { channel, body, reply });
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
        let stream_sender = |from, to, sender| StreamSender {
            network: self.network.clone(),
            from,
            to,
            sender,
            last_arrival_ms: 0,
            records_sent: 0,
            next_sequence: Arc::default(),
        };
        // The far end learns its own life when it is served.
        let remote_end = StreamEnd {
            sender: stream_sender(self.incarnation, self.incarnation.host, inbound),
            receiver: outbound_receiver,
        };
        let local_stream = PeerStream {
            sink: Box::new(Sink(stream_sender(self.incarnation, to.host, outbound))),
            source: Box::new(Source { from: to.host, receiver: inbound_receiver }),
        };
        let (reply, opened) = oneshot::channel();
        self.network.send(self.incarnation, to.host, Payload::Open { channel, remote_end, reply });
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
        let mut state = self.network.state();
        let local_endpoint = state
            .endpoints
            .get_mut(&self.incarnation.host)
            .filter(|endpoint| endpoint.incarnation == self.incarnation.number);
        if let Some(endpoint) = local_endpoint {
            endpoint.handler = Some(handler);
        }
    }

    fn round_trip(&self, _host: HostId) -> Option<Duration> {
        Some(Duration::from_millis(4))
    }

    fn shutdown(&self) -> BoxFuture<'static, ()> {
        let (network, incarnation) = (self.network.clone(), self.incarnation);
        async move {
            let mut state = network.state();
            if state.endpoints.get(&incarnation.host).is_some_and(|endpoint| endpoint.incarnation == incarnation.number)
            {
                state.endpoints.remove(&incarnation.host);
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
