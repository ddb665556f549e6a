//! Usage samples of this host, its guests and their devices, taken every 15 seconds. They are stored on this host for a
//! day and never enter the log. Consumers fetch them, so they can catch up after the host was unreachable.
//!
//! - [`kernel`]: counters from `/proc` and `/sys`.
//! - [`guests`]: counters from each VMM.
//! - [`sizes`]: disk and file system sizes, read by a thread that may hang on storage.
//! - [`ring`]: the sample files.
//! - [`chart`]: time series for charts.
//!
//! Start reading at [`Sampler::task`].

pub mod chart;
pub mod guests;
pub mod ring;
mod sizes;
pub mod warehouse;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use hostd_api::sample::{SAMPLE_PERIOD_MS, Sample};
use statemachine::{BootId, VmId};
use tokio::sync::watch;

use self::ring::{SampleRetention, SampleRing};
use self::sizes::DiskSizeCache;
use crate::background::{Pass, PassResult, Task};
use crate::cluster::Cluster;
pub use crate::kernel;
use crate::lease::clock::Boottime;
use crate::network::blocking;
use crate::reconcile::AgentHandle;

/// Maximum number of VMMs queried in parallel.
const PARALLEL_QUERIES_MAX: usize = 32;

/// The newest sample.
pub type LatestSample = watch::Receiver<Option<Arc<Sample>>>;

pub struct Sampler {
    pub cluster: Arc<dyn Cluster>,
    pub agent: Arc<AgentHandle>,
    pub boot: BootId,
    pub directory: PathBuf,
    /// The directories that may hold VM disks.
    pub allowed_paths: Vec<PathBuf>,
    pub retention: SampleRetention,
}

struct SampleWriter {
    sampler: Sampler,
    sizes: DiskSizeCache,
    /// Opened by the first pass.
    ring: Option<SampleRing>,
    latest: watch::Sender<Option<Arc<Sample>>>,
}

impl SampleWriter {
    async fn write_sample(&mut self) -> PassResult {
        let mut sample = self.sampler.measure(&self.sizes, self.sampler.cluster.platform().clock.wall_ms()).await;
        let (ring, directory, retention) = (self.ring.take(), self.sampler.directory.clone(), self.sampler.retention);
        let append = move || {
            let mut ring = ring.unwrap_or_else(|| SampleRing::open(directory, retention));
            (ring.append(&mut sample), ring, sample)
        };
        let (written, ring, sample) = blocking(append).await;
        self.ring = Some(ring);
        self.latest.send_replace(Some(Arc::new(sample)));
        let directory = self.sampler.directory.display();
        written.map(|()| Pass::Done).map_err(|error| format!("cannot store usage samples in {directory}: {error}"))
    }
}

impl Sampler {
    /// Aligned to the wall clock, so that all hosts sample at the same times.
    pub fn task(self, latest: watch::Sender<Option<Arc<Sample>>>) -> Task {
        let clock = self.cluster.platform().clock.clone();
        let writer = SampleWriter { sampler: self, sizes: DiskSizeCache::default(), ring: None, latest };
        Task::new("sampler", Duration::from_millis(SAMPLE_PERIOD_MS), writer, |writer| writer.write_sample().boxed())
            .varying_period(move || Duration::from_millis(SAMPLE_PERIOD_MS - clock.wall_ms() % SAMPLE_PERIOD_MS))
            .delay_first_pass()
            .without_time_scale()
    }

    async fn measure(&self, sizes: &DiskSizeCache, now_ms: u64) -> Sample {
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
        sizes.scan_if_due(&self.allowed_paths, &self.agent.resolver);
        Sample {
            id: now_ms,
            at: hostd_api::time::of_ms(now_ms),
            boot: self.boot,
            uptime_ms: Boottime::now().as_ns() / 1_000_000,
            host: kernel::host_sample(),
            nics: kernel::nic_samples(),
            storage: sizes.storage(),
            vms,
        }
    }
}
