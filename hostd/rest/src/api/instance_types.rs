//! `/v1/instance-types`.

use hostd_api::instance_type::{InstanceTypeBody, InstanceTypeView};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::instance_types;

routes! {
    tag: "vms";

    /// The built-in instance types and the site's own. A client copies the size of one into a VM's definition.
    GET "/v1/instance-types" [FilteredRead]
    list(reader, query: Query<ReadQuery>) -> List<InstanceTypeView>
        => instance_types::list(&reader, &query).await?;

    /// Creates an instance type.
    POST "/v1/instance-types/{name}" [Administer]
    create(writer, name: Path("The name, in any case"), body: Body<InstanceTypeBody>) -> WriteResponse
        => instance_types::set(&writer, name, true, body).await?;

    /// Changes the given fields of an instance type.
    PATCH "/v1/instance-types/{name}" [Administer]
    change(writer, name: Path("The name, in any case"), body: Body<InstanceTypeBody>) -> WriteResponse
        => instance_types::set(&writer, name, false, body).await?;

    /// Deletes an instance type. VMs keep their size.
    DELETE "/v1/instance-types/{name}" [Administer]
    remove(writer, name: Path("The name, in any case")) -> WriteResponse
        => instance_types::remove(&writer, name).await?;
}
