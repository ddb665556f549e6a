//! `/v1/storage`: storage domains.

use hostd_api::read::ReadQuery;
use hostd_api::storage::{
    DomainAdd, DomainEncryption, DomainEncryptionSet, DomainExtend, DomainFound, DomainGrow, DomainImport,
    DomainPassphrase, DomainPatch, DomainPortals, DomainRemove, DomainReservations, DomainReservationsSet, DomainView,
    IscsiDiscovery, IscsiTargets,
};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::{domains, encryption};

routes! {
    tag: "storage";

    /// The storage domains that the caller may see.
    GET "/v1/storage" [FilteredRead, VmCreate, VmEdit, DiskManage]
    list(reader, query: Query<ReadQuery>) -> List<DomainView>
        => domains::list(&reader, &query).await?;

    /// Creates an empty storage domain through the receiving host. Storage that is not empty is rejected.
    POST "/v1/storage" [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    add(writer, body: SecretBody<DomainAdd>("")) -> WriteResponse
        => domains::add(writer, body).await?;

    /// Imports a domain of another site or of oVirt, with all its contents. This may take minutes.
    POST "/v1/storage-imports" [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    import(writer, body: SecretBody<DomainImport>("")) -> DomainFound
        => domains::import(writer, body).await?;

    /// One domain.
    GET "/v1/storage/{domain}" [FilteredRead, VmCreate, VmEdit, DiskManage] { path_first: true }
    show(reader, domain: Path, query: Query<ReadQuery>) -> Item<DomainView>
        => domains::show(&reader, &domain, &query).await?;

    /// Activates a domain, puts it into maintenance, detaches it, or changes its settings.
    PATCH "/v1/storage/{domain}" [Create]
    change(writer, domain: Path, body: SecretBody<DomainPatch>(&domain)) -> WriteResponse
        => domains::change(&writer, &domain, body).await?;

    /// Deletes a domain and its disks from the site. The data on the storage is not touched.
    DELETE "/v1/storage/{domain}" [Administer]
    remove(writer, domain: Path, body: Body<DomainRemove>) -> WriteResponse
        => domains::remove(&writer, &domain, body).await?;

    /// Adds empty LUNs to a block domain.
    POST "/v1/storage/{domain}/luns" [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    extend(writer, domain: Path, body: Body<DomainExtend>) -> WriteResponse
        => domains::extend(&writer, &domain, body.luns).await?;

    /// Adds the space that the LUNs of a block domain have gained on the array. Fails if none has.
    POST "/v1/storage/{domain}/grow" [Administer] { freshness: Some(Freshness::LatestWithRetries) }
    grow(writer, domain: Path, _: Body<DomainGrow>) -> WriteResponse
        => domains::grow(&writer, &domain).await?;

    /// Replaces the portals of an iSCSI domain. Hosts log in to new ones; existing sessions stay.
    PUT "/v1/storage/{domain}/portals" [Administer]
    set_portals(writer, domain: Path, body: Body<DomainPortals>) -> WriteResponse
        => domains::set_portals(&writer, &domain, body.portals).await?;

    /// Whether the domain's LUNs are reserved, and the registration of each host.
    GET "/v1/storage/{domain}/reservations" [Read]
    reservations(reader, domain: Path, query: Query<ReadQuery>) -> Item<DomainReservations>
        => domains::reservations(&reader, &domain, &query).await?;

    /// Turns the SCSI-3 persistent reservations of a block domain on or off. The release class `storage` needs them.
    PUT "/v1/storage/{domain}/reservations" [Administer]
    set_reservations(writer, domain: Path, body: Body<DomainReservationsSet>) -> WriteResponse
        => domains::set_reservations(&writer, &domain, body.enabled).await?;

    /// Whether the domain encrypts new disks, and which of its disks are encrypted.
    GET "/v1/storage/{domain}/encryption" [Read]
    encryption(reader, domain: Path, query: Query<ReadQuery>) -> Item<DomainEncryption>
        => encryption::of_domain(&reader, &domain, &query).await?;

    /// Sets whether the disks that are created on the domain or moved to it are encrypted.
    PUT "/v1/storage/{domain}/encryption" [Administer]
    set_encryption(writer, domain: Path, body: Body<DomainEncryptionSet>) -> WriteResponse
        => encryption::set_default(&writer, &domain, body.by_default).await?;

    /// Returns the key of the domain's encrypted volumes, and generates it if the domain has none.
    POST "/v1/storage/{domain}/export-key" [Administer]
    export_key(writer, domain: Path, _: Body<EmptyBody>) -> DomainPassphrase
        => encryption::export_key(&writer, &domain).await?;

    /// Supplies the key of an imported domain, or confirms that a copy of the key exists outside the site.
    ///
    /// Any other key than the one that the domain has is rejected.
    PUT "/v1/storage/{domain}/key" [Administer]
    import_key(writer, domain: Path, body: SecretBody<DomainPassphrase>(&domain)) -> WriteResponse
        => encryption::import_key(&writer, &domain, body).await?;

    /// Discovers the iSCSI targets that a portal offers to the receiving host.
    POST "/v1/iscsi-discoveries" [Administer] { freshness: Some(Freshness::BestEffort) }
    discover(writer, body: Body<IscsiDiscovery>) -> IscsiTargets
        => domains::discover(&writer, body).await?;
}
