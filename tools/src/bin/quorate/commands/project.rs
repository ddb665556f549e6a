//! `quorate project ...`, and the global option `--project`.
//!
//! No argument here may be called `project`, because clap would merge it with `--project`.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Subcommand};
use hostd_api::project::{ProjectAssign, ProjectBody, ProjectObjectName, ProjectView};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::update::QuotaPatch;
use hostd_client::client::Client;

use super::Context;
use crate::args::{ClearableValue, Cli, Command, parse_count, parse_memory_mib, parse_size};
use crate::commands::job::print_success;
use crate::commands::login;
use crate::commands::quota::{parse_limit, usage_cells};
use crate::commands::role::tables::principal_and_object;
use crate::exit::Failure;
use crate::output::{self, Show, Table, or_dash, printable, serialized_name};

#[derive(Debug, Subcommand)]
pub(crate) enum ProjectCommand {
    /// List projects with their usage and limits
    #[command(after_help = "Example:\n  quorate project list")]
    List,
    /// Show a project with its members and objects
    #[command(after_help = "Example:\n  quorate project show shop")]
    Show { name: String },
    /// Create a project; add members with `quorate role grant ROLE --project NAME`
    #[command(after_help = "Example:\n  quorate project create shop --cluster Default --domain data --vcpus 64")]
    Create {
        name: String,
        #[command(flatten)]
        settings: ProjectArgs,
    },
    /// Change a project; omitted options are kept, and a given list replaces the old one
    #[command(after_help = "Example:\n  quorate project set shop --network front --network back --memory 256GiB")]
    Set {
        name: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        #[command(flatten)]
        settings: ProjectArgs,
    },
    /// Delete a project that owns nothing
    #[command(after_help = "Example:\n  quorate project delete shop")]
    Delete { name: String },
    /// Move objects into a project
    ///
    /// A VM moves with its disks and floating IPs. Name other objects that use each other in one command.
    #[command(after_help = "Example:\n  quorate project assign shop vm/web1 security-group/web")]
    Assign(ProjectObjectsArgs),
    /// Return objects of a project to their cluster or to the site
    #[command(after_help = "Example:\n  quorate project release shop vm/web1")]
    Release(ProjectObjectsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ProjectArgs {
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Cluster that may run its VMs; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    cluster: Vec<String>,
    /// Storage domain that may hold its disks; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    domain: Vec<String>,
    /// Network that its VMs may use; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    network: Vec<String>,
    /// Backup repository that its members may use; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    repository: Vec<String>,
    /// Limit on the vCPUs of all VMs, or `none`
    #[arg(long, value_name = "N", value_parser = parse_count)]
    vcpus: Option<ClearableValue<u32>>,
    /// Limit on the memory of all VMs, or `none`
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_limit(text, parse_memory_mib))]
    memory: Option<ClearableValue<u64>>,
    /// Limit on the virtual size of all disks and snapshots, or `none`
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_limit(text, parse_size))]
    storage: Option<ClearableValue<u64>>,
}

impl ProjectArgs {
    pub(crate) fn into_body(self, name: Option<String>) -> ProjectBody {
        let optional_list = |names: Vec<String>| match names.as_slice() {
            [] => None,
            [only] if only.is_empty() => Some(Vec::new()),
            _ => Some(names),
        };
        let limits = QuotaPatch {
            vcpus: self.vcpus.map(|setting| setting.value().map(u64::from)),
            memory_mib: self.memory.map(ClearableValue::value),
            storage_bytes: self.storage.map(ClearableValue::value),
        };
        ProjectBody {
            name,
            description: self.description,
            limits: (limits != QuotaPatch::default()).then_some(limits),
            clusters: optional_list(self.cluster),
            domains: optional_list(self.domain),
            networks: optional_list(self.network),
            repositories: optional_list(self.repository),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ProjectObjectsArgs {
    /// The project
    pub name: String,
    /// KIND is vm, disk, template, pool, network, security-group, floating-ip or backup-schedule
    #[arg(required = true, value_name = "KIND/NAME", value_parser = parse_object)]
    pub objects: Vec<ProjectObjectName>,
}

fn parse_object(text: &str) -> Result<ProjectObjectName, String> {
    let (kind, name) = text.split_once('/').ok_or("expected KIND/NAME, such as vm/web1")?;
    let kind = serde_json::from_value(kind.replace('-', "_").into())
        .map_err(|_| format!("a project cannot own a {kind:?}; see --help for the kinds"))?;
    Ok(ProjectObjectName { kind, name: name.to_owned() })
}

pub(crate) async fn run(context: &Context, command: ProjectCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        ProjectCommand::List => output::show(*format, &list(client).await?),
        ProjectCommand::Show { name } => output::show(*format, &client.call(routes::projects_show(&name)).await?),
        ProjectCommand::Create { name, settings } => {
            let response = client.call(routes::projects_create(&settings.into_body(Some(name.clone())))).await?;
            print_success(context, &response, &format!("project {name} created"))?;
            output::advise(
                *format,
                &format!("add members with `quorate role grant admin --user USER --project {name}`"),
            );
            Ok(())
        }
        ProjectCommand::Set { name, rename, settings } => {
            let body = settings.into_body(rename);
            if body == ProjectBody::default() {
                return Err(Failure::Usage("no change specified; see `quorate project set --help`".to_owned()));
            }
            print_success(
                context,
                &client.call(routes::projects_change(&name, &body)).await?,
                &format!("project {name} updated"),
            )
        }
        ProjectCommand::Delete { name } => print_success(
            context,
            &client.call(routes::projects_remove(&name)).await?,
            &format!("project {name} deleted"),
        ),
        ProjectCommand::Assign(ProjectObjectsArgs { name, objects }) => {
            let response = client.call(routes::projects_objects_assign(&name, &assignment(objects))).await?;
            print_success(
                context,
                &response,
                &format!("objects moved to project {name}; existing roles and backups are unchanged"),
            )
        }
        ProjectCommand::Release(ProjectObjectsArgs { name, objects }) => {
            let response = client.call(routes::projects_objects_release(&name, &assignment(objects))).await?;
            print_success(context, &response, &format!("objects released from project {name}"))
        }
    }
}

/// clap requires at least one object.
fn assignment(mut objects: Vec<ProjectObjectName>) -> ProjectAssign {
    let ProjectObjectName { kind, name } = objects.remove(0);
    ProjectAssign { kind, name, with: objects }
}

pub(crate) async fn list(client: &Client) -> Result<List<ProjectView>, Failure> {
    Ok(client.call(routes::projects_list()).await?)
}

/// Clears `QUORATE_PROJECT` for a command that no project applies to, and rejects the option there.
pub(crate) fn check_project_option(cli: &mut Cli, matches: &ArgMatches) -> Result<(), Failure> {
    let is_unscoped = login::is_local_only_command(&cli.command)
        || matches!(
            cli.command,
            Command::Project(_) | Command::Web { .. } | Command::Login(_) | Command::Logout | Command::Context(_)
        );
    if is_unscoped && cli.project.take().is_some() && matches.value_source("project") == Some(ValueSource::CommandLine)
    {
        return Err(Failure::Usage("--project does not apply to this command; omit it".to_owned()));
    }
    Ok(())
}

/// Reads the project of `--project`.
pub(crate) async fn fetch_selected(client: &Client, name: Option<&str>) -> Result<Option<ProjectView>, Failure> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(client.call(routes::projects_show(name)).await?.item))
}

fn dash_if_empty(text: &str) -> String {
    or_dash((!text.is_empty()).then_some(text))
}

impl Show for List<ProjectView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "VCPUS", "MEMORY", "STORAGE", "DESCRIPTION"]);
        for project in &self.items {
            let [vcpus, memory, storage] = usage_cells(&project.usage, &project.limits);
            table.row(vec![project.name.clone(), vcpus, memory, storage, dash_if_empty(&project.description)]);
        }
        table.sorted().render()
    }
}

impl Show for Item<ProjectView> {
    fn table(&self) -> String {
        let (project, mut fields) = (&self.item, Table::without_header());
        let [vcpus, memory, storage] = usage_cells(&project.usage, &project.limits);
        fields.field("name", &project.name);
        fields.field("id", project.id);
        fields.field("description", dash_if_empty(&project.description));
        fields.field("vcpus", vcpus);
        fields.field("memory", memory);
        fields.field("storage", storage);
        fields.field("clusters", dash_if_empty(&project.clusters.join(", ")));
        fields.field("domains", dash_if_empty(&project.domains.join(", ")));
        fields.field("networks", dash_if_empty(&project.networks.join(", ")));
        fields.field("repositories", dash_if_empty(&project.repositories.join(", ")));
        for member in &project.members {
            let [holder, _] = principal_and_object(member);
            fields.field("member", format!("{holder} ({})", or_dash(member.role.as_ref())));
        }
        let mut objects = Table::with_header(&["KIND", "NAME"]);
        project
            .objects
            .iter()
            .for_each(|it| objects.row(vec![serialized_name(&it.kind).replace('_', "-"), it.name.clone()]));
        if project.objects.is_empty() { fields.render() } else { format!("{}\n{}", fields.render(), objects.render()) }
    }
}

/// Extends a rendered list. The column comes last, so that scripts find the others in their places.
pub(crate) fn with_project_column<'a>(list: &str, owners: impl Iterator<Item = Option<&'a String>>) -> String {
    let mut cells = std::iter::once("PROJECT".to_owned()).chain(owners.map(or_dash));
    let mut table = Table::without_header();
    list.lines().for_each(|line| table.row(vec![line.to_owned(), cells.next().unwrap_or_default()]));
    table.render()
}

/// Inserts a line after the first of the rendered `name: value` lines, aligned with it.
pub(crate) fn with_project_field(fields: &str, project: &str) -> String {
    let (first_line, rest) = fields.split_once('\n').unwrap_or((fields, ""));
    let width = first_line.split_once(':').map_or(0, |(_, value)| first_line.len() - value.trim_start().len());
    format!("{first_line}\n{:width$}{}\n{rest}", "project: ", printable(project))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_is_aligned_with_the_rest_of_the_table() {
        let shop = "shop".to_owned();
        let list = with_project_column("NAME  NOTE\n웹    x\ndb\n", [Some(&shop), None].into_iter());
        assert_eq!(list, "NAME  NOTE  PROJECT\n웹    x     shop\ndb          -\n");
        let fields = with_project_field("name:      a:b\nobserved:  up\n", &shop);
        assert_eq!(fields, "name:      a:b\nproject:   shop\nobserved:  up\n");
    }
}
