//! The messages of a passthrough disk (ADR 91). The VMM sends one command at a time on a `SOCK_SEQPACKET` socket, and
//! hostd responds to each.

/// The longest CDB that is forwarded. Shorter ones are padded.
pub const CDB_BYTES: usize = 10;
/// The parameter list of PERSISTENT RESERVE OUT.
pub const MAX_PARAMETER_BYTES: usize = 24;
/// A request is the CDB, followed by the parameter list.
pub const MAX_REQUEST_BYTES: usize = CDB_BYTES + MAX_PARAMETER_BYTES;
/// The request to give the guest's key to the paths that lack it. It is shorter than any command.
pub const SYNC_PATHS: &[u8] = &[0];
/// The size of virtio-scsi's sense buffer.
pub const MAX_SENSE_BYTES: usize = 96;
pub const MAX_RESPONSE_BYTES: usize = 2 + MAX_SENSE_BYTES + u16::MAX as usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScsiResponse<'a> {
    /// The SCSI status.
    pub status: u8,
    pub sense: &'a [u8],
    pub data: &'a [u8],
}

impl<'a> ScsiResponse<'a> {
    pub fn encode(self) -> Vec<u8> {
        let sense = &self.sense[..self.sense.len().min(MAX_SENSE_BYTES)];
        [&[self.status, sense.len() as u8], sense, self.data].concat()
    }

    pub fn decode(message: &'a [u8]) -> Option<Self> {
        let (&[status, sense_bytes], rest) = message.split_first_chunk::<2>()?;
        let (sense, data) = rest.split_at_checked(sense_bytes.into())?;
        (sense.len() <= MAX_SENSE_BYTES).then_some(Self { status, sense, data })
    }
}
