//! Projects and the owners of objects.

use serde_json::{Value, json};
use statemachine::ProjectId;

use super::{GeneratorContext, Sender, generators};
use crate::checks::tenants::named_objects;
use crate::kinds;

generators! { draw;
    "Project.Create" Admin 2 => {"name": draw.random_name("project"), "change": project_change(draw)};
    "Project.Change" Admin 5 => {"project": project(draw)?, "change": project_change(draw)};
    "Project.Remove" Admin 3 => {"project": project(draw)?};
    "Project.Assign" Admin 12 => {
        "objects": [draw.pick_named(named_objects(draw.state).into_iter())?],
        "project": (!draw.one_in(4)).then_some(project(draw)?),
    };
    "InProject" Tenant 40 => (in_project(draw)?);
}

pub(super) fn project(draw: &GeneratorContext<'_>) -> Option<ProjectId> {
    let created = draw.state.projects.iter().map(|(id, it)| (&it.name, *id));
    draw.pick_named(created.chain(draw.state.clusters.iter().map(|(id, it)| (&it.name, (*id).into()))))
}

/// Grants most shared objects, so that the project stays usable.
fn project_change(draw: &GeneratorContext<'_>) -> Value {
    let state = draw.state;
    let random_allow_list = |candidates: Vec<Value>, candidate_to_omit: Value| {
        let omitted = draw.one_in(3).then_some(candidate_to_omit);
        draw.maybe(Vec::from_iter(candidates.into_iter().filter(|it| Some(it) != omitted.as_ref())))
    };
    json!({
        "quota": super::hosts::quota(draw),
        "clusters": random_allow_list(state.clusters.iter().map(|it| json!(it.0)).collect(), json!(draw.cluster())),
        "domains": random_allow_list(state.domains.iter().map(|it| json!(it.0)).collect(), json!(draw.domain())),
        "repositories": random_allow_list(state.repositories.iter().map(|it| json!(it.0)).collect(), json!(draw.repository())),
        "networks": draw.maybe(Vec::from_iter((0..4).filter_map(|_| draw.network()))),
    })
}

fn in_project(draw: &GeneratorContext<'_>) -> Option<Value> {
    let inner = draw.pick(super::all().filter(|it| it.sender == Sender::Tenant && it.kind != "InProject"))?;
    // Only the networks of projects can overlap.
    let inner = if draw.one_in(8) { super::find("Traffic.OverlayCreate")? } else { inner };
    let project = draw.tenant_filter().map(|it| it.project).or(project(draw))?;
    let (kind, fields) = kinds::split(&kinds::build(inner.kind, (inner.fields)(draw)?).in_project(project));
    (kind == "InProject").then_some(fields)
}
