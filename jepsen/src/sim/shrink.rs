//! Minimizes a failing run by removing faults while it still violates the same invariant (delta debugging, Zeller
//! 1999).

use super::faults::PlannedFault;
use super::{Options, Outcome, run};

/// Maximum number of runs per minimization.
const RUNS: usize = 60;

/// Fewer faults that still break the invariant that `found` broke.
pub fn shrink(found: &Outcome, options: &Options, mut on_progress: impl FnMut(usize)) -> Outcome {
    let Some(broken) = found.violation.as_ref().map(|violation| violation.invariant) else { return found.clone() };
    let mut best = found.clone();
    let mut runs = 0;
    let mut pieces = 2;
    while pieces <= best.faults.len().max(1) && runs < RUNS {
        let size = best.faults.len().div_ceil(pieces);
        let without = (0..best.faults.len()).step_by(size.max(1)).find_map(|from| {
            let faults: Vec<PlannedFault> = leave_out(&best.faults, from, size);
            runs += 1;
            let outcome = run(found.seed, &Options { faults: Some(faults), ..options.clone() });
            let same = outcome.violation.as_ref().is_some_and(|violation| violation.invariant == broken);
            (same && runs <= RUNS).then_some(outcome)
        });
        match without {
            Some(outcome) => {
                best = outcome;
                pieces = 2.max(pieces - 1);
                on_progress(best.faults.len());
            }
            None => pieces *= 2,
        }
    }
    best
}

/// Faults without `size` of them from `from` on.
pub fn leave_out(faults: &[PlannedFault], from: usize, size: usize) -> Vec<PlannedFault> {
    let to = (from + size).min(faults.len());
    [&faults[..from], &faults[to..]].concat()
}
