//! The allow-list. Each CDB is rebuilt from its known fields, so no other bit of a guest reaches the array.

use vmm_control::scsi::{CDB_BYTES, MAX_PARAMETER_BYTES};

use crate::scsi::reservation::{APTPL, PERSISTENT_RESERVE_IN, PERSISTENT_RESERVE_OUT};
use crate::scsi::{CHECK_CONDITION, ILLEGAL_REQUEST, Response};

const EVPD: u8 = 1;
const APTPL_OFFSET_IN_FLAGS: usize = 4;
pub(super) const ABORTED_COMMAND: u8 = 0x0b;
pub(super) const READ_KEYS: u8 = 0;
pub(super) const REPORT_CAPABILITIES: u8 = 2;
const READ_FULL_STATUS: u8 = 3;
const INQUIRY: u8 = 0x12;
/// Specify Initiator Ports, which would register other hosts.
const SPEC_I_PT: u8 = 0x08;
const FIXED_FORMAT_SENSE: u8 = 0x70;
const ADDITIONAL_SENSE_BYTES: u8 = 10;
const LUN_COMMUNICATION_FAILURE: u8 = 0x08;
const SERVICE_ACTION_MASK: u8 = 0x1f;
const VPD_UNIT_SERIAL_NUMBER: u8 = 0x80;
const VPD_DEVICE_IDENTIFICATION: u8 = 0x83;
const INQUIRY_LENGTH_OFFSET: usize = 3;
const RESERVE_IN_LENGTH_OFFSET: usize = 7;
const PARAMETER_FLAGS_OFFSET: usize = 20;
const PARAMETER_LIST_LENGTH_FIELD: std::ops::Range<usize> = 5..9;
const STANDARD_INQUIRY_NORMACA: (usize, u8) = (3, 0x20);
const STANDARD_INQUIRY_ARRAY_FEATURES: (usize, u8) = (5, 0xff);
const STANDARD_INQUIRY_ENCSERV_MULTIP: (usize, u8) = (6, 0x50);
const CAPABILITIES_SIP_C_CRH: (usize, u8) = (2, 0x18);

/// Additional sense codes of ILLEGAL REQUEST.
const PARAMETER_LIST_LENGTH_ERROR: u8 = 0x1a;
const INVALID_OPERATION_CODE: u8 = 0x20;
const INVALID_FIELD_IN_CDB: u8 = 0x24;
const INVALID_FIELD_IN_PARAMETER_LIST: u8 = 0x26;

pub(super) enum Command {
    In(Query),
    Out(ReserveOut),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Query {
    /// The standard data, or a VPD page.
    Inquiry {
        page: Option<u8>,
        allocation_length: u16,
    },
    ReserveIn {
        action: u8,
        allocation_length: u16,
    },
}

/// REGISTER AND MOVE is missing, because it would register another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Register = 0,
    Reserve = 1,
    Release = 2,
    Clear = 3,
    Preempt = 4,
    PreemptAndAbort = 5,
    RegisterAndIgnore = 6,
}

/// It has no ALL_TG_PT: the guest sees one port, and each path is registered separately.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReserveOut {
    pub(super) action: Action,
    pub(super) scope_and_type: u8,
    pub(super) key: u64,
    pub(super) action_key: u64,
    pub(super) aptpl: bool,
}

fn check_condition(key: u8, code: u8) -> Response {
    let sense = vec![FIXED_FORMAT_SENSE, 0, key, 0, 0, 0, 0, ADDITIONAL_SENSE_BYTES, 0, 0, 0, 0, code, 0, 0, 0, 0, 0];
    Response { status: CHECK_CONDITION, sense, data: Vec::new() }
}

/// LOGICAL UNIT COMMUNICATION FAILURE, after which a driver may retry.
pub(super) fn communication_failure() -> Response {
    check_condition(ABORTED_COMMAND, LUN_COMMUNICATION_FAILURE)
}

fn illegal_request(code: u8) -> Response {
    check_condition(ILLEGAL_REQUEST, code)
}

impl Command {
    /// The error is the response for the guest.
    pub(super) fn parse(request: &[u8]) -> Result<Command, Response> {
        let (cdb, parameter_list) =
            request.split_first_chunk::<CDB_BYTES>().ok_or_else(|| illegal_request(INVALID_FIELD_IN_CDB))?;
        let u16_at = |at: usize| u16::from_be_bytes([cdb[at], cdb[at + 1]]);
        match (cdb[0], cdb[1] & SERVICE_ACTION_MASK, cdb[2]) {
            (INQUIRY, 0, 0) => {
                Ok(Command::In(Query::Inquiry { page: None, allocation_length: u16_at(INQUIRY_LENGTH_OFFSET) }))
            }
            (INQUIRY, EVPD, page @ (VPD_UNIT_SERIAL_NUMBER | VPD_DEVICE_IDENTIFICATION)) => {
                Ok(Command::In(Query::Inquiry { page: Some(page), allocation_length: u16_at(INQUIRY_LENGTH_OFFSET) }))
            }
            (PERSISTENT_RESERVE_IN, action @ READ_KEYS..=READ_FULL_STATUS, _) => {
                Ok(Command::In(Query::ReserveIn { action, allocation_length: u16_at(RESERVE_IN_LENGTH_OFFSET) }))
            }
            (PERSISTENT_RESERVE_OUT, ..) => ReserveOut::parse(cdb, parameter_list).map(Command::Out),
            (INQUIRY | PERSISTENT_RESERVE_IN, ..) => Err(illegal_request(INVALID_FIELD_IN_CDB)),
            _ => Err(illegal_request(INVALID_OPERATION_CODE)),
        }
    }
}

impl Query {
    /// The CDB and its allocation length.
    pub(super) fn encode(self) -> (Vec<u8>, usize) {
        let (Query::Inquiry { allocation_length, .. } | Query::ReserveIn { allocation_length, .. }) = self;
        let [high, low] = allocation_length.to_be_bytes();
        let cdb = match self {
            Query::Inquiry { page, .. } => vec![INQUIRY, page.is_some().into(), page.unwrap_or(0), high, low, 0],
            Query::ReserveIn { action, .. } => vec![PERSISTENT_RESERVE_IN, action, 0, 0, 0, 0, 0, high, low, 0],
        };
        (cdb, allocation_length.into())
    }

    /// Clears the array's features that need a command which is not passed.
    pub(super) fn hide_unsupported(self, mut response: Response) -> Response {
        let hidden_bits: &[(usize, u8)] = match self {
            // NORMACA; SCCS, ACC, TPGS, 3PC and PROTECT; ENCSERV and MULTIP.
            Query::Inquiry { page: None, .. } => {
                &[STANDARD_INQUIRY_NORMACA, STANDARD_INQUIRY_ARRAY_FEATURES, STANDARD_INQUIRY_ENCSERV_MULTIP]
            }
            // SIP_C, and CRH for RESERVE and RELEASE of SCSI-2.
            Query::ReserveIn { action: REPORT_CAPABILITIES, .. } => &[CAPABILITIES_SIP_C_CRH],
            _ => &[],
        };
        for (at, bits) in hidden_bits {
            if let Some(byte) = response.data.get_mut(*at) {
                *byte &= !bits;
            }
        }
        response
    }
}

impl ReserveOut {
    pub(super) fn register(key: u64, action_key: u64, aptpl: bool) -> ReserveOut {
        ReserveOut { action: Action::Register, scope_and_type: 0, key, action_key, aptpl }
    }

    fn parse(cdb: &[u8; CDB_BYTES], parameter_list: &[u8]) -> Result<ReserveOut, Response> {
        use Action::{Clear, Preempt, PreemptAndAbort, Register, RegisterAndIgnore, Release, Reserve};
        let mut actions = [Register, Reserve, Release, Clear, Preempt, PreemptAndAbort, RegisterAndIgnore].into_iter();
        let action = actions
            .find(|it| *it as u8 == cdb[1] & SERVICE_ACTION_MASK)
            .ok_or_else(|| illegal_request(INVALID_FIELD_IN_CDB))?;
        if parameter_list.get(PARAMETER_FLAGS_OFFSET).is_some_and(|flags| flags & SPEC_I_PT != 0) {
            return Err(illegal_request(INVALID_FIELD_IN_PARAMETER_LIST));
        }
        let has_length = cdb[PARAMETER_LIST_LENGTH_FIELD] == (MAX_PARAMETER_BYTES as u32).to_be_bytes();
        match parameter_list.as_chunks::<8>() {
            (&[key, action_key, flags], []) if has_length => Ok(ReserveOut {
                action,
                scope_and_type: cdb[2],
                key: u64::from_be_bytes(key),
                action_key: u64::from_be_bytes(action_key),
                aptpl: flags[APTPL_OFFSET_IN_FLAGS] & APTPL != 0,
            }),
            _ => Err(illegal_request(PARAMETER_LIST_LENGTH_ERROR)),
        }
    }

    /// The CDB and the parameter list.
    pub(super) fn encode(self) -> ([u8; CDB_BYTES], Vec<u8>) {
        let (action, allocation_length) = (self.action as u8, MAX_PARAMETER_BYTES as u8);
        let flags = [0, 0, 0, 0, if self.aptpl { APTPL } else { 0 }, 0, 0, 0];
        let parameter_list = [self.key.to_be_bytes(), self.action_key.to_be_bytes(), flags].concat();
        ([PERSISTENT_RESERVE_OUT, action, self.scope_and_type, 0, 0, 0, 0, 0, allocation_length, 0], parameter_list)
    }
}
