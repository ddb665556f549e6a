//! `/v1/status`, `/v1/health`, site settings, and membership: `init`, `join`, `leave`.

use hostd_api::failover::{SiteFailoverBody, SiteFailoverView};
use hostd_api::health::{HostHealth, SiteHealth};
use hostd_api::read::ReadQuery;
use hostd_api::site::{InitRequest, JoinRequest, LeaveRequest, Membership, SitePatch, SiteUpgrade};
use hostd_api::status::Status;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::{health, site};

routes! {
    tag: "site";

    /// The status of this host, and its view of the cluster.
    GET "/v1/status" [ReadOrUnjoinedRoot]
    status(reader, api: Api) -> Status
        => site::status(api.process.config(), reader.as_ref())?;

    /// The alarms and load of all hosts, free storage, backup coverage and HA protection.
    ///
    /// The summary covers all projects. It is cached for 2 s, and for about 30 s on the largest sites.
    GET "/v1/health" [Read]
    summary(reader) -> SiteHealth
        => health::of_site(&reader).await?;

    /// The alarms and load of this host.
    GET "/v1/health/local" [Read]
    local(reader) -> HostHealth
        => health::of_this_host(&reader).await;

    /// Changes a site setting.
    PATCH "/v1/site" [Administer]
    change(writer, body: Body<SitePatch>) -> WriteResponse
        => site::change(&writer, body).await?;

    /// The failover profile of the site, and the times that are in effect for each host.
    GET "/v1/site/failover" [Read]
    failover(reader, query: Query<ReadQuery>) -> Item<SiteFailoverView>
        => site::failover(&reader, &query).await?;

    /// Sets the failover profile. Each host confirms `fast` in about 10 s. Needs feature level 13.
    PUT "/v1/site/failover" [Administer]
    set_failover(writer, body: Body<SiteFailoverBody>) -> WriteResponse
        => site::set_failover(&writer, body).await?;

    /// Upgrades the hosts one at a time, each with the command in its `hostd.toml`.
    POST "/v1/site/upgrade" [Administer]
    upgrade(writer, body: Body<SiteUpgrade>) -> WriteResponse
        => site::upgrade(&writer, body).await?;

    /// Cancels an upgrade for the hosts that it has not reached yet.
    DELETE "/v1/site/upgrade" [Administer]
    stop_upgrade(writer) -> WriteResponse
        => site::stop_upgrade(&writer).await?;

    /// This host becomes the first of a new site.
    POST "/v1/init" [LocalRoot]
    init(api, body: Body<InitRequest>) -> Membership
        => site::membership(&*api.process.clone().init(body.name).await?);

    /// This host joins a site, with a token that was created on one of its hosts.
    POST "/v1/join" [LocalRoot]
    join(api, body: Body<JoinRequest>) -> Membership
        => site::membership(&*api.process.clone().join(body.token).await?);

    /// As `/v1/join`, for a machine that only votes: it gets no guests, storage or keys.
    POST "/v1/join-witness" [LocalRoot]
    join_as_witness(api, body: Body<JoinRequest>) -> Membership
        => site::membership(&*api.process.clone().join_as_witness(body.token).await?);

    /// This host removes itself and sets its state aside. It must be in maintenance and hold no guest.
    POST "/v1/leave" [LocalRoot]
    leave(api, _: Body<LeaveRequest>) -> WriteResponse
        => api.process.clone().leave().await?.into();
}
