//! Model of a live migration (docs/protocol/migration.md): the source, the target and the log.

use stateright::{Model, Property};

use super::Rule;

#[derive(Debug, Clone, Copy)]
pub struct Migration {
    /// The rule to omit.
    pub omitted_rule: Option<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    Committed,
    Aborted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Source {
    Running,
    /// Paused for the final memory copy.
    Paused,
    Exited,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Target {
    Receiving,
    Loaded,
    Running,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MigrationState {
    source: Source,
    target: Target,
    /// Reports in flight to the leader: the target has loaded the guest; the source has given up.
    has_loaded_report: bool,
    has_abort_request: bool,
    outcomes: Vec<Outcome>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    PauseSource,
    Load,
    RequestAbort,
    DecideCommit,
    DecideAbort,
    ResumeSource,
    StopSource,
    StartTarget,
}

impl Migration {
    fn is_rule_enabled(&self, rule: Rule) -> bool {
        self.omitted_rule != Some(rule)
    }

    fn decide(&self, state: &mut MigrationState, outcome: Outcome) {
        if state.outcomes.is_empty() || !self.is_rule_enabled(Rule::OneOutcome) {
            state.outcomes.push(outcome);
        }
    }
}

impl Model for Migration {
    type State = MigrationState;
    type Action = Action;

    fn init_states(&self) -> Vec<MigrationState> {
        let (source, target) = (Source::Running, Target::Receiving);
        vec![MigrationState {
            source,
            target,
            has_loaded_report: false,
            has_abort_request: false,
            outcomes: Vec::new(),
        }]
    }

    fn actions(&self, _: &MigrationState, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([
            PauseSource,
            Load,
            RequestAbort,
            DecideCommit,
            DecideAbort,
            ResumeSource,
            StopSource,
            StartTarget,
        ]);
    }

    fn next_state(&self, before: &MigrationState, action: Action) -> Option<MigrationState> {
        let mut state = before.clone();
        let is_logged = |outcome| before.outcomes.contains(&outcome);
        match action {
            Action::PauseSource if before.source == Source::Running && before.outcomes.is_empty() => {
                state.source = Source::Paused;
            }
            Action::Load if before.source == Source::Paused && before.target == Target::Receiving => {
                (state.target, state.has_loaded_report) = (Target::Loaded, true);
            }
            Action::RequestAbort if before.source == Source::Paused => state.has_abort_request = true,
            Action::DecideCommit if before.has_loaded_report => {
                state.has_loaded_report = false;
                self.decide(&mut state, Outcome::Committed);
            }
            Action::DecideAbort if before.has_abort_request => {
                state.has_abort_request = false;
                self.decide(&mut state, Outcome::Aborted);
            }
            // Without the rule, the source only checks that the migration has not been committed yet.
            Action::ResumeSource if before.source == Source::Paused => {
                let may_resume = match self.is_rule_enabled(Rule::ResumeWhenAborted) {
                    true => is_logged(Outcome::Aborted),
                    false => !is_logged(Outcome::Committed),
                };
                may_resume.then(|| state.source = Source::Running)?;
            }
            Action::StopSource if is_logged(Outcome::Committed) => state.source = Source::Exited,
            Action::StartTarget if before.target == Target::Loaded => {
                (is_logged(Outcome::Committed) || !self.is_rule_enabled(Rule::RunWhenCommitted))
                    .then(|| state.target = Target::Running)?;
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Migration>> {
        vec![
            Property::<Migration>::always("R1: one writer", |_, state| {
                state.source != Source::Running || state.target != Target::Running
            }),
            Property::<Migration>::sometimes("the guest runs elsewhere", |_, state| state.target == Target::Running),
        ]
    }

    fn within_boundary(&self, state: &MigrationState) -> bool {
        state.outcomes.len() <= 2
    }
}
