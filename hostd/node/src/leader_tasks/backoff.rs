//! Exponential backoff for the commands of leader tasks: the delay doubles while a command stays due. A command that is
//! due again after a failure, such as the restart of a crashed guest, also has an initial delay.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use statemachine::codec;
use statemachine::command::Command;

pub(super) const MIN_DELAY: Duration = Duration::from_secs(1);
pub(super) const MAX_DELAY: Duration = Duration::from_secs(30);
/// A command that has not been tried for this long goes to the front of the queue.
const STARVATION_LIMIT: Duration = Duration::from_secs(600);

/// The key of a command: its encoding and its initial delay. Another failure lengthens that delay, which makes a new
/// key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CommandKey {
    encoded: Vec<u8>,
    initial_delay: Duration,
}

impl CommandKey {
    pub fn new(command: &Command, initial_delay: Duration) -> CommandKey {
        CommandKey { encoded: codec::encode(command), initial_delay }
    }
}

#[derive(Debug, Clone, Copy)]
struct Retry {
    not_before: Duration,
    delay: Duration,
}

/// The state of a command since it first became due.
#[derive(Debug, Clone, Copy)]
struct Pending {
    /// End of the initial delay, which a reset does not shorten.
    not_before: Duration,
    /// Time of the last attempt, or the end of the initial delay if there was none.
    last_attempt: Duration,
}

/// Times may come from any monotonic clock.
#[derive(Debug)]
pub struct Backoff {
    min_delay: Duration,
    max_delay: Duration,
    retries: HashMap<CommandKey, Retry>,
    pending: HashMap<CommandKey, Pending>,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff::between(MIN_DELAY, MAX_DELAY)
    }
}

impl Backoff {
    pub fn between(min_delay: Duration, max_delay: Duration) -> Backoff {
        Backoff { min_delay, max_delay, retries: HashMap::new(), pending: HashMap::new() }
    }

    /// Returns up to `most` commands that may be tried now, and forgets those that are no longer due. `due` pairs each
    /// command with its initial delay. The order is preserved, except that commands starved for [`STARVATION_LIMIT`]
    /// come first.
    pub fn take_ready(&mut self, due: Vec<(Duration, Command)>, now: Duration, limit: usize) -> Vec<Command> {
        let mut slots = 0..limit;
        self.take_admitted(due, now, |_| slots.next().is_some())
    }

    /// Like [`Self::take_ready`], with the commands that `admits` accepts in turn. The others do not count as tried.
    pub(super) fn take_admitted(
        &mut self,
        due: Vec<(Duration, Command)>,
        now: Duration,
        mut admits: impl FnMut(&Command) -> bool,
    ) -> Vec<Command> {
        let mut keyed_commands: Vec<_> = due
            .into_iter()
            .map(|(initial_delay, command)| (CommandKey::new(&command, initial_delay), initial_delay, command))
            .collect();
        let due_keys: HashSet<&CommandKey> = keyed_commands.iter().map(|(key, ..)| key).collect();
        self.retries.retain(|key, _| due_keys.contains(key));
        self.pending.retain(|key, _| due_keys.contains(key));
        for (key, initial_delay, _) in &keyed_commands {
            self.pending
                .entry(key.clone())
                .or_insert(Pending { not_before: now + *initial_delay, last_attempt: now + *initial_delay });
        }
        keyed_commands.sort_by_key(|(key, ..)| now < self.pending[key].last_attempt + STARVATION_LIMIT);
        let mut ready = Vec::new();
        for (key, _, command) in keyed_commands {
            let retry = self.retries.get(&key);
            let must_wait = now < self.pending[&key].not_before || retry.is_some_and(|retry| now < retry.not_before);
            if must_wait || !admits(&command) {
                continue;
            }
            let delay = retry.map_or(self.min_delay, |retry| (retry.delay * 2).min(self.max_delay));
            self.pending.entry(key.clone()).and_modify(|pending| pending.last_attempt = now);
            self.retries.insert(key, Retry { not_before: now + delay, delay });
            ready.push(command);
        }
        ready
    }

    /// Clears the retry delay of one command without an initial delay.
    pub fn clear_retry(&mut self, command: &Command) {
        self.retries.remove(&CommandKey::new(command, Duration::ZERO));
    }

    /// Clears the retry delays after a change that may let the commands succeed.
    pub fn reset(&mut self) {
        self.retries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use statemachine::ids::VmId;
    use uuid::Uuid;

    fn command(n: u128) -> Command {
        Command::VmPlace { vm: VmId(Uuid::from_u128(n)) }
    }

    fn place(n: u128) -> (Duration, Command) {
        (Duration::ZERO, command(n))
    }

    #[test]
    fn the_retry_delay_doubles_up_to_the_limit() {
        let mut backoff = Backoff::default();
        let mut tries = Vec::new();
        for second in 0..100 {
            if !backoff.take_ready(vec![place(1)], Duration::from_secs(second), 64).is_empty() {
                tries.push(second);
            }
        }
        assert_eq!(tries, [0, 1, 3, 7, 15, 31, 61, 91]);
    }

    #[test]
    fn backoff_is_per_command_and_resets_when_no_longer_due() {
        let mut backoff = Backoff::default();
        let at = Duration::from_secs;
        assert_eq!(backoff.take_ready(vec![place(1)], at(0), 64), [command(1)]);
        assert_eq!(backoff.take_ready(vec![place(1), place(2)], at(0), 64), [command(2)]);
        backoff.take_ready(vec![place(2)], at(0), 64);
        assert_eq!(backoff.take_ready(vec![place(1)], at(0), 64), [command(1)], "it was not due in between");
        backoff.reset();
        assert_eq!(backoff.take_ready(vec![place(1)], at(0), 64), [command(1)]);
    }

    #[test]
    fn a_reset_does_not_shorten_the_initial_delay() {
        let mut backoff = Backoff::default();
        let at = Duration::from_secs;
        let failed = || vec![(at(8), command(1))];
        assert!(backoff.take_ready(failed(), at(10), 64).is_empty());
        backoff.reset();
        assert!(
            backoff.take_ready(failed(), at(17), 64).is_empty(),
            "freed capacity does not shorten the initial delay"
        );
        assert_eq!(backoff.take_ready(failed(), at(18), 64), [command(1)]);
        assert!(backoff.take_ready(failed(), at(18), 64).is_empty());
    }

    #[test]
    fn a_starved_command_is_tried_after_ten_minutes() {
        let mut backoff = Backoff::default();
        let mut turns = Vec::new();
        for second in 0..1300 {
            // Capacity keeps changing, and two VMs that do not fit come first.
            backoff.reset();
            let due = vec![place(1), place(2), place(3)];
            if backoff.take_ready(due, Duration::from_secs(second), 2).contains(&command(3)) {
                turns.push(second);
            }
        }
        assert_eq!(turns, [600, 1200]);
    }
}
