//! Live migration with local disks (ADR 33). The target's worker connects to the source and writes the copies; the source
//! serves that connection from the files and the vmm's dirty log. `storage::mirror` is the protocol between them.

mod link;
mod source;
mod target;

pub use self::source::serve;
pub(super) use self::target::receive;

/// The HTTP upgrade protocol of a mirror connection.
pub const MIRROR_PROTOCOL: &str = "quorate-disk-mirror";
