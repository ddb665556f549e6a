//! `show`, and the name check of `create`, for objects that the API serves only as a list.

use hostd_api::affinity::AffinityGroupView;
use hostd_api::backup::{BackupScheduleView, RepositorySettingsView, RepositoryView};
use hostd_api::cluster::ClusterView;
use hostd_api::data_center::DataCenterView;
use hostd_api::host_device::DeviceMappingView;
use hostd_api::instance_type::InstanceTypeView;
use hostd_api::inventory::QuotaView;
use hostd_api::read::{Item, List};
use hostd_api::role::CustomRoleView;
use hostd_api::routes::{self, Request};
use hostd_api::storage::{JobView, PoolView, TemplateView};
use hostd_api::token::TokenDetails;
use hostd_api::users::{DirectoryDetails, UserDetails};
use hostd_api::webhook::WebhookView;
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::names;

use crate::commands::Context;
use crate::exit::Failure;
use crate::output::{self, Tabular};

pub(crate) trait ListedObject: Serialize + DeserializeOwned {
    const NOUN: &'static str;
    const COMMAND: &'static str;

    fn list() -> Request<List<Self>>;

    /// The names and IDs that select the object, in order of precedence.
    fn keys(&self) -> Vec<String>;

    /// Of several objects with one name, the highest version is selected.
    fn version(&self) -> u32 {
        0
    }
}

macro_rules! listed {
    ($($view:ty: $noun:literal, $command:literal, $route:ident,
        |$it:ident| [$($key:expr),+] $(by $version:ident)?;)*) => {$(
        impl ListedObject for $view {
            const NOUN: &'static str = $noun;
            const COMMAND: &'static str = $command;

            fn list() -> Request<List<Self>> {
                routes::$route().without_query().decode_as()
            }

            fn keys(&self) -> Vec<String> {
                let $it = self;
                vec![$($key.to_string()),+]
            }

            $(fn version(&self) -> u32 {
                self.$version
            })?
        }
    )*};
}

listed! {
    AffinityGroupView: "affinity group", "affinity", affinity_groups_list, |it| [it.name, it.id];
    BackupScheduleView: "backup schedule", "backup schedule", backup_schedules_list_schedules, |it| [it.name];
    ClusterView: "cluster", "cluster", clusters_list, |it| [it.name, it.id];
    CustomRoleView: "custom role", "role custom", custom_roles_list, |it| [it.name];
    DataCenterView: "data center", "data-center", data_centers_list, |it| [it.name, it.id];
    DeviceMappingView: "device mapping", "device-mapping", device_mappings_list, |it| [it.name];
    DirectoryDetails: "directory", "directory", directories, |it| [it.directory.name];
    InstanceTypeView: "instance type", "instance-type", instance_types_list, |it| [it.name];
    JobView: "job", "job", jobs_list, |it| [it.id, format!("job-{}", it.id)];
    PoolView: "pool", "pool", pools, |it| [it.name];
    QuotaView: "cluster", "quota", quotas, |it| [it.cluster_name, it.cluster];
    RepositorySettingsView: "repository", "backup repository", repository_settings_list_settings, |it| [it.name];
    RepositoryView: "repository", "backup repository", repositories_list, |it| [it.name];
    TemplateView: "template", "template", templates_list,
        |it| [it.name, format!("{}@{}", it.name, it.version), it.id] by version;
    TokenDetails: "token", "token", tokens_list, |it| [it.token.id];
    UserDetails: "user", "user", users, |it| [it.user.name, it.user.name.to_string().trim_end_matches("@local")];
    WebhookView: "webhook", "webhook", webhooks_list, |it| [it.name];
}

/// A name in another case matches only if nothing matches exactly.
pub(crate) async fn find<T: ListedObject>(context: &Context, name: &str) -> Result<Item<T>, Failure> {
    let List { applied_seq, items } = context.client.call(T::list()).await?;
    let (exact_name, lowercase) = (names::to_nfc(name), names::to_nfc(&name.to_lowercase()));
    let ranked = items.into_iter().filter_map(|item| {
        let keys = item.keys();
        let index = keys.iter().position(|key| key.to_lowercase() == lowercase)?;
        Some(((keys[index] == exact_name, std::cmp::Reverse(index), item.version()), item))
    });
    let not_found =
        || Failure::NotFound(format!("{} {name} does not exist; see `quorate {} list`", T::NOUN, T::COMMAND));
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, item)| Item { applied_seq, item }).ok_or_else(not_found)
}

pub(crate) async fn show<T: ListedObject>(context: &Context, name: &str) -> Result<(), Failure>
where
    List<T>: Tabular,
{
    show_item(context, find::<T>(context, name).await?)
}

/// Prints the object's row of the list as `name: value` lines.
pub(crate) fn show_item<T: Serialize>(context: &Context, Item { applied_seq, item }: Item<T>) -> Result<(), Failure>
where
    List<T>: Tabular,
{
    let list = List { applied_seq, items: vec![item] };
    let fields = list.to_table().into_fields().render();
    output::print_result(context.format, &Item { applied_seq, item: &list.items[0] }, fields.trim_end())
}

/// For objects whose route creates or replaces, so that `create` does not overwrite one.
pub(crate) async fn check_name_unused<T: ListedObject>(context: &Context, name: &str) -> Result<(), Failure> {
    match find::<T>(context, name).await {
        Ok(_) => Err(Failure::OperationFailed(format!(
            "{} {name} already exists; choose another name, or change it with `quorate {} set`",
            T::NOUN,
            T::COMMAND
        ))),
        Err(Failure::NotFound(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}
