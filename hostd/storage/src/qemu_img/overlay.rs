//! Copies an overlay without the data of its backing chain.

use super::{BlockNode, ProgressCallback, QEMU_IMG, run_confined};
use crate::Result;

/// Copies the first layer of `from` into the empty first layer of `to`, which has the same backing chain. Zeros become
/// zero clusters, which take no space and still hide the parent.
pub(crate) fn convert(from: &BlockNode, to: &BlockNode, on_progress: ProgressCallback<'_>) -> Result {
    let mut command = QEMU_IMG.command();
    command.args(["convert", "-p", "-n", "-T", from.cache_mode(), "-t", to.cache_mode(), "-O", "qcow2"]);
    // With -n, -B only makes qemu-img skip what the layer does not have. It neither opens nor stores this name.
    command.args(["-B", "unused", "-F", "raw"]).args([from.json_filename(), to.json_filename()]);
    run_confined(&mut command, &from.files, to.files.get(..1).unwrap_or_default(), on_progress).map(drop)
}
