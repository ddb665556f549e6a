//! `/v1/data-centers`, and the data center of a storage domain.

use hostd_api::data_center::{DataCenterBody, DataCenterChoice, DataCenterView};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::data_centers;

routes! {
    tag: "site";

    /// The data centers that the caller may see.
    GET "/v1/data-centers" [FilteredRead]
    list(reader, query: Query<ReadQuery>) -> List<DataCenterView>
        => data_centers::list(&reader, &query).await?;

    /// Creates an empty data center.
    POST "/v1/data-centers" [Administer]
    create(writer, body: Body<DataCenterBody>) -> WriteResponse
        => data_centers::create(&writer, body.name).await?;

    /// Renames a data center.
    PATCH "/v1/data-centers/{data_center}" [Administer]
    rename(writer, data_center: Path, body: Body<DataCenterBody>) -> WriteResponse
        => data_centers::rename(&writer, &data_center, body.name).await?;

    /// Deletes a data center that has no clusters or storage domains, with its roles.
    DELETE "/v1/data-centers/{data_center}" [Administer]
    remove(writer, data_center: Path) -> WriteResponse
        => data_centers::remove(&writer, &data_center).await?;

    /// Moves a detached storage domain to another data center.
    PUT "/v1/storage/{domain}/data-center" [Administer] { tag: "storage" }
    move_domain(writer, domain: Path, body: Body<DataCenterChoice>) -> WriteResponse
        => data_centers::move_domain(&writer, &domain, &body.data_center).await?;
}
