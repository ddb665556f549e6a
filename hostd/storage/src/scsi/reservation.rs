//! PERSISTENT RESERVE IN and OUT (SPC-4, 6.15 and 6.16).

use std::io;

use super::{
    BUSY, GOOD, ILLEGAL_REQUEST, NOT_READY, RESERVATION_CONFLICT, ScsiPath, TASK_SET_FULL, Transfer, UNIT_ATTENTION,
};

pub(crate) const PERSISTENT_RESERVE_IN: u8 = 0x5e;
pub(crate) const PERSISTENT_RESERVE_OUT: u8 = 0x5f;
/// Everyone reads, and registrants write. The reservation lasts while any registration does.
pub(crate) const WRITE_EXCLUSIVE_ALL_REGISTRANTS: u8 = 7;
/// Activate Persist Through Power Loss, in byte 20 of the parameter list.
pub(crate) const APTPL: u8 = 0x01;
const LUN_NOT_READY: u8 = 0x04;
const READ_KEYS_BYTES: u16 = 8192;
const READ_KEYS_BYTES_MAX: u16 = 0xfff8;
const READ_RESERVATION_BYTES: u16 = 24;
const CAPABILITIES_BYTES: u16 = 8;
const SCOPE_AND_TYPE_OFFSET: usize = 13;
const TYPE_MASK: u8 = 0x0f;
const PTPL_CAPABLE: u8 = 0x01;
const TYPE_MASK_VALID: u8 = 0x80;
const WR_EX_AR_SUPPORTED: u8 = 0x80;
const PARAMETER_LIST_BYTES: u8 = 24;

const READ_KEYS: u8 = 0;
const READ_RESERVATION: u8 = 1;
const REPORT_CAPABILITIES: u8 = 2;
/// Each change of the registrations can queue a unit attention, which fails the next command unexecuted.
const UNIT_ATTENTIONS_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceAction {
    Reserve = 1,
    Clear = 3,
    PreemptAndAbort = 5,
    RegisterAndIgnoreExistingKey = 6,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ScsiError {
    #[error("{0}")]
    Transport(#[from] io::Error),
    #[error("reservation conflict")]
    Conflict,
    #[error("the array rejects the command with sense {0:x}/{1:02x}/{2:02x}")]
    Sense(u8, u8, u8),
    #[error("the array returned status {0:#04x}")]
    Status(u8),
    #[error("the array's response is truncated")]
    Truncated,
}

impl ScsiError {
    /// Whether the path cannot take commands now, as an ALUA port during a controller takeover.
    pub(crate) fn is_path_failure(&self) -> bool {
        use ScsiError::{Sense, Status, Transport};
        matches!(self, Transport(_) | Sense(NOT_READY, LUN_NOT_READY, _) | Status(BUSY | TASK_SET_FULL))
    }

    /// Whether a retry cannot succeed.
    pub(crate) fn is_unsupported(&self) -> bool {
        match self {
            ScsiError::Transport(error) => error.kind() == io::ErrorKind::Unsupported,
            error => matches!(error, ScsiError::Sense(ILLEGAL_REQUEST, ..)),
        }
    }
}

pub(crate) type ScsiResult<T = ()> = Result<T, ScsiError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reservation {
    /// Zero for the all-registrants types.
    pub(crate) key: u64,
    pub(crate) kind: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Capabilities {
    pub(crate) persists_through_power_loss: bool,
    /// Also if the array does not list its types.
    pub(crate) may_have_all_registrants_type: bool,
}

fn run(path: &dyn ScsiPath, cdb: &[u8], data: Transfer<'_>) -> ScsiResult<Vec<u8>> {
    let mut attentions = 0;
    loop {
        let response = path.execute(cdb, data)?;
        return match (response.status, response.sense_code()) {
            (GOOD, _) => Ok(response.data),
            (RESERVATION_CONFLICT, _) => Err(ScsiError::Conflict),
            (_, Some((UNIT_ATTENTION, ..))) if attentions < UNIT_ATTENTIONS_MAX => {
                attentions += 1;
                continue;
            }
            (_, Some((key, asc, ascq))) => Err(ScsiError::Sense(key, asc, ascq)),
            (status, None) => Err(ScsiError::Status(status)),
        };
    }
}

fn reserve_in(path: &dyn ScsiPath, action: u8, bytes: u16) -> ScsiResult<Vec<u8>> {
    let [high, low] = bytes.to_be_bytes();
    run(path, &[PERSISTENT_RESERVE_IN, action, 0, 0, 0, 0, 0, high, low, 0], Transfer::In(bytes.into()))
}

/// The part after the generation and the length. A list that is cut short must not pass for a complete one.
fn list_payload(data: &[u8]) -> ScsiResult<&[u8]> {
    let (header, list) = data.split_first_chunk::<8>().ok_or(ScsiError::Truncated)?;
    list.get(..u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize).ok_or(ScsiError::Truncated)
}

/// One entry for each registered nexus, so the key of a host appears once for each path.
pub(crate) fn read_keys(path: &dyn ScsiPath) -> ScsiResult<Vec<u64>> {
    let read = |bytes| {
        let data = reserve_in(path, READ_KEYS, bytes)?;
        Ok(list_payload(&data)?.as_chunks::<8>().0.iter().map(|key| u64::from_be_bytes(*key)).collect())
    };
    // Some arrays reject large allocation lengths.
    match read(READ_KEYS_BYTES) {
        Err(ScsiError::Truncated) => read(READ_KEYS_BYTES_MAX),
        keys => keys,
    }
}

pub(crate) fn read_reservation(path: &dyn ScsiPath) -> ScsiResult<Option<Reservation>> {
    match list_payload(&reserve_in(path, READ_RESERVATION, READ_RESERVATION_BYTES)?)? {
        [] => Ok(None),
        entry => {
            let (key, kind) =
                entry.first_chunk::<8>().zip(entry.get(SCOPE_AND_TYPE_OFFSET)).ok_or(ScsiError::Truncated)?;
            Ok(Some(Reservation { key: u64::from_be_bytes(*key), kind: kind & TYPE_MASK }))
        }
    }
}

pub(crate) fn report_capabilities(path: &dyn ScsiPath) -> ScsiResult<Capabilities> {
    let data = reserve_in(path, REPORT_CAPABILITIES, CAPABILITIES_BYTES)?;
    let [_, _, features, validity, types, ..] = data[..] else { return Err(ScsiError::Truncated) };
    Ok(Capabilities {
        persists_through_power_loss: features & PTPL_CAPABLE != 0,
        may_have_all_registrants_type: validity & TYPE_MASK_VALID == 0 || types & WR_EX_AR_SUPPORTED != 0,
    })
}

/// `flags` is byte 20 of the parameter list, such as [`APTPL`].
pub(crate) fn reserve_out(
    path: &dyn ScsiPath,
    action: ServiceAction,
    kind: u8,
    (key, service_action_key): (u64, u64),
    flags: u8,
) -> ScsiResult {
    let list = [key.to_be_bytes(), service_action_key.to_be_bytes(), [0, 0, 0, 0, flags, 0, 0, 0]].concat();
    run(
        path,
        &[PERSISTENT_RESERVE_OUT, action as u8, kind, 0, 0, 0, 0, 0, PARAMETER_LIST_BYTES, 0],
        Transfer::Out(&list),
    )
    .map(drop)
}
