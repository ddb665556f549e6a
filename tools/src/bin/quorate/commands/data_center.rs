//! `quorate data-center ...`.

use hostd_api::data_center::{DataCenterBody, DataCenterChoice, DataCenterView};
use hostd_api::read::List;

use super::Context;
use super::job::confirm;
use crate::args::DataCenterCommand;
use crate::exit::Failure;
use crate::output;

pub async fn run(context: &Context, command: DataCenterCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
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
