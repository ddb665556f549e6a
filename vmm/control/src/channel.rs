//! Direct migration channels: TCP connections that hostd passes to two VMMs, which then run TLS on them (ADR 47).

use serde::{Deserialize, Serialize};

/// Maximum number of direct channels of one migration.
pub const MAX_CHANNELS: u16 = 16;
const _: () = assert!(MAX_CHANNELS as usize <= crate::descriptor::MAX_DESCRIPTORS);

/// The Ed25519 public key that identifies a VMM during one migration. The private key never leaves that VMM.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelKey(pub [u8; 32]);

/// The compression of guest memory on direct channels. Every VMM that supports the channels can decompress it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    #[default]
    None,
    Zstd,
}
