//! Simulated clients. They define, start and stop VMs through any available host, retry with the same idempotency key,
//! and pass the responses to the checker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use consensus::decider::ProposeError;
use statemachine::command::{Actor, Command, IdempotencyKey, Request};
use statemachine::fold::CommandResponse;
use statemachine::state::{GuestStatus, ReleaseClass, RunStrategy, StopMode, Vm, VmSpec};
use statemachine::{Fold, HostId, Seq, TokenId};

use super::checker::Checker;
use super::coverage::CoveragePoint;
use super::host::Host;
use super::random::SimRng;
use super::trace::Trace;

const RETRY_MS: u64 = 400;
/// After this long without a response, a client retries on another host.
const TIMEOUT_MS: u64 = 6_000;
const MAX_ATTEMPTS: u32 = 12;
const MAX_PENDING: usize = 6;
const BURST_SIZE: usize = 30;

enum Completion {
    Response { id: u64, via_host: HostId, outcome: Result<CommandResponse, ProposeError> },
    Read { host: HostId, read_seq: Seq, acknowledged: Seq },
}

struct PendingRequest {
    request: Request,
    attempts: u32,
    /// Time of the next attempt.
    due_ms: u64,
    in_flight: bool,
    sent_ms: u64,
    /// The log head at the first attempt.
    first_sent_seq: Seq,
    /// The name of the VM that the request defines. An accepted definition always has its own batch.
    defined_vm_name: Option<String>,
}

#[derive(Default)]
pub struct Clients {
    pending: BTreeMap<u64, PendingRequest>,
    completions: Arc<Mutex<Vec<Completion>>>,
    next_id: u64,
    next_submit_ms: u64,
    acknowledged_seq: Seq,
    /// The API token that the clients use. Root creates it first.
    pub token: TokenId,
    /// Generate new requests, in addition to retrying old ones.
    pub generates_commands: bool,
    /// Generate migrations.
    pub generates_migrations: bool,
    /// Generate suspensions.
    pub generates_suspensions: bool,
}

fn idempotency_key(request: &Request) -> &str {
    request.idempotency.as_ref().map_or("", |idempotency| &idempotency.key)
}

fn random_definition(rng: &mut SimRng, id: u64) -> Command {
    let release = if rng.one_in(3) { ReleaseClass::Operator } else { ReleaseClass::Lease };
    let spec = VmSpec {
        vcpus: 1,
        memory_mib: 2 * rng.range(32..200),
        kernel: "/srv/vmlinuz".to_owned(),
        cmdline: "x".repeat(rng.range(0..400) as usize),
        release: Some(release),
        ..VmSpec::default()
    };
    // Reuse some names: the second definition must be rejected, based on committed state.
    let id = if rng.one_in(3) { id.saturating_sub(rng.next_below(4)) } else { id };
    let run_strategy = if rng.one_in(2) { RunStrategy::Always } else { RunStrategy::Manual };
    Command::VmDefine { name: format!("vm{id}"), cluster: None, spec, run_strategy }
}

/// A random command for a site in this state.
fn random_command(rng: &mut SimRng, fold: &Fold, id: u64) -> Command {
    let vms: Vec<_> = fold.state.vms.iter().map(|(vm, _)| *vm).collect();
    let Some(vm) = rng.pick(&vms).copied().filter(|_| vms.len() >= 3) else { return random_definition(rng, id) };
    match rng.next_below(12) {
        0..3 if vms.len() < 24 => random_definition(rng, id),
        3..6 => Command::VmStart { vm, host: None },
        6 => Command::VmStop { vm, mode: StopMode::PowerOff },
        7 => Command::VmStop { vm, mode: StopMode::Shutdown },
        8 => Command::VmDelete { vm },
        9 => Command::VmReset { vm },
        _ => Command::TokenCreate {
            purpose: statemachine::state::TokenPurpose::Viewer,
            secret_hash: *blake3::hash(&id.to_le_bytes()).as_bytes(),
            ttl_ms: 60_000,
            note: "n".repeat(rng.range(0..100) as usize),
        },
    }
}

/// Migrates a running guest, or cancels a migration.
fn random_migration(rng: &mut SimRng, fold: &Fold) -> Option<Command> {
    if rng.one_in(12) {
        let migrating: Vec<_> = fold.state.active_migrations().map(|(vm, _)| vm).collect();
        return rng.pick(&migrating).map(|vm| Command::VmCancelMigration { vm: *vm });
    }
    if !rng.one_in(3) {
        return None;
    }
    let up = |vm: &Vm| vm.observed.is_some_and(|observed| observed.status == GuestStatus::Up);
    let up: Vec<_> = fold.state.vms.iter().filter(|(_, vm)| up(vm)).map(|(id, _)| *id).collect();
    rng.pick(&up).map(|vm| Command::VmMigrate { vm: *vm, host: None })
}

/// Suspends a running guest, or resumes or powers off a suspended one.
fn random_suspension(rng: &mut SimRng, fold: &Fold) -> Option<Command> {
    let suspended: Vec<_> =
        fold.state.suspensions.iter().filter(|(_, it)| it.saved_file().is_some()).map(|(vm, _)| *vm).collect();
    let should_resume = rng.one_in(2);
    if let Some(vm) = rng.pick(&suspended).copied().filter(|_| should_resume) {
        return Some(match rng.one_in(6) {
            true => Command::VmStop { vm, mode: StopMode::PowerOff },
            false => Command::VmStart { vm, host: None },
        });
    }
    if !rng.one_in(3) {
        return None;
    }
    let up = |vm: &Vm| vm.observed.is_some_and(|observed| observed.status == GuestStatus::Up);
    let up: Vec<_> = fold.state.vms.iter().filter(|(_, vm)| up(vm)).map(|(id, _)| *id).collect();
    rng.pick(&up).map(|vm| Command::VmSuspend { vm: *vm })
}

impl Clients {
    pub fn submit(&mut self, command: Command, now_ms: u64) {
        let id = self.next_id;
        self.next_id += 1;
        let defined_vm_name = match &command {
            Command::VmDefine { name: defined_vm_name, .. } => Some(defined_vm_name.clone()),
            _ => None,
        };
        let body_hash = *blake3::hash(format!("{command:?}").as_bytes()).as_bytes();
        let idempotency = Some(IdempotencyKey { key: format!("k{id}"), body_hash });
        let request = Request { actor: Actor::Token(self.token), origin: HostId(1), idempotency, command };
        let pending = PendingRequest {
            request,
            attempts: 0,
            due_ms: now_ms,
            in_flight: false,
            sent_ms: 0,
            first_sent_seq: Seq(0),
            defined_vm_name,
        };
        self.pending.insert(id, pending);
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Processes responses, retries, and generates new requests.
    pub fn step(
        &mut self,
        hosts: &BTreeMap<HostId, Host>,
        checker: &mut Checker,
        rng: &mut SimRng,
        trace: &Trace,
        now_ms: u64,
    ) {
        self.process_completions(checker, trace, now_ms);
        if self.generates_commands && now_ms >= self.next_submit_ms && self.pending.len() < MAX_PENDING {
            self.next_submit_ms = now_ms + rng.range(20..500);
            // Occasional bursts give the leader several entries in flight when a fault occurs.
            for _ in 0..if rng.one_in(12) { BURST_SIZE } else { 1 } {
                let migration = if self.generates_migrations { random_migration(rng, &checker.fold) } else { None };
                let suspension = if self.generates_suspensions { random_suspension(rng, &checker.fold) } else { None };
                let command =
                    migration.or(suspension).unwrap_or_else(|| random_command(rng, &checker.fold, self.next_id));
                self.submit(command, now_ms);
            }
            if rng.one_in(3) {
                self.start_read(hosts, rng);
            }
        }
        let mut running_hosts: Vec<&Host> =
            hosts.values().filter(|host| host.is_running() && host.hostd().is_some()).collect();
        running_hosts.retain(|host| !host.hardware.profile.is_witness);
        for (id, pending) in &mut self.pending {
            if pending.in_flight && now_ms > pending.sent_ms + TIMEOUT_MS {
                // The host may be gone. A late response is still valid.
                pending.in_flight = false;
                pending.due_ms = now_ms;
            }
            if pending.in_flight || now_ms < pending.due_ms {
                continue;
            }
            let Some(host) = rng.pick(&running_hosts) else { continue };
            let Some(hostd) = host.hostd() else { continue };
            if pending.attempts == 0 {
                pending.first_sent_seq = checker.fold.head.seq;
            }
            pending.attempts += 1;
            pending.in_flight = true;
            pending.sent_ms = now_ms;
            let request = Request { origin: host.id, ..pending.request.clone() };
            let (completions, id, via_host) = (self.completions.clone(), *id, host.id);
            host.spawn(async move {
                let outcome = hostd.node.propose(request).await;
                completions.lock().unwrap_or_else(PoisonError::into_inner).push(Completion::Response {
                    id,
                    via_host,
                    outcome,
                });
            });
        }
    }

    fn start_read(&self, hosts: &BTreeMap<HostId, Host>, rng: &mut SimRng) {
        let running_hosts: Vec<&Host> =
            hosts.values().filter(|host| host.is_running() && host.hostd().is_some()).collect();
        let Some(host) = rng.pick(&running_hosts) else { return };
        let Some(hostd) = host.hostd() else { return };
        let (completions, acknowledged, host_id) = (self.completions.clone(), self.acknowledged_seq, host.id);
        host.spawn(async move {
            if let Ok(read_seq) = hostd.node.read_index().await {
                let read = Completion::Read { host: host_id, read_seq, acknowledged };
                completions.lock().unwrap_or_else(PoisonError::into_inner).push(read);
            }
        });
    }

    fn process_completions(&mut self, checker: &mut Checker, trace: &Trace, now_ms: u64) {
        let completions = std::mem::take(&mut *self.completions.lock().unwrap_or_else(PoisonError::into_inner));
        for completions in completions {
            match completions {
                Completion::Read { host, read_seq, acknowledged } => checker.check_read(host, read_seq, acknowledged),
                Completion::Response { id, via_host, outcome } => {
                    self.handle_response(id, via_host, outcome, checker, trace, now_ms)
                }
            }
        }
    }

    fn handle_response(
        &mut self,
        id: u64,
        via_host: HostId,
        outcome: Result<CommandResponse, ProposeError>,
        checker: &mut Checker,
        trace: &Trace,
        now_ms: u64,
    ) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        match outcome {
            Ok(response) => {
                trace.note(now_ms, format_args!("{} is {}", idempotency_key(&pending.request), response.seq));
                // A command that changed nothing has no batch.
                if pending.defined_vm_name.is_some() {
                    checker.record_acknowledgement(idempotency_key(&pending.request), response.seq);
                }
                checker.check_response(idempotency_key(&pending.request), pending.first_sent_seq, response.seq);
                self.acknowledged_seq = self.acknowledged_seq.max(response.seq);
                self.pending.remove(&id);
            }
            Err(ProposeError::Rejected(rejection)) => {
                trace.note(now_ms, format_args!("{} is refused: {rejection}", idempotency_key(&pending.request)));
                let request = Request { origin: via_host, ..pending.request.clone() };
                checker.check_rejection(&request, pending.first_sent_seq, &rejection);
                self.pending.remove(&id);
            }
            Err(_) => {
                checker.coverage.add(CoveragePoint::UnknownOutcomes, 1);
                pending.in_flight = false;
                pending.due_ms = now_ms + RETRY_MS;
                if pending.attempts >= MAX_ATTEMPTS {
                    self.pending.remove(&id);
                }
            }
        }
    }
}
