//! `quorate project ...`, and the global option `--project`.

use clap::ArgMatches;
use clap::parser::ValueSource;
use hostd_api::project::{ProjectAssign, ProjectBody, ProjectObjectName, ProjectView};
use hostd_api::read::{Item, List};
use hostd_client::client::Client;

use super::job::confirm;
use super::{Context, login};
use crate::args::{Cli, Command, ProjectCommand, ProjectObjectsArgs};
use crate::exit::Failure;
use crate::output;

const PATH: [&str; 2] = ["v1", "projects"];

pub(crate) async fn run(context: &Context, command: ProjectCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        ProjectCommand::List => output::show(*format, &list(client).await?),
        ProjectCommand::Show { name } => {
            output::show(*format, &client.get::<Item<ProjectView>>(&["v1", "projects", &name], &()).await?)
        }
        ProjectCommand::Create { name, settings } => {
            let response = client.post(&PATH, &settings.into_body(Some(name.clone()))).await?;
            confirm(context, &response, &format!("project {name} created"))?;
            output::advise(
                *format,
                &format!("add members with `quorate role grant admin --user USER --project {name}`"),
            );
            Ok(())
        }
        ProjectCommand::Set { name, rename, settings } => {
            let path = ["v1", "projects", &name];
            let body = settings.into_body(rename);
            if body == ProjectBody::default() {
                return Err(Failure::Usage("no change specified; see `quorate project set --help`".to_owned()));
            }
            confirm(context, &client.patch(&path, &body).await?, &format!("project {name} updated"))
        }
        ProjectCommand::Delete { name } => {
            confirm(context, &client.delete(&["v1", "projects", &name]).await?, &format!("project {name} deleted"))
        }
        ProjectCommand::Assign(ProjectObjectsArgs { name, objects }) => {
            let response = client.post(&["v1", "projects", &name, "objects"], &assignment(objects)).await?;
            confirm(
                context,
                &response,
                &format!("objects moved to project {name}; existing roles and backups are unchanged"),
            )
        }
        ProjectCommand::Release(ProjectObjectsArgs { name, objects }) => {
            let response = client.post(&["v1", "projects", &name, "objects", "release"], &assignment(objects)).await?;
            confirm(context, &response, &format!("objects released from project {name}"))
        }
    }
}

/// clap requires at least one object.
fn assignment(mut objects: Vec<ProjectObjectName>) -> ProjectAssign {
    let ProjectObjectName { kind, name } = objects.remove(0);
    ProjectAssign { kind, name, with: objects }
}

pub(crate) async fn list(client: &Client) -> Result<List<ProjectView>, Failure> {
    Ok(client.get(&PATH, &()).await?)
}

/// Clears `QUORATE_PROJECT` for a command that no project applies to, and rejects the option there.
pub(crate) fn check_option(cli: &mut Cli, matches: &ArgMatches) -> Result<(), Failure> {
    let is_unscoped = login::is_for_this_host(&cli.command)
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
pub(crate) async fn selected(client: &Client, name: Option<&str>) -> Result<Option<ProjectView>, Failure> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(client.get::<Item<ProjectView>>(&["v1", "projects", name], &()).await?.item))
}
