//! `/v1/hosts/{host}/fence-devices` and `/v1/hosts/{host}/power`: fence devices and host power control.

use hostd_api::host::{FenceDeviceBody, FenceDevicePatch, FenceDeviceTestResult, PowerRequest};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::power;

routes! {
    tag: "hosts";

    /// Creates a fence device, or replaces the one with the same name.
    POST "/v1/hosts/{host}/fence-devices" [Administer]
    set_device(writer, host: Path, body: SecretBody<FenceDeviceBody>(&host)) -> WriteResponse
        => power::set_device(&writer, &host, body).await?;

    /// Changes the options or the order of a fence device, and keeps its secrets.
    PATCH "/v1/hosts/{host}/fence-devices/{device}" [Administer]
    change_device(writer, host: Path, device: Path("Its name"), body: Body<FenceDevicePatch>) -> WriteResponse
        => power::change_device(&writer, &host, &device, body).await?;

    /// Deletes a fence device.
    DELETE "/v1/hosts/{host}/fence-devices/{device}" [Administer]
    remove_device(writer, host: Path, device: Path("Its name")) -> WriteResponse
        => power::remove_device(&writer, &host, device).await?;

    /// Queries the power status from each fence device of the host, and switches nothing. A device that reports the
    /// running host as on becomes verified; one that reports it as off is no longer used for fencing.
    POST "/v1/hosts/{host}/fence-devices/test" [CheckedByOperation] { freshness: Some(Freshness::BestEffort) }
    test(requester, host: Path, _: Body<EmptyBody>) -> Vec<FenceDeviceTestResult>
        => power::test_devices(&requester, &host).await?;

    /// Powers a host off or on through its fence devices. The host's `power_order` shows the outcome.
    POST "/v1/hosts/{host}/power" [Administer, HostPower]
    switch(writer, host: Path, body: Body<PowerRequest>) -> WriteResponse
        => power::switch(&writer, &host, body).await?;
}
