//! `/v1/hosts` and `/v1/spm`.

use super::route::routes;
use crate::operations::hosts;

routes! {
    tag: "hosts";

    /// All hosts of the site.
    [Read]
    hosts_list(reader, query: Query, paging: Paging) -> Untyped
        => paging.respond(hosts::list(&reader, &query).await?).await?;

    /// One host, by name or id.
    [Read]
    hosts_show(reader, host: Path, query: Query)
        => hosts::show(&reader, &host, &query).await?;

    /// The optional features of the host's kernel, with the consequence and the fix of each missing one.
    [Read]
    hosts_capabilities(reader, host: Path, query: Query)
        => hosts::capabilities(&reader, &host, &query).await?;

    /// The actions that the host allows now, and why the others are unavailable.
    [Read]
    hosts_actions(reader, host: Path)
        => hosts::actions(&reader, &host)?;

    /// Changes the given fields of a host.
    [Administer]
    hosts_change(writer, host: Path, body: Body)
        => hosts::change(&writer, &host, body).await?;

    /// Migrates or shuts down this host's guests before its shutdown. Repeat the request to see the remaining guests.
    [LocalRoot]
    drain(api, _: EmptyBody)
        => hosts::drain(&*api.host()?).await;

    /// Evacuates a host. It gets no new guests, and is in maintenance when the last one has left.
    [Administer, HostMaintenance]
    hosts_maintenance(writer, host: Path, _: EmptyBody)
        => hosts::enter_maintenance(&writer, &host).await?;

    /// Activates a host, so that it accepts guests again.
    [Administer, HostMaintenance]
    hosts_activate(writer, host: Path, _: EmptyBody)
        => hosts::activate(&writer, &host).await?;

    /// Activates a host and fails back the guests that were evacuated for its maintenance.
    [Administer, HostMaintenance]
    hosts_call_back(writer, host: Path, _: EmptyBody)
        => hosts::fail_back(&writer, &host).await?;

    /// Confirms that an unreachable host is powered off, so that its guests may start elsewhere.
    [Administer]
    hosts_fence(writer, host: Path, body: Body)
        => hosts::fence(&writer, &host, body).await?;

    /// Deletes a host, whose certificate is then rejected. It must be in maintenance and have no guests.
    [Administer]
    hosts_remove(writer, host: Path)
        => hosts::remove(&writer, &host).await?;

    /// Admits a machine that presents a join token, a signing request and its facts. Needs no other credentials.
    [CheckedByOperation]
    hosts_join(requester, body: Body)
        => hosts::join(&requester, body).await?;

    /// The current SPM.
    [Read]
    spm(reader, query: Query)
        => hosts::spm(&reader, &query).await?;
}
