//! Usage samples of this host, its guests and their devices, taken every 15 seconds. They are stored on this host for a
//! day and never enter the log. Consumers fetch them, so they can catch up after the host was unreachable.
//!
//! - [`kernel`]: counters from `/proc` and `/sys`.
//! - [`guests`]: counters from each VMM.
//! - [`sizes`]: disk and file system sizes, read by a thread that may hang on storage.
//! - [`ring`]: the sample files.
//! - [`chart`]: time series for charts.
//!
//! Start reading at [`Sampler::keep`].

pub mod chart;
pub mod guests;
pub mod ring;
mod sizes;
pub mod warehouse;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consensus::platform::Platform;
use futures::StreamExt;
use hostd_api::sample::{SAMPLE_EVERY_MS, Sample};
use statemachine::{BootId, VmId};
use tokio::sync::watch;

use self::ring::{Keep, Ring};
use self::sizes::Sizes;
use crate::agent::AgentHandle;
use crate::cluster::Cluster;
pub use crate::kernel;
use crate::lease::clock::Boottime;

/// Maximum number of VMMs queried in parallel.
const PARALLEL_QUERIES_MAX: usize = 32;

/// The newest sample.
pub type Latest = watch::Receiver<Option<Arc<Sample>>>;

pub struct Sampler {
    pub cluster: Arc<dyn Cluster>,
    pub agent: Arc<AgentHandle>,
    pub boot: BootId,
    pub directory: PathBuf,
    /// The directories that may hold VM disks.
    pub allowed_paths: Vec<PathBuf>,
    pub keep: Keep,
}

impl Sampler {
    /// Samples forever, aligned to the wall clock so that all hosts sample at the same times.
    pub async fn keep(self, latest: watch::Sender<Option<Arc<Sample>>>) {
        let platform: Platform = self.cluster.platform().clone();
        let (directory, keep) = (self.directory.clone(), self.keep);
        let mut ring = tokio::task::spawn_blocking(move || Ring::open(directory, keep)).await.ok();
        let (sizes, mut is_failing) = (Sizes::default(), false);
        loop {
            let now_ms = platform.clock.wall_ms();
            tokio::time::sleep(Duration::from_millis(SAMPLE_EVERY_MS - now_ms % SAMPLE_EVERY_MS)).await;
            let mut sample = self.measure(&sizes, platform.clock.wall_ms()).await;
            let Some(mut files) = ring.take() else { return };
            let written = tokio::task::spawn_blocking(move || {
                let written = files.append(&mut sample);
                (files, sample, written)
            });
            // A panic in that task has already been logged.
            let Ok((files, sample, written)) = written.await else { return };
            ring = Some(files);
            if let Err(error) = &written
                && !is_failing
            {
                tracing::warn!("cannot store usage samples; they are lost until this is fixed: {error}");
            }
            is_failing = written.is_err();
            latest.send_replace(Some(Arc::new(sample)));
        }
    }

    async fn measure(&self, sizes: &Sizes, now_ms: u64) -> Sample {
        let (fold, guests) = (self.cluster.fold(), self.agent.running());
        let running = guests.iter().filter(|guest| guest.is_under_permit());
        let queries: Vec<_> = running
            .map(|guest| async {
                let spec = fold.state.vms.get(&guest.vm).and_then(|vm| vm.granted_spec.as_deref());
                (guest.vm, guests::measure(guest, &self.agent, spec, sizes).await)
            })
            .collect();
        let vms: BTreeMap<VmId, _> =
            futures::stream::iter(queries).buffer_unordered(PARALLEL_QUERIES_MAX).collect().await;
        sizes.look(&self.allowed_paths, &self.agent.stored);
        Sample {
            id: now_ms,
            at: hostd_api::time::of_ms(now_ms),
            boot: self.boot,
            uptime_ms: Boottime::now().as_ns() / 1_000_000,
            host: kernel::host(),
            nics: kernel::nics(),
            storage: sizes.storage(),
            vms,
        }
    }
}
