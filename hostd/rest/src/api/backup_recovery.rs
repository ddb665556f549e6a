//! The site's own backup, and standby VMs.

use hostd_api::backup::{
    FailoverPrediction, SiteBackupStatus, StandbyAdd, StandbyFailover, StandbySelection, StandbyView,
};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::backups::{site, standbys};

routes! {
    tag: "backups";

    /// The status of the site's own backup in each repository.
    GET "/v1/site/backup" [Read]
    show_site_backup(reader, query: Query<ReadQuery>) -> Item<SiteBackupStatus>
        => site::status(&reader, &query).await?;

    /// Verifies the site's own backup, and uploads the latest changes now.
    POST "/v1/site/backup" [Administer]
    back_up_site(writer) -> WriteResponse
        => site::request(&writer).await?;

    /// Turns on the schedules, pools, webhooks and backups of a restored site.
    POST "/v1/site/resume" [Administer]
    resume_site(writer) -> WriteResponse
        => site::resume(&writer).await?;

    /// The VMs that can fail over to or from this site.
    GET "/v1/standbys" [Read]
    list_standbys(reader, query: Query<ReadQuery>, paging: Paging<StandbyView>) -> DocumentedAs(List<StandbyView>)
        => paging.respond(standbys::list(&reader, &query).await?).await?;

    /// Keeps standby copies of VMs of another site, or changes their settings.
    POST "/v1/standbys" [Administer]
    add_standbys(writer, body: Body<StandbyAdd>) -> WriteResponse
        => standbys::add(&writer, body).await?;

    /// Lets the other sites of a repository copy VMs of this site, and take them over.
    POST "/v1/standbys/enable" [Administer]
    enable_standbys(writer, body: Body<StandbyAdd>) -> WriteResponse
        => standbys::enable(&writer, body).await?;

    /// Ends the replication of VMs of this site.
    POST "/v1/standbys/disable" [Administer]
    disable_standbys(writer, body: Body<StandbySelection>) -> WriteResponse
        => standbys::disable(&writer, body).await?;

    /// Moves VMs to this site. A planned failover has ended when their state is `primary`.
    POST "/v1/standbys/failover" [Administer]
    fail_over(writer, body: Body<StandbyFailover>) -> WriteResponse
        => standbys::failover(&writer, body).await?;

    /// Cancels planned failovers, on either site.
    POST "/v1/standbys/cancel" [Administer]
    cancel_failover(writer, body: Body<StandbySelection>) -> WriteResponse
        => standbys::cancel(&writer, body).await?;

    /// Confirms that no other site has taken over a VM, so that VMs start although the claims cannot be read.
    POST "/v1/standbys/unblock" [Administer]
    unblock_standbys(writer) -> WriteResponse
        => standbys::unblock(&writer).await?;

    /// Where each standby VM would start after an unplanned failover. Changes nothing.
    GET "/v1/standbys/rehearsal" [Read]
    rehearse_failover(reader) -> List<FailoverPrediction>
        => standbys::rehearse(&reader).await?;
}
