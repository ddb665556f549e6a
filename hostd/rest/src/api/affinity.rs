//! `/v1/affinity-groups`.

use hostd_api::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::affinity;

routes! {
    tag: "site";

    /// Lists the affinity groups, with their current rule violations.
    GET "/v1/affinity-groups" [Read]
    list(reader, query: Query<ReadQuery>) -> List<AffinityGroupView>
        => affinity::list(&reader, &query).await?;

    /// Creates an affinity group. Rules that contradict those of other groups are rejected.
    POST "/v1/affinity-groups" [Administer]
    create(writer, body: Body<AffinityGroupCreate>) -> WriteResponse
        => affinity::create(&writer, body).await?;

    /// Changes the given fields of an affinity group.
    PATCH "/v1/affinity-groups/{group}" [Administer]
    change(writer, group: Path, body: Body<AffinityGroupPatch>) -> WriteResponse
        => affinity::change(&writer, &group, body).await?;

    /// Deletes an affinity group. Its VMs stay on their hosts.
    DELETE "/v1/affinity-groups/{group}" [Administer]
    remove(writer, group: Path) -> WriteResponse
        => affinity::remove(&writer, &group).await?;
}
