//! The requests that a guest with PCI devices of the host cannot serve.

use vmm_control::Call;

use crate::devices::vfio::Passthrough;

/// The reason why `call` is rejected, if it is.
pub(super) fn rejection(passthrough: &Passthrough, call: &Call) -> Option<String> {
    let ids = || passthrough.ids().collect::<Vec<_>>().join(", ");
    match call {
        Call::SaveAttach { .. } | Call::SaveOverChannels { .. } | Call::ChannelKey { .. } | Call::AddChannel { .. } => {
            Some(format!(
                "cannot migrate or save the guest: the state of its PCI devices ({}) is in the host's hardware; stop \
                 the VM instead",
                ids()
            ))
        }
        Call::BalloonSet { .. } => {
            Some(format!("cannot balloon the guest: its memory is pinned for the DMA of its PCI devices ({})", ids()))
        }
        Call::Unplug { id, .. } if passthrough.ids().any(|device| device == id) => {
            Some(format!("cannot unplug {id}: it is a PCI device of the host; restart the VM without it"))
        }
        _ => None,
    }
}
