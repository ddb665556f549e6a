//! The message in which a follower forwards several commands to the leader. [`crate::node`] sends and serves it.

use serde::{Deserialize, Serialize};
use statemachine::codec::{self, CodecError};
use statemachine::command::Request;

/// The maximum number of commands in one message.
pub const MAX_COMMANDS_PER_MESSAGE: usize = 256;

/// A command that its sender has encoded, so that it is encoded only once.
#[derive(Debug, Serialize, Deserialize)]
pub struct EncodedCommand(#[serde(with = "serde_bytes")] Vec<u8>);

impl EncodedCommand {
    pub fn from_request(request: &Request) -> EncodedCommand {
        EncodedCommand(codec::encode(request))
    }

    pub fn size_bytes(&self) -> usize {
        self.0.len()
    }
}

/// Encodes a message with these commands, in order.
pub fn encode(commands: &[EncodedCommand]) -> Vec<u8> {
    codec::encode(&commands)
}

/// Decodes the commands of a message from a peer.
pub fn decode(body: &[u8]) -> Result<Vec<Request>, CodecError> {
    let commands: Vec<EncodedCommand> = codec::decode(body)?;
    if commands.len() > MAX_COMMANDS_PER_MESSAGE {
        return Err(CodecError::BadValue(format!(
            "a message has {} commands, but the limit is {MAX_COMMANDS_PER_MESSAGE}",
            commands.len()
        )));
    }
    commands.iter().map(|command| codec::decode(&command.0)).collect()
}
