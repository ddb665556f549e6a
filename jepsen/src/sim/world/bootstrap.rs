//! Forms the simulated site, and joins further hosts later.

use std::sync::PoisonError;

use consensus::decider::ProposeError;
use statemachine::command::{Actor, Command, HostCandidate, HostChange, Request};
use statemachine::state::{FenceDevice, Fingerprint, TokenPurpose};
use statemachine::{HostId, SiteId};
use uuid::Uuid;

use super::World;
use crate::sim::clock::SimulatedClock;
use crate::sim::equipment::HardwareProfile;
use crate::sim::host::{Host, address, boot_id, facts};
use crate::sim::power::FenceDeviceBehavior;
use crate::sim::random::SimRng;

/// Timeout of each setup step.
const SETUP_TIMEOUT_MS: u64 = 60_000;

impl World {
    fn random_clock(&mut self) -> SimulatedClock {
        // Crystals are within 100 ppm; a virtual machine's clock may be a percent off for a while.
        let rate_ppm = if self.rng.one_in(4) { self.rng.range(990_000..1_010_000) } else { 1_000_000 };
        let wall_offset_ms = self.rng.range(0..3_000) as i64 - 1_500;
        SimulatedClock { rate_ppm, wall_offset_ms, booted_ms: self.now_ms - self.uptime_ms }
    }

    /// Machines are numbered from 1.
    fn hardware_profile_of(&self, number: u64) -> HardwareProfile {
        self.hardware_profiles.get(number as usize - 1).copied().unwrap_or(HardwareProfile::SERVER)
    }

    fn candidate_with_profile(&self, number: u64) -> HostCandidate {
        let base = candidate(number);
        HostCandidate { facts: self.hardware_profile_of(number).apply_to_facts(base.facts), ..base }
    }

    fn add_host(&mut self, id: HostId, genesis: Option<Request>) {
        let clock = self.random_clock();
        let peers = self.hosts.keys().copied().collect();
        let mut host = Host::new(id, peers, clock, self.migration_links.clone(), self.fence_devices.clone());
        host.hardware.profile = self.hardware_profile_of(self.hosts.len() as u64 + 1);
        host.start(&self.network, self.now_ms, genesis);
        self.hosts.insert(id, host);
    }

    /// A site of so many hosts, all of them alive and as many voters as there should be.
    pub(super) fn form_site(&mut self, size: usize) {
        let command = Command::SiteInit {
            site: SiteId(Uuid::from_u128(7)),
            name: "site".to_owned(),
            ca: Fingerprint([9; 32]),
            first_host: self.candidate_with_profile(1),
        };
        let first_host = HostId(1);
        let root_request =
            |command| Request { actor: Actor::Root(first_host), origin: first_host, idempotency: None, command };
        self.add_host(first_host, Some(root_request(command)));
        self.step_until("the first host leads", |world| world.checker.fold.head.seq.0 >= 1);
        let create_admin_token = Command::TokenCreate {
            purpose: TokenPurpose::Admin,
            secret_hash: [255; 32],
            ttl_ms: 30 * 24 * 3_600_000,
            note: String::new(),
        };
        // Create the token first, so that its id is known.
        if let Some((host, hostd)) = self.hosts.get(&first_host).and_then(|host| Some((host, host.hostd()?))) {
            let request = root_request(create_admin_token);
            host.spawn(async move { drop(hostd.node.propose(request).await) });
        }
        self.step_until("the first token exists", |world| world.checker.fold.state.tokens.len() == 1);
        let admin_token = self.checker.fold.state.tokens.iter().next().map(|(id, _)| *id);
        self.clients.token = admin_token.unwrap_or_default();
        for members in 2..=size {
            self.begin_join();
            self.step_until("a host joins", |world| world.hosts.len() == members);
        }
        let are_all_alive = |world: &World| {
            let hosts = &world.checker.fold.state.hosts;
            hosts.len() == size && hosts.values().all(|host| host.liveness == statemachine::state::Liveness::Alive)
        };
        self.step_until("all hosts are alive", are_all_alive);
    }

    /// Some sites have five voters and some have two racks, so that voters get replaced.
    pub(super) fn vary_voter_settings(&mut self) {
        if self.seed % 7 == 3 {
            self.clients.submit(Command::VoterCount { voters: 5 }, self.now_ms);
        }
        if self.seed % 3 == 1 {
            for host in self.hosts.keys().copied().collect::<Vec<_>>() {
                let failure_domain = Some(format!("rack{}", host.0 % 2));
                let change = HostChange { spm_priority: None, failure_domain };
                self.clients.submit(Command::HostChange { host, change }, self.now_ms);
            }
        }
    }

    /// Every fourth site has fence devices, each with a random behavior.
    pub(super) fn install_fence_devices(&mut self) {
        if self.seed % 4 != 2 {
            return;
        }
        let mut rng = SimRng::new(self.seed);
        for host in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.fence_devices
                .set_behavior(host, *rng.pick(&FenceDeviceBehavior::ALL).unwrap_or(&FenceDeviceBehavior::Correct));
            let (name, agent) = ("bmc".to_owned(), "fence_lab".to_owned());
            let device = FenceDevice { name, agent, options: [].into(), secrets: [].into(), order: 1 };
            self.clients.submit(Command::FenceDeviceSet { host, device: Box::new(device) }, self.now_ms);
        }
    }

    /// Steps until the condition holds. A timeout violates L1.
    pub(super) fn step_until(&mut self, description: &str, condition: impl Fn(&World) -> bool) {
        let deadline_ms = self.now_ms + SETUP_TIMEOUT_MS;
        while !self.has_violation() && !condition(self) {
            if self.now_ms > deadline_ms {
                self.checker.report_timeout(description);
                return;
            }
            self.step();
        }
    }

    pub(super) fn begin_join(&mut self) {
        self.joins_started += 1;
        let number = self.joins_started + 1;
        let token = Command::TokenCreate {
            purpose: TokenPurpose::Join,
            secret_hash: secret_hash(number),
            ttl_ms: 24 * 3_600_000,
            note: String::new(),
        };
        self.clients.submit(token, self.now_ms);
        self.joining.push(number);
    }

    /// Advances pending joins: presents the token once it exists, and starts the machine once it has joined.
    pub(super) fn advance_joins(&mut self) {
        let rejected = std::mem::take(&mut *self.rejected_joins.lock().unwrap_or_else(PoisonError::into_inner));
        self.joining.retain(|number| !rejected.contains(number));
        for number in self.joining.clone() {
            let state = &self.checker.fold.state;
            let key = candidate(number).public_key;
            let joined_host = state.hosts.iter().find(|(_, host)| host.public_key == key).map(|(id, _)| *id);
            if let Some(id) = joined_host {
                self.joining.retain(|other| *other != number);
                if self.checker.is_host_admitted(id) {
                    self.add_host(id, None);
                }
                continue;
            }
            let has_token = state.tokens.iter().any(|(_, token)| token.secret_hash == secret_hash(number));
            if has_token && self.now_ms.is_multiple_of(400) {
                self.send_join_request(number);
            }
        }
    }

    fn send_join_request(&mut self, number: u64) {
        let command =
            Command::HostJoin { secret_hash: secret_hash(number), candidate: self.candidate_with_profile(number) };
        let running_hosts: Vec<&Host> =
            self.hosts.values().filter(|host| host.is_running() && host.hostd().is_some()).collect();
        let Some(host) = self.rng.pick(&running_hosts) else { return };
        let Some(hostd) = host.hostd() else { return };
        let request = Request { actor: Actor::JoiningHost, origin: host.id, idempotency: None, command };
        let rejected = self.rejected_joins.clone();
        host.spawn(async move {
            // A machine that is rejected (site full, token expired) does not retry.
            if let Err(ProposeError::Rejected(_)) = hostd.node.propose(request).await {
                rejected.lock().unwrap_or_else(PoisonError::into_inner).push(number);
            }
        });
    }
}

pub(super) fn secret_hash(number: u64) -> [u8; 32] {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&number.to_le_bytes());
    hash
}

/// The nth join candidate. Its address is derived from a host id, which is assigned only when it joins.
fn candidate(number: u64) -> HostCandidate {
    HostCandidate {
        name: format!("host{number}"),
        address: address(HostId(number)),
        public_key: Fingerprint([number as u8; 32]),
        facts: facts(boot_id(HostId(number), 1)),
    }
}
