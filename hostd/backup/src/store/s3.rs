//! A repository in an S3 bucket, addressed in path style.
//!
//! Append-only credentials cannot delete an object. They remove a named file by overwriting it with an empty object,
//! which listings omit and a prune deletes.

use std::time::Duration;

use backup_protocol::S3Location;
use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use reqwest::Url;
use rustic_core::{FileType, Id};
use tokio::runtime::Runtime;

use super::http::Transport;
use super::rate::RateLimit;
use super::{Directory, NamedStore, Store, file_name, not_empty_error, truncated_error};
use crate::error::{Error, Result};
use crate::parallel::{self, REQUEST_THREADS};

/// The object with which a probe tests write access.
const PROBE_OBJECT: &str = ".quorate-probe";
/// The objects in a full page of a listing.
const OBJECTS_PER_PAGE: u64 = 1000;

#[derive(Clone, Copy)]
pub(crate) struct RequestLimits {
    /// How long a request may transfer no data.
    pub inactivity_timeout: Duration,
    pub retries: usize,
    /// No retry starts later than this after the start of the first attempt, apart from the backoff.
    pub retry_timeout: Duration,
    pub max_backoff: Duration,
    /// Whether the repository's bandwidth limit applies.
    pub is_rate_limited: bool,
}

impl RequestLimits {
    /// Allows the retry of a slow upload, and reports a stalled server before hostd's timeout of 15 minutes.
    pub(crate) const DEFAULT: Self = Self {
        inactivity_timeout: Duration::from_secs(60),
        // More than fit into the timeout, so that an outage of several minutes fails nothing.
        retries: 1000,
        retry_timeout: Duration::from_mins(10),
        max_backoff: Duration::from_secs(10),
        is_rate_limited: false,
    };

    /// For operations that no user or guest depends on.
    pub(crate) const BACKGROUND: Self = Self { is_rate_limited: true, ..Self::DEFAULT };

    /// For operations that a client waits for. The server's error must arrive before hostd's timeout of 25 seconds.
    pub(crate) const INTERACTIVE: Self = Self {
        inactivity_timeout: Duration::from_secs(20),
        retries: 8,
        retry_timeout: Duration::from_secs(8),
        max_backoff: Duration::from_secs(2),
        is_rate_limited: false,
    };
}

/// A validated [`S3Location`], and the means to reach it.
pub(super) struct Endpoint {
    pub url: Url,
    pub bucket: String,
    pub prefix: Path,
    pub region: String,
    pub transport: Transport,
    pub runtime: Runtime,
}

impl Endpoint {
    pub(crate) fn new(
        location: &S3Location,
        limits: RequestLimits,
        proxy: Option<&str>,
        rate: RateLimit,
    ) -> Result<Self> {
        // The URL is not quoted, because a malformed one may contain a password.
        let malformed_url_error =
            || Error::invalid("the S3 URL must have the form http[s]://HOST[:PORT]/BUCKET[/PREFIX]");
        let url = Url::parse(&location.url).map_err(|_| malformed_url_error())?;
        let path = url.path().trim_matches('/');
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let has_extras =
            !url.username().is_empty() || url.password().is_some() || url.query().is_some() || url.fragment().is_some();
        if !matches!(url.scheme(), "http" | "https") || bucket.is_empty() || has_extras {
            return Err(malformed_url_error());
        }
        // Both go into a header, and `object_store` panics on an invalid header value.
        if ![&location.access_key_id, &location.region].iter().all(|text| text.bytes().all(|c| c.is_ascii_graphic())) {
            return Err(Error::invalid("the S3 access key id and region must be ASCII without spaces"));
        }
        let use_tls = url.scheme() == "https" || proxy.is_some_and(|it| it.starts_with("https:"));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .map_err(|error| Error::other(format!("failed to start the S3 client's threads: {error}")))?;
        Ok(Self {
            bucket: bucket.to_owned(),
            prefix: Path::from_url_path(prefix).map_err(|_| malformed_url_error())?,
            region: if location.region.is_empty() { "us-east-1" } else { &location.region }.to_owned(),
            transport: Transport::new(use_tls, location.ca.as_deref(), proxy, limits.inactivity_timeout, rate)?,
            runtime,
            url,
        })
    }
}

pub(crate) struct S3Store {
    url: String,
    prefix: Path,
    bucket: AmazonS3,
    runtime: Runtime,
}

impl S3Store {
    pub(crate) fn connect(
        location: &S3Location,
        limits: RequestLimits,
        proxy: Option<&str>,
        rate: RateLimit,
    ) -> Result<Self> {
        let Endpoint { url, bucket, prefix, region, transport, runtime } =
            Endpoint::new(location, limits, proxy, rate)?;
        let backoff =
            BackoffConfig { init_backoff: Duration::from_millis(250), max_backoff: limits.max_backoff, base: 3.0 };
        // With both keys set, the builder consults neither the environment nor an instance metadata service.
        let bucket = AmazonS3Builder::new()
            .with_endpoint(url.origin().ascii_serialization())
            .with_bucket_name(bucket)
            .with_region(region)
            .with_access_key_id(&location.access_key_id)
            .with_secret_access_key(&location.secret_access_key.0)
            .with_virtual_hosted_style_request(false)
            .with_allow_http(true)
            // A bucket with default Object Lock retention rejects an upload without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { backoff, max_retries: limits.retries, retry_timeout: limits.retry_timeout })
            .with_http_connector(transport)
            .build()
            .map_err(|error| Error::invalid(format!("the S3 configuration is invalid: {error}")))?;
        Ok(Self { url: url.to_string(), prefix, bucket, runtime })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    /// Runs a request. Returns `None` if the object does not exist.
    fn request<T>(
        &self,
        action: &str,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<Option<T>> {
        match self.runtime.block_on(request) {
            Ok(value) => Ok(Some(value)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(Error::find_in(&error)
                .unwrap_or_else(|| Error::unreachable(error.to_string()))
                .context(format_args!("failed to {action} {name}"))),
        }
    }

    fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.request("read", name, async { self.bucket.get(&self.path(name)).await?.bytes().await })
    }

    fn put(&self, name: &str, payload: PutPayload) -> Result<()> {
        let result = self.request("write", name, self.bucket.put(&self.path(name), payload))?;
        result.map(drop).ok_or_else(Error::no_repository)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.request("remove", name, self.bucket.delete(&self.path(name))).map(drop)
    }

    /// Includes the empty objects.
    fn list_objects(&self, directory: Directory) -> Result<Vec<(String, ObjectMeta)>> {
        let path = self.path(directory.name());
        let listing = self.request("list", directory.name(), self.bucket.list_with_delimiter(Some(&path)))?;
        let objects = listing.ok_or_else(Error::no_repository)?.objects;
        self.require_config()?;
        let files = objects.into_iter().filter(|object| object.location != path);
        Ok(files.filter_map(|object| Some((object.location.filename()?.to_owned(), object))).collect())
    }

    fn require_config(&self) -> Result<()> {
        self.get("config")?.map(drop).ok_or_else(Error::no_repository)
    }

    fn missing_file_error(&self, name: &str) -> Error {
        self.require_config().err().unwrap_or_else(|| Error::missing_file(name))
    }
}

impl Store for S3Store {
    fn location(&self) -> String {
        self.url.clone()
    }

    fn named_files(&self) -> &dyn NamedStore {
        self
    }

    fn probe_repository_exists(&self) -> Result<bool> {
        if self.get("config")?.is_some() {
            return Ok(true);
        }
        // Consoles create an empty object for a "folder", whose name is the prefix itself.
        let first_entry = |path: &Path| Some(path.prefix_match(&self.prefix)?.next()?.as_ref().to_owned());
        let mut entries = self.bucket.list(Some(&self.prefix)).try_filter_map(|object| {
            std::future::ready(Ok(first_entry(&object.location).filter(|name| name != PROBE_OBJECT)))
        });
        if let Some(name) = self.request("list", "the bucket", entries.try_next())?.flatten() {
            return Err(not_empty_error(&name));
        }
        self.put(PROBE_OBJECT, PutPayload::from_static(b"probe"))?;
        self.allows_deletion()?;
        Ok(false)
    }

    fn create(&self) -> Result<()> {
        Ok(())
    }

    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        self.list_with_progress(kind, &|| {})
    }

    fn list_with_progress(&self, kind: FileType, on_progress: &dyn Fn()) -> Result<Vec<(Id, u32)>> {
        let mut count = 0;
        let files = self.bucket.list(Some(&self.path(kind.dirname()))).try_filter_map(|object| {
            count += 1;
            if count % OBJECTS_PER_PAGE == 0 {
                on_progress();
            }
            let id = object.location.filename().and_then(|name| name.parse::<Id>().ok());
            std::future::ready(Ok(id.map(|id| (id, u32::try_from(object.size).unwrap_or(u32::MAX)))))
        });
        let files: Vec<_> =
            self.request("list", kind.dirname(), files.try_collect())?.ok_or_else(Error::no_repository)?;
        if files.is_empty() {
            self.require_config()?;
        }
        Ok(files)
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let name = file_name(kind, id);
        self.get(&name)?.ok_or_else(|| self.missing_file_error(&name))
    }

    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let name = file_name(kind, id);
        let range = u64::from(offset)..u64::from(offset) + u64::from(length);
        let data = self.request("read", &name, self.bucket.get_range(&self.path(&name), range))?;
        let data = data.ok_or_else(|| self.missing_file_error(&name))?;
        if data.len() == length as usize { Ok(data) } else { Err(truncated_error(kind, id)) }
    }

    fn write(&self, kind: FileType, id: &Id, content: Vec<Bytes>) -> Result<()> {
        self.put(&file_name(kind, id), content.into_iter().collect())
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.delete(&file_name(kind, id)).map_err(|error| match error.is_denied {
            true => {
                error.next_step("allow DeleteObject, or run `quorate backup repository set NAME --append-only true`")
            }
            false => error,
        })
    }

    fn remove_temporary_files(&self, min_age: Duration) -> Result<()> {
        let cutoff = Timestamp::now().as_second() - min_age.as_secs() as i64;
        for directory in Directory::ALL {
            let mut objects = self.list_objects(directory)?;
            objects.retain(|(_, object)| object.size == 0 && object.last_modified.timestamp() <= cutoff);
            parallel::for_each(REQUEST_THREADS, objects.iter(), |(name, _)| self.delete(&directory.file_name(name)))?;
        }
        Ok(())
    }
}

impl NamedStore for S3Store {
    fn list_names(&self, directory: Directory) -> Result<Vec<String>> {
        let objects = self.list_objects(directory)?.into_iter();
        Ok(objects.filter(|(_, object)| object.size > 0).map(|(name, _)| name).collect())
    }

    fn read_named(&self, directory: Directory, name: &str) -> Result<Bytes> {
        let name = directory.file_name(name);
        self.get(&name)?.filter(|content| !content.is_empty()).ok_or_else(|| self.missing_file_error(&name))
    }

    fn write_named(&self, directory: Directory, name: &str, content: Bytes) -> Result<()> {
        self.put(&directory.file_name(name), content.into())
    }

    fn remove_named(&self, directory: Directory, name: &str) -> Result<()> {
        match self.delete(&directory.file_name(name)) {
            Err(error) if error.is_denied => self.write_named(directory, name, Bytes::new()),
            result => result,
        }
    }

    fn allows_deletion(&self) -> Result<bool> {
        match self.delete(PROBE_OBJECT) {
            Err(error) if error.is_denied => Ok(false),
            result => result.map(|()| true),
        }
    }
}
