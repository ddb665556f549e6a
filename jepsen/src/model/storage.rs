//! Model of the storage manager's fencing token, with a server that checks nothing and a manager that was stopped
//! during a write.

use stateright::{Model, Property};

use super::Rule;

#[derive(Debug, Clone, Copy)]
pub struct Storage {
    /// The rule to omit.
    pub omitted_rule: Option<Rule>,
}

/// Two successive managers. Each token is the seq of the manager's grant.
const TOKENS: [u8; 2] = [1, 2];

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StorageState {
    /// The newest token that was issued.
    granted_token: u8,
    /// Which managers have a write in flight.
    is_write_in_flight: [bool; 2],
    /// Objects that the storage holds, in the order in which they arrived.
    object_tokens: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The first manager's host is fenced, and the other takes over.
    TakeOver,
    Write(usize),
    CompleteWrite(usize),
}

impl Storage {
    /// The object that a reader considers current.
    fn current_token(&self, state: &StorageState) -> Option<u8> {
        match self.omitted_rule == Some(Rule::ObjectsNameToken) {
            // One object, which each write replaces.
            true => state.object_tokens.last().copied(),
            false => state.object_tokens.iter().max().copied(),
        }
    }
}

impl Model for Storage {
    type State = StorageState;
    type Action = Action;

    fn init_states(&self) -> Vec<StorageState> {
        vec![StorageState { granted_token: TOKENS[0], is_write_in_flight: [false; 2], object_tokens: Vec::new() }]
    }

    fn actions(&self, _: &StorageState, actions: &mut Vec<Action>) {
        actions.push(Action::TakeOver);
        actions.extend([0, 1].map(Action::Write));
        actions.extend([0, 1].map(Action::CompleteWrite));
    }

    fn next_state(&self, before: &StorageState, action: Action) -> Option<StorageState> {
        let mut state = before.clone();
        match action {
            Action::TakeOver => state.granted_token = TOKENS[1],
            Action::Write(manager) if before.granted_token == TOKENS[manager] => {
                state.is_write_in_flight[manager] = true
            }
            Action::CompleteWrite(manager) if before.is_write_in_flight[manager] => {
                state.is_write_in_flight[manager] = false;
                state.object_tokens.push(TOKENS[manager]);
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Storage>> {
        vec![Property::<Storage>::always("S1: a lower token is never current", |model, state| {
            let newest = state.object_tokens.iter().max().copied();
            model.current_token(state) == newest
        })]
    }

    fn within_boundary(&self, state: &StorageState) -> bool {
        state.object_tokens.len() <= 4
    }
}
