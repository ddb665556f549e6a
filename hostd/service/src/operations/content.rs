//! The content of a disk: uploads, downloads, and changed extents for backups. Start at [`locate`].

mod checksums;
mod qcow2;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::storage::frames::{BufferPool, DATA_MAX_BYTES, Decoder, Frame};
use hostd_api::storage::{
    ContentQuery, DiskExtents, ExtentView, OverwriteRange, UploadChecksum, UploadRange, UploadView, find,
};
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::UserRole;
use statemachine::storage::{DiskContent, DiskId, JobId, JobKind, VolumeId};
use statemachine::{Fold, HostId, Rejection, State, codec};
use storage::volumes::Layer;
use storage::{content, staged};
use tokio_stream::wrappers::ReceiverStream;

pub use self::qcow2::Qcow2Download;
use super::Requester;
use super::domains::storage_problem;
use super::project_access::{memberships, require_or_membership};
use crate::auth::Right;
use crate::host::Host;
use crate::member::Member;
use crate::peer::PeerClients;
use crate::storage::{run_on_thread, upload as uploads};

const QUEUED_CHUNKS_MAX: usize = 4;
const ETAG_HEX_DIGITS: usize = 32;

/// How long an upload waits for the SPM to allocate the volume.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(30);

pub enum DiskLocation {
    Local(LocalDisk),
    /// This host cannot reach the storage domain. The API forwards the request.
    Remote(RemoteDisk),
}

pub struct LocalDisk {
    host: Arc<Host>,
    /// At least as recent as the request.
    fold: Arc<Fold>,
    disk: DiskId,
}

pub struct RemoteDisk {
    /// The host to forward to.
    pub host: HostId,
    /// The state that has the address of that host.
    pub fold: Arc<Fold>,
    /// The disk that the caller is authorized for.
    pub disk: DiskId,
    member: Arc<Member>,
}

impl RemoteDisk {
    pub fn peers(&self) -> &PeerClients {
        self.member.peers()
    }
}

/// Authorizes access to the content of a disk, and finds the host that can serve it.
pub async fn locate(requester: &Requester, name: &str) -> Result<DiskLocation, Problem> {
    let (host, caller) = (requester.host.clone(), requester.caller);
    let reads_all_disks = requester.require_unless_site_host(Right::Administer).is_ok();
    if !reads_all_disks {
        require_or_membership(caller, &host.member.current_fold().state, Right::Administer)?;
    }
    super::access::deny_on_witness(&host)?;
    let (fold, local_host) = (requester.current_fold().await?, host.member.local_host_id());
    let disk = find::disk(&fold.state, name)?;
    let owner = fold.state.recorded_owner(&OwnedObject::Disk(disk));
    if !reads_all_disks && owner.is_none_or(|it| !memberships(caller, &fold.state, UserRole::Admin).contains(&it)) {
        if caller.scoped_roles(&fold.state).is_none_or(|roles| roles.can_view_project_disk(&fold.state, disk)) {
            let message = format!("the content of disk {name} requires the role admin on the site or on its project");
            return Err(Problem::new(Code::Forbidden, message));
        }
        return Err(find::not_found(EntityKind::Disk, name).into());
    }
    let domains = fold.state.domains_of_disks([disk].into_iter());
    host.storage.wait_until_connected(domains.clone()).await;
    let unreachable_domain = domains.into_iter().find(|id| {
        host.storage.volumes.store(*id).is_err() || fold.state.domain_access_error(*id, local_host).is_some()
    });
    let owner = unreachable_domain.and_then(|id| fold.state.metadata_owner(id));
    Ok(match owner.filter(|owner| *owner != local_host && !requester.is_forwarded()) {
        Some(owner) => DiskLocation::Remote(RemoteDisk { host: owner, fold, disk, member: host.member.clone() }),
        None => DiskLocation::Local(LocalDisk { host, fold, disk }),
    })
}

impl LocalDisk {
    /// Writes `body` at `offset` of the image that the disk waits for.
    pub async fn upload(
        self,
        offset: u64,
        body: impl Stream<Item = Bytes> + Send + Unpin,
    ) -> Result<UploadView, Problem> {
        self.receive(offset, Decoder::unframed(offset), body).await
    }

    /// Like [`LocalDisk::upload`], for a body of frames.
    pub async fn upload_frames(
        self,
        offset: u64,
        body: impl Stream<Item = Bytes> + Send + Unpin,
    ) -> Result<UploadView, Problem> {
        self.receive(offset, Decoder::new(offset), body).await
    }

    async fn receive(
        self,
        offset: u64,
        decoder: Decoder,
        body: impl Stream<Item = Bytes> + Send + Unpin,
    ) -> Result<UploadView, Problem> {
        let LocalDisk { host, disk, .. } = self;
        let mut folds = host.member.node().watch_fold();
        let is_allocated = folds.wait_for(|fold| fold.state.disks.get(&disk).is_none_or(|disk| disk.top.is_some()));
        if tokio::time::timeout(ALLOCATION_TIMEOUT, is_allocated).await.is_err() {
            return Err(Problem::new(
                Code::Retry,
                "no host has allocated space for the file yet; see `quorate job list`",
            ));
        }
        let fold = host.member.current_fold();
        let upload_job = fold.state.job_of_disk(disk).filter(|(_, job)| job.waits_for_client());
        let upload_job = upload_job.and_then(|(id, job)| Some((id, job.image()?.clone())));
        let (job, image) = upload_job.ok_or_else(|| {
            rejection(&fold.state, disk, "it has no upload in progress; see `quorate job list --all`")
        })?;
        let received_bytes =
            uploads::receive(&host.storage, job, offset, decoder, body).await.map_err(storage_problem)?;
        Ok(UploadView { image, received_bytes })
    }

    /// Writes one range of the overwrite `job`.
    pub async fn overwrite(
        self,
        job: &str,
        range: OverwriteRange,
        body: impl Stream<Item = Bytes> + Send + Unpin + 'static,
    ) -> Result<(), Problem> {
        let job = self.overwrite_job(job)?;
        crate::storage::overwrite::write(&self.host.storage, job, range, body).await.map_err(storage_problem)
    }

    /// Like [`LocalDisk::overwrite`], for a body of frames.
    pub async fn overwrite_frames(
        self,
        job: &str,
        body: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), Problem> {
        let job = self.overwrite_job(job)?;
        crate::storage::overwrite::write_frames(&self.host.storage, job, body).await.map_err(storage_problem)
    }

    fn overwrite_job(&self, job: &str) -> Result<JobId, Problem> {
        let (state, disk) = (&self.fold.state, self.disk);
        let overwrite =
            state.job_of_disk(disk).filter(|(id, it)| it.kind == JobKind::Overwrite && id.to_string() == job);
        let why = "it has no such overwrite in progress; see `quorate job list --all`";
        Ok(overwrite.ok_or_else(|| rejection(state, disk, why))?.0)
    }

    /// Reads a range of an unfinished upload back from the storage, so that a client can verify what it resumes.
    pub async fn upload_checksum(self, range: UploadRange) -> Result<UploadChecksum, Problem> {
        let (LocalDisk { host, fold, disk }, UploadRange { start, length }) = (self, range);
        let staged = UploadView::of(&fold.state, disk).zip(fold.state.disks.get(&disk).and_then(|disk| disk.top));
        let (UploadView { received_bytes, .. }, top) = staged.ok_or_else(|| {
            rejection(&fold.state, disk, "it has no upload in progress; see `quorate job list --all`")
        })?;
        let end = start.checked_add(length).filter(|end| *end <= received_bytes && length <= UploadRange::MAX_BYTES);
        let end = end.ok_or_else(|| {
            let message = format!("request at most 1 GiB of the {received_bytes} bytes that the upload has received");
            Problem::new(Code::BadRequest, message)
        })?;
        let read =
            move || staged::sha256(&host.storage.volumes.chain(&fold.state, top)?[0].path, start..end, &|_| Ok(()));
        Ok(UploadChecksum { sha256: run_on_thread(read).await.map_err(storage_problem)? })
    }

    /// Selects the content to download: that of a snapshot, or of a disk that nothing writes to.
    pub fn download(self, snapshot: Option<String>) -> Result<Download, Problem> {
        let version = DiskVersion::resolve(&self.fold.state, self.disk, snapshot.as_deref())?;
        Ok(Download { source: self, snapshot, version })
    }

    /// The allocated extents, marked as dirty where they changed after the snapshot `query.since`.
    pub async fn extents(self, query: &ContentQuery) -> Result<DiskExtents, Problem> {
        let LocalDisk { host, fold, disk } = self;
        let resolve_versions = |state: &State| {
            let since =
                query.since.as_deref().map(|since| DiskVersion::resolve(state, disk, Some(since))).transpose()?;
            Ok::<_, Rejection>((DiskVersion::resolve(state, disk, query.snapshot.as_deref())?, since))
        };
        let (version, since) = resolve_versions(&fold.state)?;
        let not_descendant_error = || {
            rejection(
                &fold.state,
                disk,
                "it does not descend from that snapshot, which is newer or on another branch; make a full backup",
            )
        };
        // Each snapshot has a full copy of the UEFI variables instead of a layer, so all of them count as changed.
        let has_layers = fold.state.disks.get(&disk).is_some_and(|disk| disk.content != DiskContent::Variables);
        let newer_layer_count = since
            .as_ref()
            .filter(|_| has_layers)
            .map(|since| version.chain.iter().position(|id| *id == since.chain[0]).ok_or_else(not_descendant_error))
            .transpose()?;
        let (volumes, top, bytes) = (host.storage.volumes.clone(), version.chain[0], version.size_bytes);
        let disk_extents = run_on_thread(move || {
            content::extents(&volumes.chain(&fold.state, top)?, bytes, newer_layer_count.unwrap_or(0))
        })
        .await;
        if resolve_versions(&host.member.read_linearizable().await?.state)? != (version.clone(), since) {
            return Err(Problem::new(Code::Retry, "the disk's layers were merged during the request"));
        }
        let view = |it: content::Extent| ExtentView {
            start: it.start,
            length: it.length,
            zero: it.zero,
            dirty: it.dirty || newer_layer_count.is_none(),
        };
        Ok(DiskExtents {
            etag: version.etag,
            extents: disk_extents.map_err(storage_problem)?.into_iter().map(view).collect(),
        })
    }
}

pub struct Download {
    source: LocalDisk,
    snapshot: Option<String>,
    version: DiskVersion,
}

impl Download {
    pub fn size_bytes(&self) -> u64 {
        self.version.size_bytes
    }

    /// Changes whenever the content does.
    pub fn etag(&self) -> &str {
        &self.version.etag
    }

    /// The stream ends with an error if the backing chain changes while it is read.
    pub async fn read(self, byte_range: Range<u64>) -> Result<impl Stream<Item = io::Result<Vec<u8>>> + Send, Problem> {
        self.stream(move |chain, emit| content::read(chain, byte_range, emit)).await
    }

    /// Like [`Download::read`], as encoded frames.
    pub async fn read_frames(
        self,
        byte_range: Range<u64>,
    ) -> Result<impl Stream<Item = io::Result<Bytes>> + Send, Problem> {
        let batches = self.stream(move |chain, emit| {
            let pool = BufferPool::default();
            content::read_sparse(chain, byte_range, DATA_MAX_BYTES as u64, &mut |range, fill| {
                let Some(fill) = fill else { return emit(Frame::Zeros(range).encode().collect::<Vec<_>>()) };
                let mut buffer = pool.take((range.end - range.start) as usize);
                fill(buffer.as_mut())?;
                emit(Frame::split(range.start, &buffer.freeze()).into_iter().flat_map(Frame::encode).collect())
            })
        });
        Ok(batches.await?.map_ok(|batch| futures::stream::iter(batch).map(Ok)).try_flatten())
    }

    async fn stream<T: Send + 'static>(
        self,
        read: impl FnOnce(&[Layer], &mut dyn FnMut(T) -> storage::Result) -> storage::Result + Send + 'static,
    ) -> Result<impl Stream<Item = io::Result<T>> + Send, Problem> {
        let Download { source: LocalDisk { host, fold, disk }, snapshot, version } = self;
        let (sender, mut receiver) = tokio::sync::mpsc::channel(QUEUED_CHUNKS_MAX);
        let runtime = tokio::runtime::Handle::current();
        tokio::spawn(run_on_thread(move || {
            let mut checked_seq = fold.head.seq;
            // Check with the leader after each read: the extents may have been reallocated to another disk.
            let mut emit = |chunk| {
                let current_fold =
                    runtime.block_on(host.member.read_linearizable()).map_err(|_| storage::Error::Interrupted)?;
                let is_unchanged = std::mem::replace(&mut checked_seq, current_fold.head.seq) == current_fold.head.seq
                    || DiskVersion::resolve(&current_fold.state, disk, snapshot.as_deref()).as_ref() == Ok(&version);
                (is_unchanged && sender.blocking_send(Ok(chunk)).is_ok()).ok_or(storage::Error::Interrupted)
            };
            let read =
                host.storage.volumes.chain(&fold.state, version.chain[0]).and_then(|chain| read(&chain, &mut emit));
            Ok(read.map_err(|error| sender.blocking_send(Err(error)).is_ok()))
        }));
        // An immediate failure becomes an error response instead of a truncated body.
        let first_chunk = receiver.recv().await.transpose().map_err(storage_problem)?;
        let body = futures::stream::iter(first_chunk.map(Ok))
            .chain(ReceiverStream::new(receiver))
            .map(|chunk| chunk.map_err(io::Error::other));
        Ok(body)
    }
}

fn rejection(state: &State, disk: DiskId, why: &str) -> Rejection {
    let name = state.disks.get(&disk).map_or_else(|| disk.to_string(), |disk| disk.name.clone());
    Rejection::StorageState { noun: EntityKind::Disk, name, why: why.to_owned() }
}

/// The backing chain that is read. The data is valid while the state still yields the same value.
#[derive(Debug, Clone, PartialEq, Eq)]
struct DiskVersion {
    chain: Vec<VolumeId>,
    size_bytes: u64,
    /// Unchanged when layers are merged.
    etag: String,
}

impl DiskVersion {
    fn resolve(state: &State, disk: DiskId, snapshot: Option<&str>) -> Result<DiskVersion, Rejection> {
        let (top, version) = match snapshot {
            Some(name) => {
                let missing = || find::not_found(EntityKind::Snapshot, name);
                let ((vm, _), _) =
                    state.snapshots.iter().find(|(_, it)| it.volumes.contains_key(&disk)).ok_or_else(missing)?;
                let id = find::snapshot(state, *vm, name)?;
                let not_in_snapshot_error = || {
                    rejection(
                        state,
                        disk,
                        &format!(
                            "it is not in snapshot {name}; make a full backup of a later snapshot, without --since"
                        ),
                    )
                };
                let top = state
                    .snapshots
                    .get(&(*vm, id))
                    .and_then(|it| it.volumes.get(&disk))
                    .ok_or_else(not_in_snapshot_error)?;
                (Some(*top), codec::encode(&id))
            }
            None => {
                let writes_disk = |spec: &statemachine::state::VmSpec| {
                    spec.volumes().any(|it| !it.read_only && it.path == disk.path())
                };
                let vms: Vec<_> =
                    state.vms_using_disk(disk).filter(|(id, vm)| state.specs_of(id, vm).any(writes_disk)).collect();
                if state.job_of_disk(disk).is_some() || vms.iter().any(|(_, vm)| vm.permit.is_some()) {
                    return Err(rejection(
                        state,
                        disk,
                        "a guest or a job is writing to it; read a snapshot instead: `quorate snapshot create VM \
                         NAME`, then `--snapshot NAME`",
                    ));
                }
                let top = state.disks.get(&disk).and_then(|disk| disk.top);
                let mut version = codec::encode(&(top, vms.iter().map(|(_, vm)| vm.desired_at).collect::<Vec<_>>()));
                version.extend(state.disk_overwrites.get(&disk).into_iter().flat_map(|seq| seq.0.to_be_bytes()));
                (top, version)
            }
        };
        let chain = top
            .and_then(|top| state.backing_chain(top))
            .ok_or_else(|| rejection(state, disk, "a part of it is not in this site"))?;
        let etag = format!("\"{}\"", &blake3::hash(&version).to_hex()[..ETAG_HEX_DIGITS]);
        Ok(DiskVersion { size_bytes: chain[0].1.bytes, chain: chain.into_iter().map(|(id, _)| id).collect(), etag })
    }
}
