//! `/v1/hosts/{host}/samples`, `/v1/top`, and `/usage` of hosts and VMs: the measurements of the last day. Any host
//! accepts the request and forwards it to the host that has the samples.

use hostd_api::chart::{Chart, ChartQuery};
use hostd_api::kernel_status::KernelStatus;
use hostd_api::sample::{SamplePage, SamplesQuery};
use hostd_api::top::TopView;

use super::route::routes;
use crate::operations::samples;

routes! {
    tag: "hosts";

    /// Samples of a host, oldest first, a page at a time.
    GET "/v1/hosts/{host}/samples" [Read]
    list(reader, host: Path, query: Query<SamplesQuery>) -> SamplePage
        => samples::list(&reader, &host, query).await?;

    /// A host's current link states, memory caches and five-minute load.
    GET "/v1/hosts/{host}/kernel-status" [Read]
    kernel_status(reader, host: Path) -> KernelStatus
        => samples::kernel_status(&reader, &host).await?;

    /// A host's recent resource usage as a time series, including the disk and NIC rates of all its guests.
    GET "/v1/hosts/{host}/usage" [Read]
    host_usage(reader, host: Path, query: Query<ChartQuery>) -> Chart
        => samples::host_usage(&reader, &host, query).await?;

    /// A VM's resource usage as a time series.
    ///
    /// Up to one day comes from its current host. Longer periods come from the data warehouse and cover all hosts.
    GET "/v1/vms/{vm}/usage" [Read] { tag: "vms" }
    vm_usage(reader, vm: Path, query: Query<ChartQuery>) -> Chart
        => samples::vm_usage(&reader, &vm, query).await?;

    /// The current resource usage of the hosts, and the VMs with the highest CPU usage.
    GET "/v1/top" [Read]
    top(reader) -> TopView
        => samples::top(&reader).await;
}
