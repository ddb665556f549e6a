//! Events that other programs write to the log.

use hostd_api::external_event::ExternalEventBody;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find, storage};
use statemachine::command::{ExternalEvent, InventoryCommand};

use super::Writer;

pub async fn record(writer: &Writer, body: ExternalEventBody) -> Result<WriteResponse, Problem> {
    let event = writer.resolve(|state| {
        Ok(ExternalEvent {
            origin: body.origin.clone(),
            custom_id: body.custom_id,
            severity: body.severity,
            message: body.message.clone(),
            vm: body.vm.as_deref().map(|name| find::vm(state, name)).transpose()?,
            host: body.host.as_deref().map(|name| find::host(state, name)).transpose()?,
            cluster: body.cluster.as_deref().map(|name| find::cluster(state, name)).transpose()?,
            data_center: body.data_center.as_deref().map(|name| find::data_center(state, name)).transpose()?,
            domain: body.domain.as_deref().map(|name| storage::find::domain(state, name)).transpose()?,
            template: body.template.as_deref().map(|name| storage::find::template(state, name)).transpose()?,
        })
    });
    let event = Box::new(event.await?);
    writer.write(InventoryCommand::ExternalEventRecord { event }.into()).await
}
