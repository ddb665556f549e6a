//! `/v1/projects`, and the query parameter `project` of all other routes.

use axum::http::request::Parts;
use hostd_api::problem::Code;
use hostd_api::project::PROJECT_PARAMETER;
use statemachine::ProjectId;

use super::failure::Failure;
use super::route::{Access, Route, routes};
use super::{Api, extract};
use crate::operations::{project_access, projects};

routes! {
    tag: "projects";

    /// The projects that the caller has a role on, without the built-in ones of clusters.
    [FilteredRead]
    projects_list(reader, query: Query)
        => projects::list(&reader, &query).await?;

    /// Creates a project. The response's `seq` is its id.
    [Administer]
    projects_create(writer, body: Body)
        => projects::create(&writer, body).await?;

    /// A project with its usage, members and objects.
    [FilteredRead]
    projects_show(reader, project: Path, query: Query)
        => projects::show(&reader, &project, &query).await?;

    /// Changes the name or the limits of a project, or what it may use.
    [Administer]
    projects_change(writer, project: Path, body: Body)
        => projects::change(&writer, &project, body).await?;

    /// Deletes a project that owns nothing, with its roles.
    [Administer]
    projects_remove(writer, project: Path)
        => projects::remove(&writer, &project).await?;

    /// The objects that a project owns.
    [FilteredRead]
    projects_objects_list(reader, project: Path, query: Query, paging: Paging) -> Untyped
        => paging.respond(projects::objects(&reader, &project, &query).await?).await?;

    /// Moves objects into a project.
    [Administer]
    projects_objects_assign(writer, project: Path, body: Body)
        => projects::assign(&writer, &project, body).await?;

    /// Returns objects of a project to their cluster or to the site.
    [Administer]
    projects_objects_release(writer, project: Path, body: Body)
        => projects::release(&writer, &project, body).await?;
}

/// Removes `project` from the query, because handlers reject unknown parameters, and resolves it.
pub(super) async fn take_project_parameter(
    route: &Route,
    parts: &mut Parts,
    api: &Api,
) -> Result<Option<ProjectId>, Failure> {
    let is_project = |pair: &&str| pair.split('=').next() == Some(PROJECT_PARAMETER);
    let query = parts.uri.query().unwrap_or_default();
    if !query.split('&').any(|pair| is_project(&pair)) {
        return Ok(None);
    }
    let invalid = || Failure::new(Code::BadRequest, "the parameter project must name exactly one project");
    let mut pairs: Vec<(String, String)> = extract::parse_query(&parts.uri)?;
    pairs.retain(|(key, _)| key == PROJECT_PARAMETER);
    let [(_, name)] = &pairs[..] else { return Err(invalid()) };
    parts.uri = extract::without_parameters(&parts.uri, &[PROJECT_PARAMETER])?;
    // A client with a stale selection must still be able to sign in and to find its projects.
    if ["/v1/session", "/v1/projects"].iter().any(|prefix| route.path.starts_with(prefix))
        || matches!(route.access, Access::Public(_) | Access::LocalRoot(_) | Access::ReadOrUnjoinedRoot(_))
    {
        return Ok(None);
    }
    let requester = extract::site_requester(parts, api)?;
    Ok(Some(project_access::resolve(requester, name).await?))
}
