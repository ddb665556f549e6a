//! Quorate's own API, as one request of one caller sees it.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::annotations::AnnotationsView;
use hostd_api::read::{Item, List};
use hostd_api::storage::{JobStatus, JobView};
use hostd_api::uuids::{self, SeqEntityKind};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use statemachine::state::Annotations;
use statemachine::{ClusterId, DataCenterId, HostId, Seq, SiteId};
use uuid::Uuid;

use crate::aliases::Aliases;
use crate::wire::reference;
use crate::{Fault, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Every effect that the translation has.
pub trait Backend: Send + Sync {
    /// Sends a request to `/v1/PATH` with the caller's credentials. Returns the status and the body.
    fn send<'a>(&'a self, method: &'a str, path: &'a str, body: Option<Value>)
    -> BoxFuture<'a, Result<(u16, Vec<u8>)>>;
    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()>;
    fn new_id(&self) -> Uuid;
    /// A URL that gives its holder the caller's access to the data of one transfer.
    fn transfer_url(&self, transfer: &str) -> Result<String>;
    /// A VNC password for the VM, if the caller may open its console.
    fn console_ticket(&self, vm: &str, lasts: Duration) -> Result<String>;
    /// The site's annotations, whatever the caller's roles. They only complete objects that `/v1` shows to the caller.
    /// With `None`, a user without a role on the site sees neither stored elements nor aliases of the site's objects.
    fn site_annotations(&self) -> Option<Annotations> {
        None
    }
    /// Runs on the host that serves the request, with the caller's rights. Returns the warnings.
    fn run_ova_task(&self, _task: OvaTask) -> BoxFuture<'_, Result<String>> {
        Box::pin(async { Err(Fault::new(501, "OVA files need a host; send the request to its oVirt API")) })
    }
}

pub enum OvaTask {
    CheckExport { directory: String, filename: String },
    Export { vm: String, directory: String, filename: String },
    Import { path: String, name: String, cluster: String, storage: Option<String> },
}

pub struct Environment {
    pub site: SiteId,
    pub host: HostId,
    pub now: jiff::Timestamp,
    /// Whether the leader has confirmed, after the request arrived, that this host's state is up to date.
    pub is_state_current: bool,
    /// The host name and the port at which the client can use console tickets.
    pub vnc_endpoint: Option<(String, u16)>,
}

pub struct Site {
    pub(crate) backend: Box<dyn Backend>,
    pub(crate) environment: Environment,
    /// What the request has read since its last write or wait. It keeps the time of a list linear.
    cache: Mutex<HashMap<String, Arc<dyn Any + Send + Sync>>>,
}

/// A path segment or a query value.
pub(crate) fn percent_encoded(text: &str) -> String {
    const RESERVED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// `None` if the object does not exist or the caller cannot see it.
pub(crate) fn if_visible<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|fault| if fault.is_forbidden_or_missing() { Ok(None) } else { Err(fault) })
}

pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(|error| Fault::new(500, format!("cannot read a response of /v1: {error}")))
}

/// The id of an object that has only a name. It equals the id in the data warehouse.
pub(crate) fn uuid_from_name(name: impl AsRef<str>) -> String {
    uuids::from_name(name.as_ref()).to_string()
}

impl Site {
    pub fn new(backend: Box<dyn Backend>, environment: Environment) -> Arc<Site> {
        Arc::new(Site { backend, environment, cache: Mutex::default() })
    }

    fn cache(&self) -> MutexGuard<'_, HashMap<String, Arc<dyn Any + Send + Sync>>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// After a change that did not go through [`Site::send`].
    pub(crate) fn clear_cache(&self) {
        self.cache().clear();
    }

    pub(crate) async fn cached<T: Send + Sync + 'static>(
        &self,
        key: &str,
        load: impl Future<Output = Result<T>>,
    ) -> Result<Arc<T>> {
        if let Some(entry) = self.cache().get(key).and_then(|entry| entry.clone().downcast().ok()) {
            return Ok(entry);
        }
        let loaded = Arc::new(load.await?);
        self.cache().insert(key.to_owned(), loaded.clone());
        Ok(loaded)
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: Option<Value>) -> Result<Vec<u8>> {
        if method != "GET" {
            self.cache().clear();
        }
        match self.backend.send(method, path, body).await? {
            (200..300, body) => Ok(body),
            (_, body) => Err(decode::<Problem>(&body)?.into()),
        }
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        decode(&self.send("GET", path, None).await?)
    }

    pub(crate) async fn read_item<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        Ok(self.read::<Item<T>>(path).await?.item)
    }

    pub(crate) async fn read_list<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        path: &str,
    ) -> Result<Arc<Vec<T>>> {
        self.cached(path, async { Ok(self.read::<List<T>>(path).await?.items) }).await
    }

    /// `object` is `site`, `vm/ID` or `disk/ID`.
    pub(crate) async fn annotations(&self, object: &str) -> Result<Annotations> {
        let mut list: List<AnnotationsView> = self.read(&format!("annotations?object={object}")).await?;
        Ok(list.items.pop().map(|item| item.values).unwrap_or_default())
    }

    /// Empty for a user without a role on the site.
    pub(crate) async fn site_annotations(&self) -> Result<Arc<Annotations>> {
        self.cached("site annotations", self.annotations("site")).await
    }

    /// The site's annotations for any caller. Read only those of objects that the caller sees.
    pub(crate) async fn unfiltered_site_annotations(&self) -> Result<Arc<Annotations>> {
        let load = async {
            match self.backend.site_annotations() {
                Some(annotations) => Ok(annotations),
                None => Ok(if_visible(self.annotations("site").await)?.unwrap_or_default()),
            }
        };
        self.cached("object annotations", load).await
    }

    pub(crate) async fn aliases(&self) -> Result<Arc<Aliases>> {
        self.cached("aliases", async { Ok(Aliases::from_annotations(&*self.unfiltered_site_annotations().await?)) })
            .await
    }

    /// Waits for one polling interval out of `remaining`. Returns false when none is left.
    pub(crate) async fn sleep_if_time_remains(&self, remaining: &mut Duration) -> bool {
        let Some(rest) = remaining.checked_sub(POLL_INTERVAL) else { return false };
        *remaining = rest;
        self.backend.sleep(POLL_INTERVAL).await;
        self.cache().clear();
        true
    }

    /// Waits for the job that a write has ordered, if any. Returns whether it has ended within `limit`.
    pub(crate) async fn wait_for_job(&self, seq: Seq, mut remaining_wait: Duration) -> Result<bool> {
        loop {
            let job = if_visible(self.read_item::<JobView>(&format!("jobs/{seq}?min_seq={seq}")).await)?;
            match job.filter(|job| job.status != JobStatus::Done) {
                None => return Ok(true),
                Some(JobView { status: JobStatus::Failed, subject, detail, .. }) => {
                    return Err(Fault::conflict(format!(
                        "job {seq} on {subject} failed: {}",
                        detail.unwrap_or_default()
                    )));
                }
                Some(_) if self.sleep_if_time_remains(&mut remaining_wait).await => {}
                Some(_) => return Ok(false),
            }
        }
    }

    pub(crate) fn host_reference(&self, id: HostId) -> Value {
        reference("hosts", uuids::from_seq(self.environment.site, SeqEntityKind::Host, id.0))
    }

    pub(crate) fn cluster_reference(&self, id: ClusterId) -> Value {
        reference("clusters", uuids::from_seq(self.environment.site, SeqEntityKind::Cluster, id.0))
    }

    pub(crate) fn data_center_reference(&self, id: DataCenterId) -> Value {
        reference("datacenters", uuids::from_seq(self.environment.site, SeqEntityKind::DataCenter, id.0))
    }
}
