//! The tables of projects, and the owner in the tables of their objects.

use hostd_api::project::ProjectView;
use hostd_api::read::{Item, List};

use super::quotas::usage_cells;
use super::table::{or_dash, printable};
use super::{Show, Table, holder_and_object, name};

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
        let (project, mut fields) = (&self.item, Table::bare());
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
            let [holder, _] = holder_and_object(member);
            fields.field("member", format!("{holder} ({})", or_dash(member.role.as_ref())));
        }
        let mut objects = Table::with_header(&["KIND", "NAME"]);
        project.objects.iter().for_each(|it| objects.row(vec![name(&it.kind).replace('_', "-"), it.name.clone()]));
        if project.objects.is_empty() { fields.render() } else { format!("{}\n{}", fields.render(), objects.render()) }
    }
}

/// Extends a rendered list. The column comes last, so that scripts find the others in their places.
pub(crate) fn with_project_column<'a>(list: &str, owners: impl Iterator<Item = Option<&'a String>>) -> String {
    let mut cells = std::iter::once("PROJECT".to_owned()).chain(owners.map(or_dash));
    let mut table = Table::bare();
    list.lines().for_each(|line| table.row(vec![line.to_owned(), cells.next().unwrap_or_default()]));
    table.render()
}

/// Inserts a line after the first of the rendered `name: value` lines, aligned with it.
pub(crate) fn with_project_field(fields: &str, project: &str) -> String {
    let (first, rest) = fields.split_once('\n').unwrap_or((fields, ""));
    let width = first.split_once(':').map_or(0, |(_, value)| first.len() - value.trim_start().len());
    format!("{first}\n{:width$}{}\n{rest}", "project: ", printable(project))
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
