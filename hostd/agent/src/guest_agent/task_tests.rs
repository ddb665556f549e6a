//! Tests of the task against a simulated guest that responds, hangs, restarts or freezes. The clock is paused, so no
//! test really waits.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use statemachine::state::GuestFacts;
use tokio::io::DuplexStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::AgentError;
use super::commands::ShutdownMode;
use super::exec::{ExecRequest, ExecStatus};
use super::fake_guest::{FakeGuest, pair};
use super::task::{GuestAgentChannels, GuestAgentTask, Health};

const COMMANDS: [&str; 14] = [
    "guest-ping",
    "guest-info",
    "guest-network-get-interfaces",
    "guest-get-osinfo",
    "guest-get-host-name",
    "guest-get-fsinfo",
    "guest-shutdown",
    "guest-fsfreeze-status",
    "guest-fsfreeze-freeze",
    "guest-fsfreeze-thaw",
    "guest-set-time",
    "guest-exec",
    "guest-exec-status",
    "guest-fstrim",
];
/// The commands that a frozen agent still accepts.
const WHILE_FROZEN: [&str; 4] = ["guest-ping", "guest-info", "guest-fsfreeze-status", "guest-fsfreeze-thaw"];

/// The simulated guest's state and received commands. It outlives its connections.
#[derive(Default)]
struct Guest {
    name: String,
    used: u64,
    frozen: bool,
    hangs: bool,
    thaw_fails: u32,
    received: Vec<(Duration, String)>,
}

struct World {
    guest: Arc<Mutex<Guest>>,
    open: watch::Sender<bool>,
    ends: GuestAgentChannels,
    started: Instant,
    agent: Arc<Mutex<Option<JoinHandle<()>>>>,
    /// One entry for each connection attempt that is to fail.
    failed_connects: Arc<Mutex<VecDeque<()>>>,
    task: JoinHandle<()>,
}

async fn serve(guest: Arc<Mutex<Guest>>, mut wire: FakeGuest, started: Instant) {
    while let Some(request) = wire.try_request().await {
        let command = request["execute"].as_str().unwrap().to_owned();
        if guest.lock().unwrap().hangs {
            continue;
        }
        if command == "guest-sync-delimited" {
            wire.respond_to_sync(&request["arguments"]).await;
            continue;
        }
        let response = guest.lock().unwrap().handle(&command, started.elapsed());
        match response {
            Some(Ok(value)) => wire.respond(value).await,
            Some(Err(message)) => wire.respond_with_error(message).await,
            None => {}
        }
    }
}

impl Guest {
    fn handle(&mut self, command: &str, now: Duration) -> Option<Result<Value, &'static str>> {
        self.received.push((now, command.to_owned()));
        if self.frozen && !WHILE_FROZEN.contains(&command) {
            return Some(Err("Command is disabled: the agent is in frozen state"));
        }
        Some(Ok(match command {
            "guest-info" => {
                let commands =
                    COMMANDS.map(|name| json!({"name": name, "enabled": !self.frozen || WHILE_FROZEN.contains(&name)}));
                json!({"version": "8.2.0", "supported_commands": commands})
            }
            "guest-get-host-name" => json!({"host-name": self.name}),
            "guest-get-osinfo" => json!({"id": "debian", "kernel-release": "6.1.0"}),
            "guest-network-get-interfaces" => json!([{"name": "eth0", "hardware-address": "52:54:00:01:02:03"}]),
            "guest-get-fsinfo" => {
                json!([{"name": "vda1", "mountpoint": "/", "type": "ext4", "used-bytes": self.used, "total-bytes": 100}])
            }
            "guest-fsfreeze-status" => json!(if self.frozen { "frozen" } else { "thawed" }),
            "guest-fsfreeze-freeze" => {
                self.frozen = true;
                json!(1)
            }
            "guest-fsfreeze-thaw" if self.thaw_fails > 0 => {
                self.thaw_fails -= 1;
                return Some(Err("not now"));
            }
            "guest-fsfreeze-thaw" => json!(u64::from(std::mem::take(&mut self.frozen))),
            "guest-shutdown" | "guest-fstrim" => return None,
            "guest-exec" => json!({"pid": 5}),
            "guest-exec-status" => json!({"exited": true, "exitcode": 0, "out-data": "aGk="}),
            _ => json!({}),
        }))
    }
}

impl World {
    fn new(known: Option<GuestFacts>) -> World {
        let guest = Arc::new(Mutex::new(Guest { name: "web".into(), ..Guest::default() }));
        let (open, is_open) = watch::channel(true);
        let started = Instant::now();
        let agent = Arc::new(Mutex::new(None));
        let failed_connects = Arc::new(Mutex::new(VecDeque::new()));
        let (in_guest, runs, failures) = (guest.clone(), agent.clone(), failed_connects.clone());
        let connect = move || {
            let connected: io::Result<DuplexStream> = match failures.lock().unwrap().pop_front() {
                Some(()) => Err(io::ErrorKind::ConnectionRefused.into()),
                None => {
                    let (near, wire) = pair();
                    *runs.lock().unwrap() = Some(tokio::spawn(serve(in_guest.clone(), wire, started)));
                    Ok(near)
                }
            };
            std::future::ready(connected)
        };
        let (attendant, ends) = GuestAgentTask::new(connect, is_open, known);
        let task = tokio::spawn(attendant.run());
        World { guest, open, ends, started, agent, failed_connects, task }
    }

    fn guest(&self) -> std::sync::MutexGuard<'_, Guest> {
        self.guest.lock().unwrap()
    }

    fn received(&self, command: &str) -> Vec<u64> {
        self.guest().received.iter().filter(|(_, received)| received == command).map(|(at, _)| at.as_secs()).collect()
    }

    /// Kills the agent process, as a guest reset would.
    fn cut(&self) {
        let agent = self.agent.lock().unwrap().take();
        agent.expect("an agent runs").abort();
    }

    async fn facts(&mut self) -> (u64, GuestFacts) {
        let facts = self.ends.facts.recv().await.expect("the task lives");
        (self.started.elapsed().as_secs(), facts)
    }

    fn no_facts(&mut self) {
        assert!(self.ends.facts.try_recv().is_err(), "nothing to report");
    }
}

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[tokio::test(start_paused = true)]
async fn facts_are_reported_once_and_then_when_they_change() {
    let mut world = World::new(None);
    let (at, facts) = world.facts().await;
    assert_eq!((at, facts.hostname.as_deref()), (0, Some("web")));
    facts.check().unwrap();
    assert_eq!((facts.interfaces.len(), facts.filesystems.len()), (1, 1));
    let view = world.ends.view.borrow().clone();
    assert_eq!((view.health, view.version.as_deref(), view.filesystems[0].used_bytes), (Health::Up, Some("8.2.0"), 0));

    world.guest().used = 50;
    sleep(s(899)).await;
    world.no_facts();
    assert_eq!(world.ends.view.borrow().filesystems[0].used_bytes, 50, "a sample");

    world.guest().name = "db".into();
    let (at, facts) = world.facts().await;
    assert_eq!((at, facts.hostname.as_deref()), (900, Some("db")));
    assert_eq!(world.received("guest-get-host-name"), [0, 300, 600, 900]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_while_the_port_is_closed() {
    let mut world = World::new(None);
    world.facts().await;
    world.open.send(false).unwrap();
    sleep(s(5)).await;
    assert_eq!(world.ends.view.borrow().health, Health::Absent);
    let received = world.guest().received.len();
    assert!(matches!(world.ends.handle.set_time().await, Err(AgentError::NotConnected)));
    sleep(s(1000)).await;
    assert_eq!(world.guest().received.len(), received);
    world.open.send(true).unwrap();
    sleep(s(1)).await;
    assert_eq!(world.ends.view.borrow().health, Health::Up);
    world.no_facts();
}

#[tokio::test(start_paused = true)]
async fn a_restarted_guest_is_reconnected_and_queried_again() {
    let mut world = World::new(None);
    world.facts().await;
    world.guest().name = "renamed".into();
    world.failed_connects.lock().unwrap().extend([(), ()]);
    world.cut();
    let (_, facts) = world.facts().await;
    assert_eq!(facts.hostname.as_deref(), Some("renamed"));
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_hangs_is_seen_and_comes_back() {
    let mut world = World::new(None);
    world.facts().await;
    world.guest().hangs = true;
    sleep(s(60)).await;
    assert_eq!(world.ends.view.borrow().health, Health::Unresponsive);
    let silent = world.ends.handle.set_time().await;
    assert!(matches!(silent, Err(AgentError::Timeout { .. })), "{silent:?}");
    world.guest().hangs = false;
    sleep(s(301)).await;
    assert_eq!(world.ends.view.borrow().health, Health::Up);
}

#[tokio::test(start_paused = true)]
async fn orders_reach_the_guest() {
    let mut world = World::new(None);
    world.facts().await;
    let orders = world.ends.handle.clone();
    orders.set_time().await.unwrap();
    let pid = orders.exec(ExecRequest { path: "/bin/true".into(), ..ExecRequest::default() }).await.unwrap();
    let ExecStatus::Exited(outcome) = orders.exec_status(pid).await.unwrap() else {
        panic!("the process should have exited")
    };
    assert_eq!(outcome.stdout.bytes, b"hi");
    orders.shutdown(ShutdownMode::PowerOff).await.unwrap();
    assert_eq!([world.received("guest-set-time").len(), world.received("guest-shutdown").len()], [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_guest_is_frozen_while_the_guard_lives() {
    let mut world = World::new(None);
    world.facts().await;
    let guard = world.ends.handle.freeze(s(20)).await.unwrap();
    assert!(world.guest().frozen);
    assert_eq!(guard.filesystems(), 1);
    assert!(matches!(world.ends.handle.set_time().await, Err(AgentError::Frozen)));
    sleep(s(15)).await;
    assert!(world.ends.view.borrow().frozen && world.guest().frozen);
    guard.thaw().await.unwrap();
    assert!(!world.guest().frozen);
    world.ends.handle.set_time().await.unwrap();
    sleep(s(100)).await;
    assert!(!world.ends.view.borrow().frozen);
    world.no_facts();
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_dropped_thaws() {
    let mut world = World::new(None);
    world.facts().await;
    drop(world.ends.handle.freeze(s(20)).await.unwrap());
    sleep(s(1)).await;
    assert!(!world.guest().frozen);
    assert_eq!(world.received("guest-fsfreeze-thaw").len(), 1);
    // The caller stops waiting for the guard.
    let orders = world.ends.handle.clone();
    let result = tokio::time::timeout(Duration::ZERO, orders.freeze(s(20))).await;
    assert!(result.is_err());
    sleep(s(1)).await;
    assert_eq!(world.received("guest-fsfreeze-freeze").len(), 2);
    assert!(!world.guest().frozen);
}

#[tokio::test(start_paused = true)]
async fn a_guard_expires_and_the_guest_is_thawed() {
    let mut world = World::new(None);
    world.facts().await;
    world.guest().thaw_fails = 3;
    let guard = world.ends.handle.freeze(s(10_000)).await.unwrap();
    sleep(s(59)).await;
    assert!(world.guest().frozen);
    sleep(s(10)).await;
    assert!(!world.guest().frozen, "the longest limit, and three thaws that failed");
    assert!(matches!(guard.thaw().await, Err(AgentError::ThawedEarly)));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_ends_while_frozen_ends_in_a_thaw() {
    let mut world = World::new(None);
    world.facts().await;
    let guard = world.ends.handle.freeze(s(60)).await.unwrap();
    world.cut();
    // The next connection thaws the guest.
    sleep(s(70)).await;
    assert!(!world.guest().frozen);
    assert!(matches!(guard.thaw().await, Err(AgentError::ThawedEarly)));
}

#[tokio::test(start_paused = true)]
async fn a_guest_left_frozen_by_an_earlier_hostd_is_thawed_and_queried() {
    let mut world = World::new(None);
    world.guest().frozen = true;
    let (at, facts) = world.facts().await;
    assert!(!world.guest().frozen);
    assert_eq!((at, facts.hostname.as_deref()), (0, Some("web")));
}

#[tokio::test(start_paused = true)]
async fn a_freeze_whose_response_is_lost_is_thawed() {
    let mut world = World::new(None);
    world.facts().await;
    let orders = world.ends.handle.clone();
    world.guest().hangs = true;
    let freezing = tokio::spawn(async move { orders.freeze(s(20)).await.map(drop) });
    sleep(s(1)).await;
    // The guest froze, but its response was lost.
    world.guest().frozen = true;
    let result = freezing.await.unwrap();
    assert!(matches!(result, Err(AgentError::Timeout { .. })), "{result:?}");
    world.guest().hangs = false;
    sleep(s(31)).await;
    assert!(!world.guest().frozen);
}

#[tokio::test(start_paused = true)]
async fn the_task_ends_when_its_channels_close() {
    let World { open, ends, task, .. } = World::new(None);
    drop(ends);
    drop(open);
    task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_long_trim_rejects_other_orders_and_fails_no_liveness_probe() {
    let world = World::new(None);
    let orders = &world.ends.handle;
    let meanwhile = async {
        sleep(Duration::from_secs(600)).await;
        assert!(matches!(orders.shutdown(ShutdownMode::Reboot).await, Err(AgentError::Trimming)));
        assert_eq!(world.ends.view.borrow().health, Health::Up);
        world.open.send_replace(false);
    };
    let (trimmed, ()) = tokio::join!(orders.trim(), meanwhile);
    assert!(matches!(trimmed, Err(AgentError::Closed)), "{trimmed:?}");
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_up_as_soon_as_its_guest_resumes_from_a_long_pause() {
    let mut world = World::new(None);
    world.facts().await;
    world.guest().hangs = true;
    sleep(s(500)).await;
    assert_eq!(world.ends.view.borrow().health, Health::Unresponsive);
    world.guest().hangs = false;
    world.ends.handle.set_time().await.unwrap();
    let up = world.ends.view.wait_for(|view| view.health == Health::Up);
    assert!(tokio::time::timeout(s(10), up).await.is_ok(), "the next liveness probe passes");
}

#[tokio::test(start_paused = true)]
async fn a_guest_counts_as_frozen_while_its_freeze_is_in_progress() {
    let mut world = World::new(None);
    world.facts().await;
    world.guest().hangs = true;
    tokio::select! {
        biased;
        _ = world.ends.view.wait_for(|view| view.frozen) => {}
        result = world.ends.handle.freeze(s(10)) => panic!("the freeze ended first: {:?}", result.err()),
    }
}
