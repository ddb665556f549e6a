//! A test site of a few hosts in one process, whose links and disks the test controls.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::decider::ProposeError;
use consensus::node::{Node, NodeConfig, Timers};
use consensus::pki::{HostKey, Identity, SiteCa};
use consensus::platform::{Exit, Platform};
use consensus::store::memory_disk::MemoryDisk;
use consensus::transport::memory::MemoryNetwork;
use consensus::transport::quic::QuicTransport;
use consensus::transport::quic::keys::{KEYS_FILE, TransportKeys};
use consensus::transport::{Peer, Transport};
use statemachine::command::{Actor, Command, HostCandidate, HostFacts, IdempotencyKey, ReportId, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::fold::CommandResponse;
use statemachine::state::{Capacity, Created, Fingerprint, RunStrategy, TokenPurpose, VmSpec};
use statemachine::{BootId, HostId, Seq, SiteId, TokenId};
use uuid::Uuid;

pub(crate) const FIRST: HostId = HostId(1);
/// Long enough for a loaded machine. A test that waits longer has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

/// Records fatal errors instead of exiting the test process.
#[derive(Clone, Default)]
pub(crate) struct Exits(Arc<Mutex<Vec<String>>>);

impl Exit for Exits {
    fn fatal(&self, why: &dyn Display) {
        self.0.lock().unwrap().push(why.to_string());
    }
}

impl Exits {
    pub(crate) fn seen(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

/// The first token of every test site.
const ADMIN: TokenId = TokenId(2);

/// The state of a machine that survives restarts of its node.
struct Machine {
    address: String,
    disk: MemoryDisk,
    dir: tempfile::TempDir,
    identity: Option<Identity>,
    node: Option<Node>,
}

enum Net {
    Memory(MemoryNetwork),
    Quic(Box<SiteCa>),
}

pub(crate) struct Site {
    net: Net,
    machines: BTreeMap<HostId, Machine>,
    pub exits: Exits,
    pub config: fn(&mut NodeConfig),
    counter: u64,
}

impl Site {
    pub(crate) async fn over_memory() -> Site {
        Site::found(Net::Memory(MemoryNetwork::new()), |_| ()).await
    }

    pub(crate) async fn over_memory_with(config: fn(&mut NodeConfig)) -> Site {
        Site::found(Net::Memory(MemoryNetwork::new()), config).await
    }

    pub(crate) async fn over_quic() -> Site {
        let ca = SiteCa::create(SiteId(Uuid::from_u128(7)), now_ms()).unwrap();
        Site::found(Net::Quic(Box::new(ca)), |_| ()).await
    }

    /// Three hosts that vote.
    pub(crate) async fn of_three(mut self) -> Site {
        self.join().await;
        self.join().await;
        self.settle(3).await;
        self
    }

    async fn found(net: Net, config: fn(&mut NodeConfig)) -> Site {
        let mut site = Site { net, machines: BTreeMap::new(), exits: Exits::default(), config, counter: 0 };
        let address = site.new_address();
        site.add_machine(FIRST, address.clone());
        site.start(FIRST).await;
        site.node(FIRST).initialise(genesis(address)).await.unwrap();
        // A token is the same actor on every host, as for a client that retries on another host.
        let secret_hash = [255; 32];
        let admin =
            Command::TokenCreate { purpose: TokenPurpose::Admin, secret_hash, ttl_ms: 3_600_000, note: String::new() };
        let made = site.accept(by_root(admin)).await;
        assert_eq!(made.created, Some(Created::Token(ADMIN)));
        site
    }

    /// A new host joins, starts, and reports.
    pub(crate) async fn join(&mut self) -> HostId {
        self.counter += 1;
        let number = self.counter + 1;
        let mut secret_hash = [0; 32];
        secret_hash[..8].copy_from_slice(&number.to_le_bytes());
        let token =
            Command::TokenCreate { purpose: TokenPurpose::Join, secret_hash, ttl_ms: 3_600_000, note: String::new() };
        self.accept(root(token)).await;
        let address = self.new_address();
        let candidate = candidate(number, address.clone());
        let facts = candidate.facts.clone();
        let join = Command::HostJoin { secret_hash, candidate };
        let joined =
            self.accept(Request { actor: Actor::JoiningHost, origin: FIRST, idempotency: None, command: join }).await;
        let Some(Created::Host(host)) = joined.created else {
            panic!("a join creates a host, not {:?}", joined.created);
        };
        self.add_machine(host, address);
        self.start(host).await;
        let report = ReportId { host, boot: facts.boot, counter: 1 };
        let report = Command::ReportHost { report, facts };
        self.accept(Request { actor: Actor::Host(host), origin: host, idempotency: None, command: report }).await;
        host
    }

    /// Reconciles the membership, as the leader's hostd does, until every host sees this many voters.
    pub(crate) async fn settle(&self, voters: usize) {
        self.until("the membership settles", async || {
            for node in self.nodes() {
                if node.leadership().borrow().ready_session().is_some() {
                    let _ = node.reconcile_membership().await;
                }
            }
            let agreed = |node: &Node| node.status().voters.len() == voters && node.status().leader.is_some();
            self.nodes().all(|node| agreed(&node))
        })
        .await;
    }

    fn new_address(&self) -> String {
        match &self.net {
            Net::Memory(_) => format!("192.0.2.{}:7443", self.machines.len() + 1),
            Net::Quic(_) => {
                // Free now, and bound again in a moment.
                let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
                socket.local_addr().unwrap().to_string()
            }
        }
    }

    fn add_machine(&mut self, host: HostId, address: String) {
        let identity = match &self.net {
            Net::Memory(_) => None,
            Net::Quic(ca) => Some(identity(ca, host)),
        };
        let machine =
            Machine { address, disk: MemoryDisk::new(), dir: tempfile::tempdir().unwrap(), identity, node: None };
        self.machines.insert(host, machine);
    }

    /// Starts a machine's node from its disk.
    pub(crate) async fn start(&mut self, host: HostId) {
        let machine = &self.machines[&host];
        let mut platform = Platform { exit: Arc::new(self.exits.clone()), ..Platform::real() };
        let mut config = NodeConfig::new("/data", "0.0.0.0:0".parse().unwrap(), machine.address.clone());
        // Slower than the production timers, so that scheduling delays on two shared cores cause no elections.
        config.timers = Timers { heartbeat_ms: 150, election_min_ms: 450, election_max_ms: 900 };
        config.propose_timeout_ms = 4_000;
        let others = self.machines.iter().filter(|(other, _)| **other != host);
        config.peers = others.map(|(host, other)| Peer { host: *host, address: other.address.clone() }).collect();
        (self.config)(&mut config);
        let transport: Arc<dyn Transport> = match (&self.net, &machine.identity) {
            (Net::Memory(switchboard), _) => {
                platform.disk = Arc::new(machine.disk.clone());
                switchboard.transport(host)
            }
            (Net::Quic(_), identity) => {
                config.data_dir = machine.dir.path().join("data");
                let keys = machine.dir.path().join(KEYS_FILE);
                let keys = TransportKeys::load_or_create(&keys, platform.entropy.as_ref()).unwrap();
                let address = machine.address.parse().unwrap();
                QuicTransport::listen(identity.clone().unwrap(), address, &keys).unwrap()
            }
        };
        let node = Node::start_on(config, platform, transport).await.unwrap();
        self.machines.get_mut(&host).unwrap().node = Some(node);
    }

    /// The host's disk, in a site with the memory transport.
    pub(crate) fn disk(&self, host: HostId) -> MemoryDisk {
        self.machines[&host].disk.clone()
    }

    /// Gives a stopped host another disk.
    pub(crate) fn replace_disk(&mut self, host: HostId, disk: MemoryDisk) {
        self.machines.get_mut(&host).unwrap().disk = disk;
    }

    /// The leader, and the other hosts from the oldest.
    pub(crate) async fn roles<const OTHERS: usize>(&self) -> (HostId, [HostId; OTHERS]) {
        let leader = self.leader().await;
        let others: Vec<HostId> = self.hosts().into_iter().filter(|host| *host != leader).collect();
        (leader, others.try_into().unwrap())
    }

    /// Removes the host's machine permanently.
    pub(crate) fn forget(&mut self, host: HostId) {
        self.machines.remove(&host);
    }

    pub(crate) async fn stop(&mut self, host: HostId) {
        let node = self.machines.get_mut(&host).unwrap().node.take().unwrap();
        tokio::time::timeout(TIMEOUT, node.close()).await.unwrap();
    }

    pub(crate) fn node(&self, host: HostId) -> Node {
        self.machines[&host].node.clone().unwrap()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Node> {
        self.machines.values().filter_map(|machine| machine.node.clone())
    }

    pub(crate) fn hosts(&self) -> Vec<HostId> {
        self.machines.keys().copied().collect()
    }

    pub(crate) fn switchboard(&self) -> &MemoryNetwork {
        match &self.net {
            Net::Memory(switchboard) => switchboard,
            Net::Quic(_) => panic!("this site has real links"),
        }
    }

    pub(crate) fn ca(&self) -> &SiteCa {
        match &self.net {
            Net::Quic(ca) => ca,
            Net::Memory(_) => panic!("this site has no certificates"),
        }
    }

    /// Waits for a ready leader.
    pub(crate) async fn leader(&self) -> HostId {
        let mut found = None;
        self.until("a leader is elected", async || {
            let ready = |node: &Node| node.leadership().borrow().ready_session().is_some();
            found = self.nodes().find(ready).map(|node| node.host());
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Proposes through any host until the command is accepted, as a client with a key does.
    pub(crate) async fn accept(&self, request: Request) -> CommandResponse {
        let mut answer = None;
        self.until("a command is accepted", async || {
            for node in self.nodes() {
                match node.propose(request.clone()).await {
                    Ok(given) => answer = Some(given),
                    Err(ProposeError::Rejected(why)) => panic!("rejected: {why}"),
                    Err(_) => continue,
                }
                return true;
            }
            false
        })
        .await;
        answer.unwrap()
    }

    /// Proposes through one host, and retries like a client while there is no leader.
    pub(crate) async fn accept_at(&self, host: HostId, request: Request) -> CommandResponse {
        let mut answer = None;
        self.until("a command is accepted by way of one host", async || {
            match self.node(host).propose(request.clone()).await {
                Ok(given) => answer = Some(given),
                Err(ProposeError::Rejected(why)) => panic!("rejected: {why}"),
                Err(_) => {}
            }
            answer.is_some()
        })
        .await;
        answer.unwrap()
    }

    /// A linearizable read on one host, retried while there is no leader.
    pub(crate) async fn read_at(&self, host: HostId) -> Seq {
        let mut seq = None;
        self.until("a read succeeds", async || {
            seq = self.node(host).read_index().await.ok();
            seq.is_some()
        })
        .await;
        seq.unwrap()
    }

    /// Waits until all running nodes have the same head, at least the highest at the time of the call.
    pub(crate) async fn agree(&self) {
        let furthest = self.nodes().map(|node| node.fold().head.seq).max().unwrap();
        self.until("all hosts agree", async || {
            let folds: Vec<_> = self.nodes().map(|node| node.fold()).collect();
            folds.iter().all(|fold| fold.head.seq >= furthest && fold.head == folds[0].head)
        })
        .await;
        // A batch reaches the stream a moment after the fold.
        self.until("all event streams have caught up", async || {
            self.nodes().all(|node| node.events().head() >= furthest)
        })
        .await;
        let digests: Vec<_> = self.nodes().map(|node| node.fold().state.recompute_digest()).collect();
        assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "equal seq, equal digest (E2)");
        assert_eq!(self.exits.seen(), Vec::<String>::new(), "no host had to stop");
    }

    /// Polls until the condition holds, and panics with the nodes' statuses on timeout.
    pub(crate) async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while !holds().await {
            if tokio::time::Instant::now() > deadline {
                let statuses: Vec<_> = self.nodes().map(|node| node.status()).collect();
                panic!("timed out waiting until {what}; {statuses:#?} {:?}", self.exits.seen());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

pub(crate) fn identity(ca: &SiteCa, host: HostId) -> Identity {
    identity_of(ca, host, now_ms())
}

/// An identity that was issued at `made_ms`.
pub(crate) fn identity_of(ca: &SiteCa, host: HostId, made_ms: u64) -> Identity {
    let key = HostKey::generate().unwrap();
    let issued =
        ca.sign_request(&key.signing_request().unwrap(), host, &[Ipv4Addr::LOCALHOST.into()], made_ms).unwrap();
    Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem()).unwrap()
}

pub(crate) fn now_ms() -> u64 {
    Platform::real().clock.wall_ms()
}

/// The first command of a site.
pub(crate) fn genesis(address: String) -> Request {
    by_root(Command::SiteInit {
        site: SiteId(Uuid::from_u128(7)),
        name: "site".to_owned(),
        ca: Fingerprint([9; 32]),
        first_host: candidate(1, address),
    })
}

fn by_root(command: Command) -> Request {
    Request { actor: Actor::Root(FIRST), origin: FIRST, idempotency: None, command }
}

pub(crate) fn root(command: Command) -> Request {
    Request { actor: Actor::Token(ADMIN), origin: FIRST, idempotency: None, command }
}

pub(crate) fn define_vm(name: &str) -> Command {
    let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: "/srv/vmlinuz".to_owned(), ..VmSpec::default() };
    Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy: RunStrategy::Halted }
}

/// A VM definition with an idempotency key, so that retries are safe.
pub(crate) fn keyed(name: &str) -> Request {
    let idempotency = Some(IdempotencyKey { key: name.to_owned(), body_hash: [1; 32] });
    Request { idempotency, ..root(define_vm(name)) }
}

fn candidate(number: u64, address: String) -> HostCandidate {
    HostCandidate {
        name: format!("host{number}"),
        address,
        public_key: Fingerprint([number as u8; 32]),
        facts: HostFacts {
            boot: BootId(Uuid::from_u128(number.into())),
            capacity: Capacity { cpu_threads: 4, memory_mib: 4096 },
            feature_level: FEATURE_LEVEL,
            version: "0.1.0".to_owned(),
            clock_runs_while_stopped: true,
            watchdog_timeout_ms: None,
        },
    }
}
