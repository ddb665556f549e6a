//! A LUN with persistent reservations as SPC-4 specifies them, and paths to it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use super::reservation::{APTPL, PERSISTENT_RESERVE_IN, PERSISTENT_RESERVE_OUT};
use super::{
    CHECK_CONDITION, GOOD, ILLEGAL_REQUEST, NOT_READY, RESERVATION_CONFLICT, Response, ScsiPath, Transfer,
    UNIT_ATTENTION,
};

const READ_KEYS: u8 = 0;
const READ_RESERVATION: u8 = 1;
const REPORT_CAPABILITIES: u8 = 2;

const OUT_REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const RELEASE: u8 = 2;
const CLEAR: u8 = 3;
const PREEMPT: u8 = 4;
const PREEMPT_AND_ABORT: u8 = 5;
const REGISTER_AND_IGNORE: u8 = 6;

const FIRST_REGISTRANTS_ONLY_TYPE: u8 = 5;
const FIRST_ALL_REGISTRANTS_TYPE: u8 = 7;
const SERVICE_ACTION_MASK: u8 = 0x1f;
const TYPE_MASK: u8 = 0x0f;
const FIXED_FORMAT_SENSE: u8 = 0x70;
const ASC_LUN_NOT_READY: u8 = 0x04;
const ASCQ_PORT_UNAVAILABLE: u8 = 0x0c;
const ASC_INVALID_OPCODE: u8 = 0x20;
const ASC_INVALID_FIELD_IN_CDB: u8 = 0x24;
const ASC_INVALID_PARAMETER: u8 = 0x26;
const ASCQ_INVALID_RELEASE: u8 = 0x04;
const ASC_PARAMETERS_CHANGED: u8 = 0x2a;
const ASCQ_REGISTRATIONS_PREEMPTED: u8 = 0x05;
const PARAMETER_LIST_BYTES: usize = 24;
const FLAGS_OFFSET: usize = 20;

type Hook = Box<dyn FnMut(&str, &[u8])>;

#[derive(Default)]
pub(crate) struct LunState {
    /// By nexus.
    pub(crate) keys: BTreeMap<String, u64>,
    /// The nexus that reserved, and the type.
    pub(crate) reservation: Option<(String, u8)>,
    pub(crate) lacks_aptpl: bool,
    /// The nexuses whose commands fail in the transport.
    pub(crate) down_paths: BTreeSet<String>,
    /// The nexuses whose target port is in the ALUA state *unavailable*.
    pub(crate) unavailable_paths: BTreeSet<String>,
    /// The nexus that goes down after it has executed a REGISTER AND IGNORE EXISTING KEY, and before the response.
    pub(crate) lose_response_on: Option<String>,
    /// The sense key and ASC that replace the conflict of a nexus that is not registered, as in LIO.
    pub(crate) unregistered_sense: Option<(u8, u8)>,
    unit_attentions: BTreeSet<String>,
    generation: u32,
}

#[derive(Clone, Default)]
pub(crate) struct FakeLun {
    pub(crate) state: Rc<RefCell<LunState>>,
    /// Runs before each command, with the nexus and the CDB, except for the commands that it issues itself.
    pub(crate) before_command: Rc<RefCell<Option<Hook>>>,
}

#[derive(Clone)]
pub(crate) struct FakePath {
    lun: FakeLun,
    nexus: String,
}

impl FakeLun {
    pub(crate) fn path(&self, nexus: &str) -> FakePath {
        FakePath { lun: self.clone(), nexus: nexus.to_owned() }
    }

    pub(crate) fn may_write(&self, nexus: &str) -> bool {
        let state = self.state.borrow();
        match &state.reservation {
            None => true,
            Some((_, FIRST_REGISTRANTS_ONLY_TYPE..)) => state.keys.contains_key(nexus),
            Some((holder, _)) => holder == nexus,
        }
    }
}

fn check_condition(key: u8, asc: u8, ascq: u8) -> Response {
    let sense = vec![FIXED_FORMAT_SENSE, 0, key, 0, 0, 0, 0, 10, 0, 0, 0, 0, asc, ascq, 0, 0, 0, 0];
    Response { status: CHECK_CONDITION, sense, data: Vec::new() }
}

impl LunState {
    fn is_holder(&self, nexus: &str) -> bool {
        self.reservation.as_ref().is_some_and(|(holder, kind)| *kind >= FIRST_ALL_REGISTRANTS_TYPE || holder == nexus)
    }

    fn reserve_in(&self, action: u8) -> Option<Vec<u8>> {
        let list: Vec<u8> = match (action, &self.reservation) {
            (READ_KEYS, _) => self.keys.values().flat_map(|key| key.to_be_bytes()).collect(),
            (READ_RESERVATION, None) => Vec::new(),
            (READ_RESERVATION, Some((holder, kind))) => {
                let key = if *kind >= FIRST_ALL_REGISTRANTS_TYPE { 0 } else { self.keys[holder] };
                [key.to_be_bytes(), [0, 0, 0, 0, 0, *kind, 0, 0]].concat()
            }
            (REPORT_CAPABILITIES, _) => return Some(vec![0, 8, u8::from(!self.lacks_aptpl), 0x80, 0xea, 0x01, 0, 0]),
            _ => return None,
        };
        Some([&self.generation.to_be_bytes()[..], &(list.len() as u32).to_be_bytes(), &list].concat())
    }

    fn reserve_out(&mut self, nexus: &str, action: u8, kind: u8, list: &[u8]) -> Response {
        let [key, action_key] = [0, 8].map(|at| u64::from_be_bytes(list[at..at + 8].try_into().unwrap()));
        let registered_key = self.keys.get(nexus).copied();
        let conflict = match self.unregistered_sense {
            Some((sense_key, asc)) if registered_key.is_none() => check_condition(sense_key, asc, 0),
            _ => Response { status: RESERVATION_CONFLICT, ..Response::default() },
        };
        let holder_key = self
            .reservation
            .as_ref()
            .filter(|(_, kind)| *kind < FIRST_ALL_REGISTRANTS_TYPE)
            .map(|(holder, _)| self.keys[holder]);
        match action {
            OUT_REGISTER | REGISTER_AND_IGNORE if list[FLAGS_OFFSET] & APTPL != 0 && self.lacks_aptpl => {
                return check_condition(ILLEGAL_REQUEST, ASC_INVALID_PARAMETER, 0);
            }
            OUT_REGISTER if registered_key.unwrap_or(0) != key => return conflict,
            OUT_REGISTER | REGISTER_AND_IGNORE if action_key == 0 => _ = self.keys.remove(nexus),
            OUT_REGISTER | REGISTER_AND_IGNORE => _ = self.keys.insert(nexus.to_owned(), action_key),
            RESERVE..=PREEMPT_AND_ABORT if registered_key != Some(key) => return conflict,
            RESERVE => match &self.reservation {
                None => self.reservation = Some((nexus.to_owned(), kind)),
                Some((_, reserved_kind)) if *reserved_kind == kind && self.is_holder(nexus) => {}
                Some(_) => return conflict,
            },
            RELEASE if !self.is_holder(nexus) => {}
            RELEASE if self.reservation.as_ref().is_some_and(|(_, reserved_kind)| *reserved_kind == kind) => {
                self.reservation = None
            }
            RELEASE => return check_condition(ILLEGAL_REQUEST, ASC_INVALID_PARAMETER, ASCQ_INVALID_RELEASE),
            CLEAR => self.remove_keys(nexus, |_, _| true),
            PREEMPT | PREEMPT_AND_ABORT if !self.keys.values().any(|key| *key == action_key) => return conflict,
            PREEMPT | PREEMPT_AND_ABORT => {
                if holder_key == Some(action_key) {
                    self.reservation = Some((nexus.to_owned(), kind));
                }
                self.remove_keys(nexus, |path, key| key == action_key && path != nexus);
            }
            _ => return check_condition(ILLEGAL_REQUEST, ASC_INVALID_FIELD_IN_CDB, 0),
        }
        self.generation += u32::from(!matches!(action, RESERVE | RELEASE));
        let keys = &self.keys;
        self.reservation.take_if(|(holder, kind)| {
            if *kind >= FIRST_ALL_REGISTRANTS_TYPE { keys.is_empty() } else { !keys.contains_key(holder) }
        });
        Response::default()
    }

    fn remove_keys(&mut self, initiator: &str, is_removed: impl Fn(&str, u64) -> bool) {
        let removed = self.keys.extract_if(.., |path, key| is_removed(path, *key));
        self.unit_attentions.extend(removed.map(|(path, _)| path).filter(|path| path != initiator));
    }
}

impl ScsiPath for FakePath {
    fn name(&self) -> String {
        self.nexus.clone()
    }

    fn execute(&self, cdb: &[u8], transfer: Transfer<'_>) -> io::Result<Response> {
        if let Some(mut hook) = self.lun.before_command.take() {
            hook(&self.nexus, cdb);
            self.lun.before_command.replace(Some(hook));
        }
        let mut state = self.lun.state.borrow_mut();
        if state.down_paths.contains(&self.nexus) {
            return Err(io::Error::other("the path is down"));
        }
        if state.unavailable_paths.contains(&self.nexus) {
            return Ok(check_condition(NOT_READY, ASC_LUN_NOT_READY, ASCQ_PORT_UNAVAILABLE));
        }
        if state.unit_attentions.remove(&self.nexus) {
            return Ok(check_condition(UNIT_ATTENTION, ASC_PARAMETERS_CHANGED, ASCQ_REGISTRATIONS_PREEMPTED));
        }
        Ok(match (cdb[0], transfer) {
            (PERSISTENT_RESERVE_IN, Transfer::In(bytes)) => match state.reserve_in(cdb[1] & SERVICE_ACTION_MASK) {
                Some(data) => {
                    Response { status: GOOD, sense: Vec::new(), data: data.into_iter().take(bytes).collect() }
                }
                None => check_condition(ILLEGAL_REQUEST, ASC_INVALID_FIELD_IN_CDB, 0),
            },
            (PERSISTENT_RESERVE_OUT, Transfer::Out(list)) if list.len() == PARAMETER_LIST_BYTES => {
                let response = state.reserve_out(&self.nexus, cdb[1] & SERVICE_ACTION_MASK, cdb[2] & TYPE_MASK, list);
                if let Some(nexus) =
                    state.lose_response_on.take_if(|it| *it == self.nexus && cdb[1] == REGISTER_AND_IGNORE)
                {
                    state.down_paths.insert(nexus);
                    return Err(io::Error::other("the response was lost"));
                }
                response
            }
            _ => check_condition(ILLEGAL_REQUEST, ASC_INVALID_OPCODE, 0),
        })
    }
}
