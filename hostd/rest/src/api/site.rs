//! `/v1/status`, `/v1/health`, site settings, and membership: `init`, `join`, `leave`.

use super::route::routes;
use crate::operations::{health, site};

routes! {
    tag: "site";

    /// The status of this host, and its view of the cluster.
    [ReadOrUnjoinedRoot]
    status(reader, api: Api)
        => site::status(api.process.config(), reader.as_ref())?;

    /// The alarms and load of all hosts, free storage, backup coverage and HA protection.
    ///
    /// The summary covers all projects. It is cached for 2 s, and for about 30 s on the largest sites.
    [Read]
    health_summary(reader)
        => health::site_health(&reader).await?;

    /// The alarms and load of this host.
    [Read]
    health_local(reader)
        => health::local_host_health(&reader).await;

    /// Changes a site setting.
    [Administer]
    site_change(writer, body: Body)
        => site::change(&writer, body).await?;

    /// The failover profile of the site, and the times that are in effect for each host.
    [Read]
    site_failover(reader, query: Query)
        => site::failover(&reader, &query).await?;

    /// Sets the failover profile. Each host confirms `fast` in about 10 s.
    [Administer]
    site_failover_set_failover(writer, body: Body)
        => site::set_failover(&writer, body).await?;

    /// Upgrades the hosts one at a time, each with the command in its `hostd.toml`.
    [Administer]
    site_upgrade(writer, body: Body)
        => site::upgrade(&writer, body).await?;

    /// Cancels an upgrade for the hosts that it has not reached yet.
    [Administer]
    site_upgrade_stop_upgrade(writer)
        => site::stop_upgrade(&writer).await?;

    /// This host becomes the first of a new site.
    [LocalRoot]
    init(api, body: Body)
        => site::membership(&*api.process.clone().init(body.name).await?);

    /// This host joins a site, with a token that was created on one of its hosts.
    [LocalRoot]
    join(api, body: Body)
        => site::membership(&*api.process.clone().join(body.token).await?);

    /// As `/v1/join`, for a machine that only votes: it gets no guests, storage or keys.
    [LocalRoot]
    join_witness_join_as_witness(api, body: Body)
        => site::membership(&*api.process.clone().join_as_witness(body.token).await?);

    /// This host removes itself and sets its state aside. It must be in maintenance and hold no guest.
    [LocalRoot]
    leave(api, _: Body)
        => api.process.clone().leave().await?.into();
}
