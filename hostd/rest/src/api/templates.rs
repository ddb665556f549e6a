//! `/v1/templates`, `/v1/clones` and `/v1/pools`.

use super::route::routes;
use crate::operations::templates;

routes! {
    tag: "templates";

    /// All versions of the templates that the caller may see.
    [FilteredRead, VmCreate]
    templates_list(reader, query: Query, paging: Paging) -> Untyped
        => paging.respond(templates::list(&reader, &query).await?).await?;

    /// Creates a template, or its next version. The response's `seq` is the job id.
    [ProjectWrite, TemplateManage]
    templates_create(writer, body: Body)
        => templates::create(&writer, body).await?;

    /// Deletes one version of a template. Its thin clones keep the layers that they need.
    [Create, TemplateManage]
    templates_remove(writer, template: Path)
        => templates::remove(&writer, &template).await?;

    /// Creates a VM from a template, a VM or a snapshot. The response's `seq` is the job id.
    [Create, VmCreate]
    clones_clone(writer, body: Body)
        => templates::clone(&writer, None, body).await?;

    /// Like `POST /v1/clones`, and creates the VM in this cluster.
    [Create, VmCreate]
    clusters_clones_clone_into(writer, cluster: Path, body: Body)
        => templates::clone(&writer, Some(&cluster), body).await?;

    /// The pools that the caller may see.
    [FilteredRead]
    pools(reader, query: Query)
        => templates::pools(&reader, &query).await?;

    /// Creates or changes a pool.
    [ProjectWrite]
    pools_set_pool(writer, pool: Path("Its name"), body: Body)
        => templates::set_pool(&writer, pool, body).await?;

    /// Deletes a pool. Its VMs remain as ordinary VMs.
    [ProjectWrite]
    pools_remove_pool(writer, pool: Path("Its name"))
        => templates::remove_pool(&writer, &pool).await?;

    /// Adds an existing VM to a pool, which grows if it is full.
    [Administer]
    pools_vms_add(writer, pool: Path("Its name"), body: Body)
        => templates::add_pool_vm(&writer, &pool, body).await?;

    /// Takes a free VM of a pool and starts it.
    ///
    /// The response's `id` is that of the VM. A user with only a role on the pool becomes the VM's operator.
    [Take]
    pools_take(writer, pool: Path("Its name"), _: EmptyBody)
        => templates::take_pool_vm(&writer, &pool).await?;

    /// The disks and NICs of a template.
    [FilteredRead, VmCreate]
    templates_devices(reader, template: Path("NAME, NAME@VERSION or id"), query: Query)
        => templates::devices(&reader, &template, &query).await?;
}
