// The page of a project.

import { RevokeDialog } from "../actions/role.tsx";
import { write } from "../api.ts";
import { QuotaUsage } from "../clusters/quotas.tsx";
import { ObjectPage } from "../components/object-page.tsx";
import { Facts, Section } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { vmPage } from "../page-paths.ts";
import { projectActions } from "../projects/actions.tsx";
import { useProjects } from "../projects/membership.ts";
import { GRANT_KINDS, type ProjectObject, projectPath, type ProjectView } from "../projects/projects.ts";
import { PROJECTS_PAGE } from "../projects/selection.ts";
import { bindingOf } from "../users.ts";
import { AdminTable } from "../admin/admin-table.tsx";
import { useServerList } from "../components/table/server-list.ts";

export function ProjectPage({ name }: { name: string }) {
  const catalog = useCatalog();
  const texts = catalog.projects;
  return (
    <ObjectPage
      name={name}
      list={useProjects()}
      listPage={{ to: PROJECTS_PAGE, text: texts.title }}
      actions={(project) => projectActions(project, catalog)}
      tabs={(project) => [
        { text: catalog.objects.summary, content: <Summary project={project} /> },
        { id: "members", text: texts.members, count: project.members.length, content: <Members project={project} /> },
        { id: "objects", text: texts.objects, content: <Objects project={project} /> },
      ]}
    />
  );
}

function Summary({ project }: { project: ProjectView }) {
  const catalog = useCatalog();
  return (
    <>
      {project.description && <p>{project.description}</p>}
      <div className="columns">
        <Section title={catalog.objects.grants}>
          <Facts entries={GRANT_KINDS.map((grant) => [catalog.projects.grants[grant], project[grant].join(", ") || catalog.none])} />
        </Section>
        <Section title={catalog.clusters.quota}>
          <QuotaUsage quota={project} />
        </Section>
      </div>
    </>
  );
}

function Members({ project }: { project: ProjectView }) {
  const catalog = useCatalog();
  const texts = catalog.users;
  return (
    <AdminTable
      id="project-members"
      label={catalog.projects.members}
      rows={project.members}
      nameOf={(it) => texts.binding(bindingOf(it))}
      columns={[
        { title: catalog.columns.name, value: (it) => texts.who(bindingOf(it)) },
        { title: texts.role, value: (it) => texts.roleName(bindingOf(it).role), filter: true },
      ]}
      actions={(it) => [{ text: texts.revoke, dialog: ({ close }) => <RevokeDialog assignment={it} close={close} /> }]}
      bulk={[
        {
          text: texts.revoke,
          warning: texts.revokeHelp,
          run: (body) => write({ method: "POST", path: "/v1/role-assignments/revoke", body }),
        },
      ]}
    />
  );
}

function Objects({ project }: { project: ProjectView }) {
  const catalog = useCatalog();
  const texts = catalog.projects;
  return (
    <DataTable
      id="project-objects"
      label={texts.objects}
      rows={useServerList<ProjectObject>(`${projectPath(project)}/objects`)}
      keyOf={({ kind, id }) => `${kind}/${id}`}
      columns={[
        { key: "name", title: catalog.columns.name, value: (it) => it.name, href: (it) => it.kind === "vm" && vmPage(it.name) },
        { key: "kind", title: texts.kind, value: (it) => texts.kinds[it.kind], filter: Object.entries(texts.kinds) },
      ]}
    />
  );
}
