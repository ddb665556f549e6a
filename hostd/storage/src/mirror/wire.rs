//! The frames between the two hosts. Each is a length of four bytes and a [`Frame`]; the payload of `Data` follows it.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use statemachine::codec;
use statemachine::storage::MIB;

use crate::error::reject;
use crate::{Error, Result};

/// The largest payload.
pub(super) const DATA_MAX_BYTES: u64 = MIB;
const FRAME_BYTES_MAX: usize = 64 << 10;

/// Encoded by position, and read by hosts of later releases: only append. `file` is the index in the job's copies.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Frame {
    /// The space that the files take on the source.
    Begin {
        allocated_bytes: u64,
    },
    Length {
        file: usize,
        bytes: u64,
    },
    Data {
        file: usize,
        offset: u64,
        len: u64,
    },
    Zero {
        file: usize,
        offset: u64,
        len: u64,
    },
    EndOfRound,
    /// From the target: the round is on its disk.
    #[serde(rename = "Synced")]
    RoundFlushed,
    /// Rounds have become short enough for the guest's memory to follow.
    #[serde(rename = "Synchronized")]
    Converged,
    /// The round before this was the last.
    Complete,
    Failed(String),
}

fn connection_error(cause: io::Error) -> Error {
    let cause = match cause.kind() {
        io::ErrorKind::UnexpectedEof => "the other host closed it".to_owned(),
        _ => cause.to_string(),
    };
    Error::Rejected(format!("the connection for the copy of the disks failed: {cause}"))
}

impl Frame {
    pub(super) fn write(&self, stream: &mut impl Write, payload: &[u8]) -> Result {
        let frame = codec::encode(self);
        let head = [&(frame.len() as u32).to_le_bytes()[..], &frame].concat();
        stream.write_all(&head).and_then(|()| stream.write_all(payload)).map_err(connection_error)
    }

    /// Leaves the payload of `Data` in `payload`.
    pub(super) fn read(stream: &mut impl Read, payload: &mut Vec<u8>) -> Result<Frame> {
        let mut len = [0; 4];
        stream.read_exact(&mut len).map_err(connection_error)?;
        let mut encoded = vec![0; (u32::from_le_bytes(len) as usize).min(FRAME_BYTES_MAX)];
        stream.read_exact(&mut encoded).map_err(connection_error)?;
        match codec::decode(&encoded) {
            Ok(Frame::Data { len: data_len, .. }) if data_len > DATA_MAX_BYTES => reject_unexpected_frame(),
            Ok(frame @ Frame::Data { len, .. }) => {
                payload.resize(len as usize, 0);
                stream.read_exact(payload).map_err(connection_error).map(|()| frame)
            }
            Ok(frame) => Ok(frame),
            Err(_) => reject_unexpected_frame(),
        }
    }
}

pub(super) fn reject_unexpected_frame<T>() -> Result<T> {
    reject("the other host sent an invalid frame in the copy of the disks; check that both run the same release")
}
