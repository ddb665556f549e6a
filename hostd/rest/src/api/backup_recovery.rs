//! The site's own backup, and standby VMs.

use super::route::routes;
use crate::operations::backups::{site, standbys};

routes! {
    tag: "backups";

    /// The status of the site's own backup in each repository.
    [Read]
    site_backup_show_site_backup(reader, query: Query)
        => site::status(&reader, &query).await?;

    /// Verifies the site's own backup, and uploads the latest changes now.
    [Administer]
    site_backup_back_up_site(writer)
        => site::request(&writer).await?;

    /// Turns on the schedules, pools, webhooks and backups of a restored site.
    [Administer]
    site_resume_resume_site(writer)
        => site::resume(&writer).await?;

    /// The VMs that can fail over to or from this site.
    [Read]
    standbys_list_standbys(reader, query: Query, paging: Paging) -> Untyped
        => paging.respond(standbys::list(&reader, &query).await?).await?;

    /// Keeps standby copies of VMs of another site, or changes their settings.
    [Administer]
    standbys_add_standbys(writer, body: Body)
        => standbys::add(&writer, body).await?;

    /// Lets the other sites of a repository copy VMs of this site, and take them over.
    [Administer]
    standbys_enable_enable_standbys(writer, body: Body)
        => standbys::enable(&writer, body).await?;

    /// Ends the replication of VMs of this site.
    [Administer]
    standbys_disable_disable_standbys(writer, body: Body)
        => standbys::disable(&writer, body).await?;

    /// Moves VMs to this site. A planned failover has ended when their state is `primary`.
    [Administer]
    standbys_failover_fail_over(writer, body: Body)
        => standbys::failover(&writer, body).await?;

    /// Cancels planned failovers, on either site.
    [Administer]
    standbys_cancel_cancel_failover(writer, body: Body)
        => standbys::cancel(&writer, body).await?;

    /// Confirms that no other site has taken over a VM, so that VMs start although the claims cannot be read.
    [Administer]
    standbys_unblock_unblock_standbys(writer)
        => standbys::unblock(&writer).await?;

    /// Where each standby VM would start after an unplanned failover. Changes nothing.
    [Read]
    standbys_rehearsal_rehearse_failover(reader)
        => standbys::simulate_failover(&reader).await?;
}
