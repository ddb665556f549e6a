//! Tests the NIC through its PCI function, as a driver sees it.

mod frames;
mod freebsd;
mod lifecycle;
mod linux;
mod windows;

use super::testing::*;

/// The messages that the receive, transmit and other vectors have delivered.
fn msix_messages(bench: &NicFixture) -> [u64; 3] {
    [0, 1, 2].map(|vector| bench.msi.function(1).unwrap().vector(vector).unwrap().delivered)
}
