//! Rewrites an overlay without its zeros and its freed clusters.

use statemachine::storage::{GIB, VolumeId};

use super::JobExecutor;
use crate::Result;
use crate::qemu_img::{self, BlockNode, MappedRange};

/// Of the images that [`qemu_img::create`] makes.
const CLUSTER_BYTES: u64 = 64 << 10;
/// Bounds the output of one `qemu-img map`.
const MAP_WINDOW_BYTES: u64 = 16 * GIB;

impl JobExecutor<'_> {
    /// Fills the new volume `to`, which has the same parent as `from`, so that it reads the same.
    pub fn copy_overlay(&self, from: VolumeId, to: VolumeId) -> Result {
        let chain = self.volumes.chain(&self.permit.state(), from)?;
        let (source, bytes) = (BlockNode::chain(&chain), chain[0].virtual_bytes()?);
        let data_bytes = self.top_layer_data_bytes(&source, bytes)?;
        let progress = self.progress_callback(data_bytes);
        self.fill_with(
            to,
            || Ok(data_bytes),
            |layer, report_progress| {
                let mut target = chain.clone();
                target[0] = layer.clone();
                let on_progress = |fraction| report_progress(Default::default()).and_then(|()| progress(fraction));
                qemu_img::overlay::convert(&source, &BlockNode::chain(&target), &on_progress)
            },
        )
    }

    /// The most that the data of the first layer takes in a new image. An uploaded image may have smaller clusters.
    fn top_layer_data_bytes(&self, chain: &BlockNode, bytes: u64) -> Result<u64> {
        let rounded = |it: &MappedRange| {
            (it.start + it.length).next_multiple_of(CLUSTER_BYTES) - it.start / CLUSTER_BYTES * CLUSTER_BYTES
        };
        let mut total = 0;
        for start in (0..bytes).step_by(MAP_WINDOW_BYTES as usize) {
            let ranges = qemu_img::map(chain, start, MAP_WINDOW_BYTES.min(bytes - start), &self.progress_callback(0))?;
            total += ranges.iter().filter(|it| it.depth == 0 && it.data).map(rounded).sum::<u64>();
        }
        Ok(total.min(bytes))
    }
}
