//! Scripts: generating, running and shrinking them.
//!
//! A step names a generator and a seed instead of a command, because ids are seqs, which change when an earlier step is
//! removed.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, bail, ensure};
use statemachine::command::{IdempotencyKey, Request};

use crate::checks::{CheckResult, Finding, replay, round_trips, teardown};
use crate::generators::{self, AREAS, Generator, Sender};
use crate::random::Random;
use crate::setup::{ADMINS, USERS};
use crate::world::World;
use crate::{kinds, names};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// `USER KIND SEED`: a command or a round trip.
    Run { user: String, kind: String, seed: u64 },
    /// `round`: one round of background work, which leaves jobs and migrations unfinished.
    BackgroundRound,
    /// `settle`: a minute passes, and all background work ends.
    RunUntilIdle,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Run { user, kind, seed } => write!(f, "{user} {kind} {seed}"),
            Step::BackgroundRound => f.write_str("round"),
            Step::RunUntilIdle => f.write_str("settle"),
        }
    }
}

impl FromStr for Step {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Step> {
        Ok(match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["round"] => Step::BackgroundRound,
            ["settle"] => Step::RunUntilIdle,
            [user, kind, seed] => {
                ensure!(USERS.contains(&user), "the user must be one of {}", USERS.join(", "));
                let is_known = generators::find(kind).is_some() || round_trips::ALL.iter().any(|it| it.0 == kind);
                ensure!(is_known, "the kind is unknown; `jepsen-model kinds` lists them");
                Step::Run { user: user.to_owned(), kind: kind.to_owned(), seed: seed.parse()? }
            }
            _ => bail!("a step is `USER KIND SEED`, `round` or `settle`"),
        })
    }
}

/// One step on each line. `#` starts a comment.
pub(crate) fn parse(text: &str) -> anyhow::Result<Vec<Step>> {
    let lines = text.lines().filter_map(|line| line.split('#').next()).filter(|line| !line.trim().is_empty());
    lines.map(|line| line.parse::<Step>().with_context(|| format!("cannot read the step `{line}`"))).collect()
}

/// Steps that reach short-lived or deep states, which independent steps would rarely hit. Each is sometimes left out.
const SEQUENCES: &[&str] = &[
    "VmStart settle VmMigrate ReportMigrationProgress HostNetwork.ReportBypass",
    "VmStart settle VmMigrate ReportMigrationLoaded ReportMigrationFailed ReportVmExited",
    "VmStart settle VmSuspend",
    "VmStart settle VmSuspend settle VmStart ReportVmExited VmStop",
    "VmStart settle VmChange VmChange ReportVmDevice ReportVmDevice",
    "FenceDeviceSet FenceDeviceCheck HostLost HostPower ReportPower HostFence",
    "Storage.TemplateCreate settle Storage.PoolSet settle Storage.PoolTake Inventory.PoolVmAdd Inventory.PoolVmAdd",
    "Storage.DomainAdd Storage.DomainLayOut Storage.DomainStock settle Storage.DomainGrow Storage.DomainSetReservations",
    "Storage.ImageSourceCreate Storage.ImageSourceChange Storage.ImageRefreshRequest",
    "Storage.ImageSourceCreate Storage.ImageRefreshStart Storage.ImageRefreshEnd settle Storage.ImageRefreshEnd",
    "AffinityGroupCreate AffinityGroupChange AffinityGroupChange",
    "HostDevice.CreateMapping VmChange VmChange VmChange VmStart VmStart",
    "Traffic.GroupCreate Traffic.GroupRequire Inbound.ApiSet settle Inbound.ApiReport",
    "UserAdd UserSignIn UserSignIn Auth.WithCredentials Auth.TotpReset",
    "UserAdd Inventory.CustomRoleSet Inventory.CustomRoleGrant UserRemove",
    "Backup.Create settle Backup.RestoreLive round round round Storage.JobCancel round Backup.RestoreResume",
    "DirectorySet RoleSet RoleSet UserSignIn UserSignIn DirectoryUserSync",
    "Inventory.DataCenterCreate Storage.DomainChange settle Inventory.DomainDataCenterSet",
];

/// Each seed favors two areas and has its own pace, so that some scripts reach deep states and others overlap jobs.
pub(crate) fn generate(seed: u64, length: usize) -> Vec<Step> {
    let random = Random::new(seed);
    let favored_generators = [random.pick(AREAS), random.pick(AREAS)]
        .into_iter()
        .flatten()
        .flat_map(|area| area.iter().cycle().take(2 * area.len()));
    let choices = repeat_by_weight(generators::all().chain(favored_generators));
    let steps_per_round = 8 << random.next_below(3);
    let step = |user: &str, kind: &str| match kind {
        "round" => Step::BackgroundRound,
        "settle" => Step::RunUntilIdle,
        _ => Step::Run { user: user.to_owned(), kind: kind.to_owned(), seed: random.next_below(1 << 32) },
    };
    let next_steps = || {
        if random.one_in(40) {
            let kinds = random.pick(SEQUENCES)?.split(' ').filter(|_| !random.one_in(8));
            return Some(kinds.map(|kind| step("root", kind)).collect());
        }
        let generator = choices[random.next_below(choices.len() as u64) as usize];
        Some(vec![match generator.sender {
            _ if random.one_in(2 * steps_per_round) => Step::RunUntilIdle,
            _ if random.one_in(steps_per_round) => Step::BackgroundRound,
            _ if random.one_in(100) => step("root", random.pick(round_trips::ALL)?.0),
            Sender::System => step("root", generator.kind),
            Sender::Admin | Sender::Infrastructure if !random.one_in(8) => step(random.pick(ADMINS)?, generator.kind),
            _ => step(random.pick(USERS)?, generator.kind),
        }])
    };
    std::iter::from_fn(next_steps).flatten().take(length).collect()
}

/// Repeats each generator according to its weight.
pub(crate) fn repeat_by_weight<'a>(generators: impl Iterator<Item = &'a Generator>) -> Vec<&'a Generator> {
    generators.flat_map(|it| (0..it.weight).map(move |_| it)).collect()
}

fn run_step(world: &mut World, step: &Step) -> CheckResult {
    match step {
        Step::BackgroundRound => world.run_round().map(drop)?,
        Step::RunUntilIdle => {
            world.clock_ms += 60_000;
            world.run_until_idle()?;
        }
        Step::Run { user, kind, seed } => {
            if let Some((name, scenario)) = round_trips::ALL.iter().find(|it| it.0 == kind) {
                round_trips::run(world, name, *scenario, *seed)?;
            } else if let Some(request) = generators::find(kind).and_then(|it| it.generate(world, user, *seed)) {
                submit(world, request, *seed)?;
            }
        }
    }
    Ok(())
}

/// Sometimes with an idempotency key that may have been used before, or on a leader whose clock is behind.
fn submit(world: &mut World, mut request: Request, seed: u64) -> CheckResult {
    let random = Random::new(!seed);
    if random.one_in(12) {
        let (key, body_hash) = (format!("key{}", random.next_below(16)), [u8::from(random.next_bool()); 32]);
        request.idempotency = Some(IdempotencyKey { key, body_hash });
    }
    let lag_ms = if random.one_in(50) { 500_000 } else { 0 };
    world.clock_ms -= lag_ms;
    let result = world.submit(&request);
    world.clock_ms += lag_ms;
    // A rejection is a valid result.
    result.map(drop)
}

pub(crate) struct Failure {
    pub finding: Finding,
    /// The steps that had an effect, up to the finding.
    pub steps: Vec<Step>,
}

/// Runs the steps on a copy of `site`, and then deletes everything.
pub(crate) fn run(site: &World, script: &[Step]) -> Result<World, Failure> {
    let (mut world, mut steps) = (site.clone(), Vec::new());
    let result = script.iter().try_for_each(|step| {
        let clock_ms = world.clock_ms;
        let result = run_step(&mut world, step);
        if result.is_err() || world.clock_ms != clock_ms {
            steps.push(step.clone());
        }
        result
    });
    let result = result.and_then(|()| replay::check(&world)).and_then(|()| teardown::check(&mut world));
    result.map(|()| world).map_err(|finding| Failure { finding, steps })
}

/// Removes ever smaller runs of steps while the same check fails, until no single step can be removed.
pub(crate) fn shrink(site: &World, mut failure: Failure) -> Failure {
    let site = World { coverage: Default::default(), ..site.clone() };
    let mut chunk_size = failure.steps.len();
    loop {
        chunk_size = (chunk_size / 2).max(1);
        let (length, mut start) = (failure.steps.len(), 0);
        while start < failure.steps.len() {
            let mut shorter = failure.steps.clone();
            shorter.drain(start..shorter.len().min(start + chunk_size));
            match run(&site, &shorter) {
                Err(smaller_failure) if smaller_failure.finding.check == failure.finding.check => {
                    failure = smaller_failure
                }
                _ => start += chunk_size,
            }
        }
        if chunk_size == 1 && failure.steps.len() == length {
            return failure;
        }
    }
}

/// The script of a failure, with its commands and the finding as comments.
pub(crate) fn describe(site: &World, failure: &Failure) -> String {
    let (mut world, mut text) = (World { coverage: Default::default(), ..site.clone() }, String::new());
    for step in &failure.steps {
        text += &step.to_string();
        if let Step::Run { user, kind, seed } = step
            && let Some(request) = generators::find(kind).and_then(|it| it.generate(&world, user, *seed))
        {
            text += &format!("  # {}", names::format_with_names(world.state(), kinds::split(&request.command).1));
        }
        text.push('\n');
        // The finding is already known.
        let _ = run_step(&mut world, step);
    }
    format!("{text}# {}\n", failure.finding.to_string().replace('\n', " "))
}
