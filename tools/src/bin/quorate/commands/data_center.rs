//! `quorate data-center ...`.

use clap::Subcommand;
use hostd_api::data_center::{DataCenterBody, DataCenterChoice, DataCenterView};
use hostd_api::read::List;
use hostd_api::routes;
use statemachine::ClusterId;
use statemachine::storage::DomainStatus;

use super::Context;
use crate::commands::job::print_success;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, or_dash};

#[derive(Debug, Subcommand)]
pub(crate) enum DataCenterCommand {
    /// List data centers with their clusters, storage domains and SPM
    #[command(after_help = "Example:\n  quorate data-center list")]
    List,
    /// Show a data center
    #[command(after_help = "Example:\n  quorate data-center show Default")]
    Show { name: String },
    /// Create an empty data center
    #[command(
        after_help = "Example:\n  quorate data-center create east && quorate cluster create lab --data-center east"
    )]
    Create { name: String },
    /// Rename a data center, or move a detached storage domain into it
    #[command(
        after_help = "Examples:\n  quorate data-center set Default --rename west\n  quorate data-center set east --add-storage data"
    )]
    #[command(group = clap::ArgGroup::new("change").required(true))]
    Set {
        data_center: String,
        /// New name
        #[arg(long, group = "change", value_name = "NAME")]
        rename: Option<String>,
        /// Move this detached storage domain into the data center
        #[arg(long, group = "change", value_name = "DOMAIN")]
        add_storage: Option<String>,
    },
    /// Delete a data center that has no clusters or storage domains, with its roles
    #[command(after_help = "Example:\n  quorate data-center delete east")]
    Delete { data_center: String },
}

/// The shared domain with the most free space in the data center of `cluster`, if the site has several data centers. A
/// host would choose one of its own, because the disks of a VM are created before its definition names the cluster.
pub(crate) async fn default_storage(context: &Context, cluster: ClusterId) -> Result<Option<String>, Failure> {
    let client = &context.client;
    let data_centers = client.call(routes::data_centers_list()).await?.items;
    if data_centers.len() <= 1 {
        return Ok(None);
    }
    let cluster_name =
        client.call(routes::clusters_list()).await?.items.into_iter().find(|it| it.id == cluster).map(|it| it.name);
    let data_center = data_centers
        .iter()
        .find(|it| cluster_name.as_ref().is_some_and(|cluster_name| it.clusters.contains(cluster_name)));
    let domains = client.call(routes::storage_list()).await?.items.into_iter();
    let usable = domains.filter(|it| {
        it.status == DomainStatus::Active
            && it.place.local_host().is_none()
            && data_center.is_some_and(|data_center| data_center.storage.contains(&it.name))
    });
    Ok(usable.max_by_key(|it| it.space.map(|space| space.free_bytes)).map(|it| it.name))
}

pub(crate) async fn run(context: &Context, command: DataCenterCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        DataCenterCommand::Show { name } => listed::show::<DataCenterView>(context, &name).await,
        DataCenterCommand::List => output::show(*format, &client.call(routes::data_centers_list()).await?),
        DataCenterCommand::Create { name } => {
            let response = client.call(routes::data_centers_create(&DataCenterBody { name: name.clone() })).await?;
            print_success(context, &response, &format!("data center {name} created"))?;
            output::advise(*format, &format!("add a cluster with `quorate cluster create NAME --data-center {name}`"));
            Ok(())
        }
        DataCenterCommand::Set { data_center, add_storage: Some(domain), .. } => {
            let choice = DataCenterChoice { data_center: data_center.clone() };
            let response = client.call(routes::storage_data_center_move_domain(&domain, &choice)).await?;
            print_success(context, &response, &format!("storage domain {domain} moved to data center {data_center}"))?;
            let advice = format!(
                "run `quorate storage activate {domain}`, and move its VMs with `quorate vm set VM --cluster NAME`"
            );
            output::advise(*format, &advice);
            Ok(())
        }
        DataCenterCommand::Set { data_center, rename, .. } => {
            let body = DataCenterBody { name: rename.unwrap_or_default() };
            let response = client.call(routes::data_centers_rename(&data_center, &body)).await?;
            print_success(context, &response, &format!("data center {data_center} renamed to {}", body.name))
        }
        DataCenterCommand::Delete { data_center } => {
            let response = client.call(routes::data_centers_remove(&data_center)).await?;
            print_success(context, &response, &format!("data center {data_center} deleted"))
        }
    }
}

impl Tabular for List<DataCenterView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "ID", "HOSTS", "SPM", "CLUSTERS", "STORAGE DOMAINS"]);
        let joined = |names: &[String]| or_dash((!names.is_empty()).then(|| names.join(", ")));
        for DataCenterView { id, name, clusters, storage, hosts, spm } in &self.items {
            table.row(vec![
                name.clone(),
                id.to_string(),
                hosts.to_string(),
                or_dash(spm.as_ref()),
                joined(clusters),
                joined(storage),
            ]);
        }
        table.internal_column("ID").sorted()
    }
}
