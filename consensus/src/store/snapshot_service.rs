//! Transfers snapshots between hosts: serves chunks of local parts, and pulls missing ones.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::network::serve::{ChunkSource, SnapshotFiles};
use crate::platform::Platform;
use crate::store::snapshot::{Part, SnapshotError, SnapshotHandle, Snapshots};

/// How many damaged parts are fetched again before the transfer fails.
const DAMAGED_PARTS_MAX: u32 = 3;

pub struct SnapshotService {
    platform: Platform,
    snapshots: Arc<Snapshots>,
}

impl SnapshotService {
    pub fn new(platform: Platform, snapshots: Arc<Snapshots>) -> SnapshotService {
        SnapshotService { platform, snapshots }
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
    ) -> Result<T, PullError> {
        match self.platform.run_disk_io(work).await {
            Some(Ok(value)) => Ok(value),
            Some(Err(SnapshotError::PartDamaged { part })) => Err(PullError::PartDamaged(part)),
            Some(Err(error)) => Err(PullError::Other(error.to_string())),
            None => Err(PullError::Other("this host is shutting down".to_owned())),
        }
    }

    async fn pull_parts(&self, manifest: &[u8], source: &dyn ChunkSource) -> Result<SnapshotHandle, PullError> {
        let (snapshots, manifest) = (self.snapshots.clone(), manifest.to_vec());
        let incoming = Arc::new(self.run(move || snapshots.receive(&manifest)).await?);
        let mut damaged_parts = 0;
        loop {
            let incoming_for_query = incoming.clone();
            let Some((part, offset)) = self.run(move || incoming_for_query.next_missing_chunk()).await? else { break };
            let chunk = source.chunk(&part.name(), offset).await.map_err(PullError::Other)?;
            if chunk.is_empty() {
                return Err(PullError::Other(format!("the other host no longer has {part}")));
            }
            let incoming_for_write = incoming.clone();
            match self.run(move || incoming_for_write.write(&part, offset, &chunk)).await {
                Err(PullError::PartDamaged(_)) if damaged_parts < DAMAGED_PARTS_MAX => damaged_parts += 1,
                written => written?,
            }
        }
        self.run(move || incoming.finish()).await
    }
}

enum PullError {
    PartDamaged(String),
    Other(String),
}

impl From<PullError> for String {
    fn from(error: PullError) -> String {
        match error {
            PullError::PartDamaged(part) => format!("{part} arrived damaged each time"),
            PullError::Other(why) => why,
        }
    }
}

impl SnapshotFiles for SnapshotService {
    fn read(&self, part_name: String, offset: u64, len: u32) -> BoxFuture<'static, Result<Bytes, String>> {
        let (platform, snapshots) = (self.platform.clone(), self.snapshots.clone());
        Box::pin(async move {
            let part =
                Part::from_name(&part_name).ok_or_else(|| format!("{part_name} is not a valid snapshot part name"))?;
            let read = platform.run_disk_io(move || snapshots.read_chunk(&part, offset, u64::from(len))).await;
            match read.ok_or("this host is shutting down")? {
                // An empty chunk means that the part is gone. The transfer ends, and the next offer has a newer
                // snapshot.
                Ok(chunk) => Ok(Bytes::from(chunk.unwrap_or_default())),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    fn pull<'a>(
        &'a self,
        manifest: &'a [u8],
        from: &'a dyn ChunkSource,
    ) -> BoxFuture<'a, Result<SnapshotHandle, String>> {
        Box::pin(async move { self.pull_parts(manifest, from).await.map_err(String::from) })
    }
}
