//! A benchmark case: one load, run in alternating rounds on the VMM's device and on its peers.

use std::time::Duration;

use anyhow::{Context, Result};

use crate::sample::Sample;

/// The error of a side that this machine cannot run. The table shows the reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Skipped(pub String);

/// One implementation under the load of a case.
pub(crate) struct Contender {
    name: &'static str,
    /// Sets up a new device, loads it for about the given time, and verifies the result.
    measure: Box<dyn Fn(Duration) -> Result<Sample>>,
}

impl Contender {
    pub(crate) fn new(name: &'static str, measure: impl Fn(Duration) -> Result<Sample> + 'static) -> Self {
        Self { name, measure: Box::new(measure) }
    }
}

pub(crate) struct Case {
    pub name: String,
    pub vmm: Contender,
    pub peers: Vec<Contender>,
}

/// One sample per round, or the reason why the side was skipped.
pub(crate) type Rounds = Result<Vec<Sample>, String>;

pub(crate) struct CaseResult {
    pub name: String,
    pub vmm: Rounds,
    pub peers: Vec<(&'static str, Rounds)>,
}

impl Case {
    pub(crate) fn run(&self, rounds: u32, duration: Duration) -> Result<CaseResult> {
        let all_contenders = std::iter::once(&self.vmm).chain(&self.peers);
        let mut contenders: Vec<(&Contender, Rounds)> =
            all_contenders.map(|contender| (contender, Ok(Vec::new()))).collect();
        for round in 1..=rounds {
            // The order alternates, so that drift and the after-effects of a run affect each side equally.
            let mut run_order: Vec<_> = contenders.iter_mut().collect();
            if round % 2 == 0 {
                run_order.reverse();
            }
            for (contender, result) in run_order {
                let Ok(samples) = result else { continue };
                match (contender.measure)(duration).map_err(anyhow::Error::downcast::<Skipped>) {
                    Ok(sample) => {
                        eprintln!("{} {round}/{rounds} {}: {sample}", self.name, contender.name);
                        samples.push(sample);
                    }
                    Err(Ok(Skipped(reason))) => *result = Err(reason),
                    Err(Err(error)) => return Err(error).context(contender.name),
                }
            }
        }
        let (_, vmm) = contenders.remove(0);
        let peers = contenders.into_iter().map(|(contender, result)| (contender.name, result)).collect();
        Ok(CaseResult { name: self.name.clone(), vmm, peers })
    }
}
