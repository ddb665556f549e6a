//! `/v1/storage`: storage domains.

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::{domains, encryption};

routes! {
    tag: "storage";

    /// The storage domains that the caller may see.
    [FilteredRead, VmCreate, VmEdit, DiskManage]
    storage_list(reader, query: Query)
        => domains::list(&reader, &query).await?;

    /// Creates an empty storage domain through the receiving host. Storage that is not empty is rejected.
    [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    storage_add(writer, body: SecretBody(""))
        => domains::add(writer, body).await?;

    /// Imports a domain of another site or of oVirt, with all its contents. This may take minutes.
    [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    storage_imports_import(writer, body: SecretBody(""))
        => domains::import(writer, body).await?;

    /// One domain.
    [FilteredRead, VmCreate, VmEdit, DiskManage] { path_first: true }
    storage_show(reader, domain: Path, query: Query)
        => domains::show(&reader, &domain, &query).await?;

    /// Activates a domain, puts it into maintenance, detaches it, or changes its settings.
    [Create]
    storage_change(writer, domain: Path, body: SecretBody(&domain))
        => domains::change(&writer, &domain, body).await?;

    /// Deletes a domain and its disks from the site. The data on the storage is not touched.
    [Administer]
    storage_remove(writer, domain: Path, body: Body)
        => domains::remove(&writer, &domain, body).await?;

    /// Adds empty LUNs to a block domain.
    [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    storage_luns_extend(writer, domain: Path, body: Body)
        => domains::extend(&writer, &domain, body.luns).await?;

    /// Adds the space that the LUNs of a block domain have gained on the array. Fails if none has.
    [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    storage_grow(writer, domain: Path, _: Body)
        => domains::grow(&writer, &domain).await?;

    /// Replaces the portals of an iSCSI domain. Hosts log in to new ones; existing sessions stay.
    [Administer]
    storage_portals_set_portals(writer, domain: Path, body: Body)
        => domains::set_portals(&writer, &domain, body.portals).await?;

    /// Whether the domain's LUNs are reserved, and the registration of each host.
    [Read]
    storage_reservations(reader, domain: Path, query: Query)
        => domains::reservations(&reader, &domain, &query).await?;

    /// Turns the SCSI-3 persistent reservations of a block domain on or off. The release class `storage` needs them.
    [Administer]
    storage_reservations_set_reservations(writer, domain: Path, body: Body)
        => domains::set_reservations(&writer, &domain, body.enabled).await?;

    /// Whether the domain encrypts new disks, and which of its disks are encrypted.
    [Read]
    storage_encryption(reader, domain: Path, query: Query)
        => encryption::show_domain(&reader, &domain, &query).await?;

    /// Sets whether the disks that are created on the domain or moved to it are encrypted.
    [Administer]
    storage_encryption_set_encryption(writer, domain: Path, body: Body)
        => encryption::set_default(&writer, &domain, body.by_default).await?;

    /// Returns the key of the domain's encrypted volumes, and generates it if the domain has none.
    [Administer]
    storage_export_key(writer, domain: Path, _: EmptyBody)
        => encryption::export_key(&writer, &domain).await?;

    /// Supplies the key of an imported domain, or confirms that a copy of the key exists outside the site.
    ///
    /// Any other key than the one that the domain has is rejected.
    [Administer]
    storage_key_import_key(writer, domain: Path, body: SecretBody(&domain))
        => encryption::import_key(&writer, &domain, body).await?;

    /// Discovers the iSCSI targets that a portal offers to the receiving host.
    [Administer] { freshness: Some(Freshness::BestEffort) }
    iscsi_discoveries_discover(writer, body: Body)
        => domains::discover(&writer, body).await?;
}
