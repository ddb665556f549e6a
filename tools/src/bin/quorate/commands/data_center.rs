//! `quorate data-center ...`.

use hostd_api::data_center::{DataCenterBody, DataCenterChoice, DataCenterView};
use hostd_api::read::List;
use hostd_api::storage::DomainView;
use statemachine::ClusterId;
use statemachine::storage::DomainStatus;

use super::Context;
use super::job::confirm;
use crate::args::DataCenterCommand;
use crate::exit::Failure;
use crate::output;

/// The shared domain with the most free space in the data center of `cluster`, if the site has several data centers. A
/// host would choose one of its own, because the disks of a VM are created before its definition names the cluster.
pub(crate) async fn default_storage(context: &Context, cluster: ClusterId) -> Result<Option<String>, Failure> {
    let client = &context.client;
    let data_centers = client.get::<List<DataCenterView>>(&["v1", "data-centers"], &()).await?.items;
    if data_centers.len() <= 1 {
        return Ok(None);
    }
    let name = client.clusters().await?.items.into_iter().find(|it| it.id == cluster).map(|it| it.name);
    let own = data_centers.iter().find(|it| name.as_ref().is_some_and(|name| it.clusters.contains(name)));
    let domains = client.get::<List<DomainView>>(&["v1", "storage"], &()).await?.items.into_iter();
    let usable = domains.filter(|it| {
        it.status == DomainStatus::Active
            && it.place.only_host().is_none()
            && own.is_some_and(|own| own.storage.contains(&it.name))
    });
    Ok(usable.max_by_key(|it| it.space.map(|space| space.free_bytes)).map(|it| it.name))
}

pub(crate) async fn run(context: &Context, command: DataCenterCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        DataCenterCommand::Show { name } => super::listed::show::<DataCenterView>(context, &name).await,
        DataCenterCommand::List => {
            output::show(*format, &client.get::<List<DataCenterView>>(&["v1", "data-centers"], &()).await?)
        }
        DataCenterCommand::Create { name } => {
            let response = client.post(&["v1", "data-centers"], &DataCenterBody { name: name.clone() }).await?;
            confirm(context, &response, &format!("data center {name} created"))?;
            output::advise(*format, &format!("add a cluster with `quorate cluster create NAME --data-center {name}`"));
            Ok(())
        }
        DataCenterCommand::Set { data_center, add_storage: Some(domain), .. } => {
            let choice = DataCenterChoice { data_center: data_center.clone() };
            let response = client.put(&["v1", "storage", &domain, "data-center"], &choice).await?;
            confirm(context, &response, &format!("storage domain {domain} moved to data center {data_center}"))?;
            let next = format!(
                "run `quorate storage activate {domain}`, and move its VMs with `quorate vm set VM --cluster NAME`"
            );
            output::advise(*format, &next);
            Ok(())
        }
        DataCenterCommand::Set { data_center, rename, .. } => {
            let body = DataCenterBody { name: rename.unwrap_or_default() };
            let response = client.patch(&["v1", "data-centers", &data_center], &body).await?;
            confirm(context, &response, &format!("data center {data_center} renamed to {}", body.name))
        }
        DataCenterCommand::Delete { data_center } => {
            let response = client.delete(&["v1", "data-centers", &data_center]).await?;
            confirm(context, &response, &format!("data center {data_center} deleted"))
        }
    }
}
