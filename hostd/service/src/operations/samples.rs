//! Resource usage of hosts and VMs. A request is forwarded to the host that has the samples.

use std::sync::Arc;
use std::time::Duration;
use std::{io, path};

use futures::{StreamExt, stream};
use hostd_api::chart::{Chart, ChartQuery, ChartSubject, HistoryQuery};
use hostd_api::kernel_status::KernelStatus;
use hostd_api::problem::Code;
use hostd_api::sample::{SAMPLE_PERIOD_MS, SamplePage, SamplesQuery};
use hostd_api::top::{HostLoad, TopView};
use hostd_api::{Problem, find};
use statemachine::{HostId, view};

use super::Reader;
use crate::auth::Caller;
use crate::host::Host;
use crate::samples::{chart, ring};
use crate::work_limit::WorkLimit;

const MAX_SAMPLES_PER_PAGE: u32 = 1000;
/// The maximum size of the samples in one response.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// Long enough for two samples, even if a host is late.
const TOP_WINDOW_MS: u64 = 3 * SAMPLE_PERIOD_MS;
const TOP_HOST_TIMEOUT: Duration = Duration::from_secs(3);
const TOP_CONCURRENT_HOSTS: usize = 32;
/// A chart decompresses up to a day of samples. Pages have separate slots, so that charts do not delay the warehouse.
static CHART_READS: WorkLimit = WorkLimit::new("reads of usage charts", 4, Duration::from_secs(20));
static PAGE_READS: WorkLimit = WorkLimit::new("reads of samples", 8, Duration::from_secs(20));

pub async fn list(reader: &Reader, name: &str, query: SamplesQuery) -> Result<SamplePage, Problem> {
    let host = find::host(&reader.host.member.current_fold().state, name)?;
    host_samples(reader, host, query).await
}

pub async fn kernel_status(reader: &Reader, name: &str) -> Result<KernelStatus, Problem> {
    let (fold, member) = (reader.host.member.current_fold(), &reader.host.member);
    let host = find::host(&fold.state, name)?;
    if host == member.local_host_id() {
        return PAGE_READS.run_blocking(hostd_agent::kernel::status).await;
    }
    let path = format!("/v1/hosts/{host}/kernel-status");
    // Lists of hosts wait for this, so a hung host must not delay them for long.
    let response = tokio::time::timeout(TOP_HOST_TIMEOUT, member.peers().get_json(&fold, host, &path)).await;
    response.map_err(|_| Problem::new(Code::HostUnreachable, format!("host {name} does not respond")))?
}

/// Omits a host that fails or is slow, so that it does not hide the others.
pub async fn top(reader: &Reader) -> TopView {
    let (fold, member) = (reader.host.member.current_fold(), &reader.host.member);
    let query = SamplesQuery { after: Some(member.now_ms().saturating_sub(TOP_WINDOW_MS)), limit: None };
    let hosts = fold.state.hosts.iter().map(|(id, _)| *id);
    let up_hosts: Vec<HostId> = hosts.filter(|id| view::is_up(&fold.state, *id)).collect();
    let requests = stream::iter(up_hosts).map(|host| async move {
        (host, tokio::time::timeout(TOP_HOST_TIMEOUT, host_samples(reader, host, query)).await)
    });
    let (mut responses, mut top) = (requests.buffer_unordered(TOP_CONCURRENT_HOSTS), TopView::default());
    while let Some((host, response)) = responses.next().await {
        if let Ok(Ok(page)) = response {
            top.add(host, &page.samples);
        }
    }
    top.hosts.sort_by_key(|load| load.host);
    top
}

pub(super) async fn local_load(reader: &Reader) -> Option<HostLoad> {
    let member = &reader.host.member;
    let query = SamplesQuery { after: Some(member.now_ms().saturating_sub(TOP_WINDOW_MS)), limit: None };
    let page = local_samples(reader.host.clone(), query).await.ok()?;
    let mut top = TopView::default();
    top.add(member.local_host_id(), &page.samples);
    top.hosts.pop()
}

async fn host_samples(reader: &Reader, host: HostId, query: SamplesQuery) -> Result<SamplePage, Problem> {
    let (fold, member) = (reader.host.member.current_fold(), &reader.host.member);
    if host == member.local_host_id() {
        return local_samples(reader.host.clone(), query).await;
    }
    let limit = query.limit.map(|limit| format!("&limit={limit}")).unwrap_or_default();
    let path = format!("/v1/hosts/{host}/samples?after={}{limit}", query.after.unwrap_or(0));
    member.peers().get_json(&fold, host, &path).await
}

pub async fn host_usage(reader: &Reader, name: &str, query: ChartQuery) -> Result<Chart, Problem> {
    let fold = reader.host.member.current_fold();
    let host = find::host(&fold.state, name)?;
    usage_chart(reader, ChartSubject::Host(host), Some(host), query).await
}

pub async fn vm_usage(reader: &Reader, name: &str, query: ChartQuery) -> Result<Chart, Problem> {
    let fold = reader.host.member.current_fold();
    let (id, vm) = reader.caller.authorized_vm(&fold.state, name)?;
    let host = vm.permit.map(|permit| permit.host).or_else(|| vm.last_exit.as_ref().map(|exit| exit.host));
    usage_chart(reader, ChartSubject::Vm(id), host, query).await
}

async fn local_samples(host: Arc<Host>, query: SamplesQuery) -> Result<SamplePage, Problem> {
    let (after, limit) =
        (query.after.unwrap_or(0), query.limit.unwrap_or(MAX_SAMPLES_PER_PAGE).min(MAX_SAMPLES_PER_PAGE) as usize);
    // A polling client is usually up to date, which needs no file access.
    let newest = host.latest_sample.borrow().clone();
    if newest.is_some_and(|newest| newest.id <= after) {
        return Ok(SamplePage::default());
    }
    let samples =
        read_samples(&host, &PAGE_READS, move |directory| ring::read(directory, after, limit, MAX_PAGE_BYTES)).await?;
    Ok(SamplePage { samples })
}

/// `at`: the host that has its samples.
async fn usage_chart(
    reader: &Reader,
    subject: ChartSubject,
    sampling_host: Option<HostId>,
    query: ChartQuery,
) -> Result<Chart, Problem> {
    let Reader { host, caller, .. } = reader;
    let member = &host.member;
    let minutes = query.minutes.unwrap_or(60);
    if !(1..=ChartQuery::MAX_MINUTES).contains(&minutes) {
        let message = format!("minutes must be 1 to {}, not {minutes}", ChartQuery::MAX_MINUTES);
        return Err(Problem::new(Code::BadRequest, message));
    }
    if minutes > ChartQuery::HOST_MINUTES {
        return host.warehouse.chart(member, HistoryQuery { of: subject, minutes }).await;
    }
    let Some(sampling_host) = sampling_host else { return Ok(Chart::default()) };
    let (vm, resource) = match subject {
        ChartSubject::Host(host) => (None, format!("hosts/{host}")),
        ChartSubject::Vm(vm) => (Some(vm), format!("vms/{vm}")),
    };
    // A request from another host is not forwarded again, even if the VM has migrated since.
    if sampling_host != member.local_host_id() && !matches!(caller, Caller::Host(_)) {
        let path = format!("/v1/{resource}/usage?minutes={minutes}");
        return member.peers().get_json(&member.current_fold(), sampling_host, &path).await;
    }
    let after = member.now_ms().saturating_sub(u64::from(minutes) * 60_000);
    read_samples(host, &CHART_READS, move |directory| Ok(chart::build(ring::since(directory, after)?, vm, minutes)))
        .await
}

/// Runs `read` on the sample directory of this host.
async fn read_samples<T: Send + 'static>(
    host: &Host,
    limit: &'static WorkLimit,
    read: impl FnOnce(&path::Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Problem> {
    let directory = host.samples_directory.clone();
    let result = limit.run_blocking(move || read(&directory)).await?;
    result.map_err(|error| Problem::new(Code::Internal, format!("the samples of this host cannot be read: {error}")))
}
