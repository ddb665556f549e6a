//! Copies an overlay without the data of its backing chain.

use super::{Node, ProgressCallback, QEMU_IMG, run_confined};
use crate::Result;

/// Copies the first layer of `from` into the empty first layer of `to`, which has the same backing chain. Zeros become
/// zero clusters, which take no space and still hide the parent.
pub(crate) fn convert(from: &Node, to: &Node, watch: ProgressCallback<'_>) -> Result {
    let mut command = QEMU_IMG.command();
    command.args(["convert", "-p", "-n", "-T", from.cache(), "-t", to.cache(), "-O", "qcow2"]);
    // With -n, -B only makes qemu-img skip what the layer does not have. It neither opens nor stores this name.
    command.args(["-B", "unused", "-F", "raw"]).args([from.name(), to.name()]);
    run_confined(&mut command, &from.files, to.files.get(..1).unwrap_or_default(), watch).map(drop)
}
