//! `/v1/hosts/{host}/fence-devices` and `/v1/hosts/{host}/power`: fence devices and host power control.

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::power;

routes! {
    tag: "hosts";

    /// Creates a fence device, or replaces the one with the same name.
    [Administer]
    hosts_fence_devices_set_device(writer, host: Path, body: SecretBody(&host))
        => power::set_device(&writer, &host, body).await?;

    /// Changes the options or the order of a fence device, and keeps its secrets.
    [Administer]
    hosts_fence_devices_change_device(writer, host: Path, device: Path("Its name"), body: Body)
        => power::change_device(&writer, &host, &device, body).await?;

    /// Deletes a fence device.
    [Administer]
    hosts_fence_devices_remove_device(writer, host: Path, device: Path("Its name"))
        => power::remove_device(&writer, &host, device).await?;

    /// Queries the power status from each fence device of the host, and switches nothing. A device that reports the
    /// running host as on becomes verified; one that reports it as off is no longer used for fencing.
    [CheckedByOperation] { freshness: Some(Freshness::BestEffort) }
    hosts_fence_devices_test(requester, host: Path, _: EmptyBody)
        => power::test_devices(&requester, &host).await?;

    /// Powers a host off or on through its fence devices. The host's `power_order` shows the outcome.
    [Administer, HostPower]
    hosts_power_switch(writer, host: Path, body: Body)
        => power::switch_power(&writer, &host, body).await?;
}
