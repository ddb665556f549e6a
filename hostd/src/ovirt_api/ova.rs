//! Passes the tasks on OVA files to the operations, which have no route in `/v1`.

use hostd_api::Problem;
use ovirt::OvaTask;

use super::backend::Client;
use crate::operations::access::{RequestScope, WriteAccess};
use crate::operations::ova::{self, OvaImport};

pub(super) async fn run(client: &Client, task: OvaTask) -> Result<String, Problem> {
    let permit = client.requester(RequestScope::default())?.authorize_write(WriteAccess::Administer)?;
    let writer = permit.into_writer(Some(client.address), None, [0; 32], false);
    match task {
        OvaTask::CheckExport { directory, filename } => {
            ova::check_export(&writer, &directory, &filename).await.map(|()| String::new())
        }
        OvaTask::Export { vm, directory, filename } => ova::export(&writer, &vm, &directory, &filename).await,
        OvaTask::Import { path, name, cluster, storage } => {
            ova::import(&writer, &OvaImport { path, name, cluster, storage }).await
        }
    }
}
