//! `/v1/disks`. Uploads and downloads are in [`super::content`].

use axum::Json;

use super::route::routes;
use crate::operations::disks;

routes! {
    tag: "disks";

    /// The disks that the caller may see, by name.
    [FilteredRead, VmCreate, VmEdit, DiskManage]
    disks_list(reader, query: Query, paging: Paging) -> Untyped
        => paging.stream(disks::list(&reader, &query).await?).await?;

    /// Creates an empty disk, a copy, or a disk for an upload. The response's `seq` is the job id.
    [Create, DiskManage]
    disks_create(writer, body: Body)
        => disks::create(&writer, body).await?;

    /// One disk.
    [FilteredRead, VmCreate, VmEdit, DiskManage] {
        path_first: true,
        response_note: "A disk with layers on several domains also has `split_over`, the names of those domains.",
    }
    disks_show(reader, disk: Path, query: Query) -> Untyped
        => Json(disks::show(&reader, &disk, &query).await?);

    /// Whether the disk and its snapshots are encrypted.
    [FilteredRead, VmCreate, VmEdit, DiskManage] { path_first: true }
    disks_encryption(reader, disk: Path, query: Query)
        => crate::operations::encryption::show_disk(&reader, &disk, &query).await?;

    /// Renames a disk, or changes its settings.
    [Create, DiskManage]
    disks_change(writer, disk: Path, body: Body)
        => disks::change(&writer, &disk, body).await?;

    /// Deletes a disk that is not in use.
    [Create, DiskManage]
    disks_remove(writer, disk: Path)
        => disks::remove(&writer, &disk).await?;

    /// Deletes a detached disk, and removes it from the snapshots that have it.
    ///
    /// These snapshots lose their memory. One that has no other disk is deleted.
    [ProjectWrite]
    disks_with_snapshots_remove_with_snapshots(writer, disk: Path)
        => disks::remove_with_snapshots(&writer, &disk).await?;

    /// Enlarges a disk, even while its guest runs.
    [Create, DiskManage]
    disks_resize(writer, disk: Path, body: Body)
        => disks::resize(&writer, &disk, body).await?;

    /// Frees the space of the zeros in the top layer of a stopped disk. Its content does not change.
    [Create, DiskManage]
    disks_sparsify(writer, disk: Path, _: EmptyBody)
        => disks::sparsify(&writer, &disk).await?;

    /// Moves a disk and its snapshots to another domain, even while its guest runs.
    [Create]
    disks_move_relocate(writer, disk: Path, body: Body)
        => disks::relocate(&writer, &disk, body).await?;

    /// Exposes a disk's volumes as files or devices on the receiving host for five minutes, for tools such as \
    /// `qemu-img`.
    [Administer]
    disks_paths(writer, disk: Path, _: EmptyBody)
        => disks::paths(&writer, &disk).await?;

    /// Converts a VM's writable image files to disks on a domain. The files must be on the receiving host.
    [Administer]
    vms_adopt(writer, vm: Path, body: Body)
        => disks::adopt(&writer, &vm, body).await?;
}
