//! This site, through `/v1` and through its translation of oVirt's API, which runs in the importer's process.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use hostd_api::read::{Consistency, ReadQuery};
use hostd_api::routes::{self, Request};
use hostd_api::storage::{DiskView, JobStatus, JobView};
use hostd_api::vm::VmView;
use hostd_client::client::Client;
use ovirt::{Backend, Environment, Fault, Site};
use serde::de::DeserializeOwned;
use serde_json::Value;
use statemachine::{HostId, SiteId};
use uuid::Uuid;

use crate::{Error, Result};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Target {
    pub(crate) client: Client,
    site: SiteId,
    host: HostId,
}

impl Target {
    pub async fn connect(client: &Client) -> Result<Target> {
        let why = "this host is not a member of a site; run `quorate init` or `quorate join` first";
        let member = client.call(routes::status()).await?.member.ok_or_else(|| Error::failed(why))?;
        Ok(Target { client: client.without_project(), site: member.site, host: member.host })
    }

    /// For one request, because it caches what it reads.
    pub(crate) fn site(&self) -> Arc<Site> {
        let (site, host, now) = (self.site, self.host, jiff::Timestamp::now());
        let backend = Box::new(RemoteBackend(self.client.without_project()));
        Site::new(backend, Environment { site, host, now, is_state_current: true, vnc_endpoint: None })
    }

    /// A request to oVirt's API of this site, with `path` below the API's root. `body` is `null` if there is none. The
    /// response has the same form as the source's.
    pub(crate) async fn ovirt_request(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let request = ovirt::Request {
            method: method.to_owned(),
            target: format!("{}/{path}", ovirt::ROOT),
            accept: String::new(),
            body: if body.is_null() { Vec::new() } else { body.to_string().into_bytes() },
        };
        let reply = ovirt::handle(self.site(), request).await;
        let target_error = |fault: Fault| Error::Target { status: fault.status, detail: fault.detail };
        let remaining_parts = futures::stream::iter(reply.remaining_chunks).flatten();
        let text = remaining_parts
            .try_fold(reply.body, |text, part| async move { Ok(text + &part) })
            .await
            .map_err(target_error)?;
        let tree = ovirt::parse_response(text.as_bytes()).map_err(target_error)?;
        match reply.status {
            ..300 => Ok(tree),
            status => Err(Error::Target { status, detail: crate::source::ovirt::fault_detail(&tree) }),
        }
    }

    /// Reads as of now, whichever host responds.
    pub(crate) async fn read<T: DeserializeOwned>(&self, request: Request<T, ReadQuery>) -> Result<T> {
        let query = ReadQuery { consistency: Some(Consistency::Linearizable), ..ReadQuery::default() };
        Ok(self.client.call(request.query(&query)).await?)
    }

    pub(crate) async fn vm(&self, id: Uuid) -> Result<VmView> {
        Ok(self.read(routes::vms_show(&id.to_string())).await?.item)
    }

    pub(crate) async fn disk(&self, id: Uuid) -> Result<DiskView> {
        Ok(self.read(routes::disks_show(&id.to_string())).await?.item)
    }

    /// `None` if the write has ordered no job.
    pub(crate) async fn job(&self, id: u64) -> Result<Option<JobView>> {
        Ok(crate::error::if_found(self.read(routes::jobs_show(&id.to_string())).await)?.map(|it| it.item))
    }

    /// Waits for the end of a job. Returns its error, if it has failed.
    pub(crate) async fn wait_for_job_end(&self, id: u64) -> Result<Option<String>> {
        loop {
            match self.job(id).await? {
                Some(JobView { status: JobStatus::Failed, subject, detail, .. }) => {
                    return Ok(Some(format!("job {id} on {subject} failed: {}", detail.unwrap_or_default())));
                }
                None | Some(JobView { status: JobStatus::Done, .. }) => return Ok(None),
                Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(crate) async fn wait_for_job_success(&self, id: u64) -> Result {
        self.wait_for_job_end(id).await?.map_or(Ok(()), |why| Err(Error::Failed(why)))
    }
}

struct RemoteBackend(Client);

impl Backend for RemoteBackend {
    fn send<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        body: Option<Value>,
    ) -> BoxFuture<'a, std::result::Result<(u16, Vec<u8>), Fault>> {
        Box::pin(async move {
            let response = self.0.send_verbatim(method, &format!("/v1/{path}"), body.as_ref()).await;
            response.map_err(|error| Fault::new(503, error.to_string()))
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }

    fn transfer_url(&self, _: &str) -> std::result::Result<String, Fault> {
        Err(Fault::new(501, "only a host issues transfer URLs"))
    }

    fn console_ticket(&self, _: &str, _: Duration) -> std::result::Result<String, Fault> {
        Err(Fault::new(501, "only a host issues console tickets"))
    }
}
