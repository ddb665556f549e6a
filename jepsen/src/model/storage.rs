//! Model of the storage manager's fencing token, with a server that checks nothing and a manager that was stopped
//! during a write.

use stateright::{Model, Property};

use super::Rule;

#[derive(Debug, Clone, Copy)]
pub struct Storage {
    /// The rule to omit.
    pub without: Option<Rule>,
}

/// Two successive managers. Each token is the seq of the manager's grant.
const TOKENS: [u8; 2] = [1, 2];

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StorageState {
    /// The newest token that was issued.
    granted: u8,
    /// Which managers have a write in flight.
    under_way: [bool; 2],
    /// Objects that the storage holds, in the order in which they arrived.
    objects: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The first manager's host is fenced, and the other takes over.
    TakeOver,
    Write(usize),
    Arrive(usize),
}

impl Storage {
    /// The object that a reader considers current.
    fn current(&self, state: &StorageState) -> Option<u8> {
        match self.without == Some(Rule::ObjectsNameToken) {
            // One object, which each write replaces.
            true => state.objects.last().copied(),
            false => state.objects.iter().max().copied(),
        }
    }
}

impl Model for Storage {
    type State = StorageState;
    type Action = Action;

    fn init_states(&self) -> Vec<StorageState> {
        vec![StorageState { granted: TOKENS[0], under_way: [false; 2], objects: Vec::new() }]
    }

    fn actions(&self, _: &StorageState, actions: &mut Vec<Action>) {
        actions.push(Action::TakeOver);
        actions.extend([0, 1].map(Action::Write));
        actions.extend([0, 1].map(Action::Arrive));
    }

    fn next_state(&self, before: &StorageState, action: Action) -> Option<StorageState> {
        let mut state = before.clone();
        match action {
            Action::TakeOver => state.granted = TOKENS[1],
            Action::Write(manager) if before.granted == TOKENS[manager] => state.under_way[manager] = true,
            Action::Arrive(manager) if before.under_way[manager] => {
                state.under_way[manager] = false;
                state.objects.push(TOKENS[manager]);
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Storage>> {
        vec![Property::<Storage>::always("S1: a lower token is never current", |model, state| {
            let newest = state.objects.iter().max().copied();
            model.current(state) == newest
        })]
    }

    fn within_boundary(&self, state: &StorageState) -> bool {
        state.objects.len() <= 4
    }
}
