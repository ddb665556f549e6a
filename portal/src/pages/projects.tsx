// The projects: one card each, with its quota and usage, what it may use, its members and its objects.

import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useEffect, useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { GrantDialog, RevokeDialog } from "../actions/role.tsx";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { QuotaUsage } from "../clusters/quotas.tsx";
import { Entries } from "../components/entries.tsx";
import { Facts, Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { pointInTime } from "../point-in-time.ts";
import { AssignDialog } from "../projects/assign-dialog.tsx";
import { ProjectDialog } from "../projects/dialog.tsx";
import { countObjects, GRANTS, projectPath, type ProjectView, setVisibleProjects } from "../projects/projects.ts";
import { byName } from "../search.ts";
import { RequestDialog, type RowAction } from "../storage/dialogs.tsx";
import { bindingOf, type RoleAssignment } from "../users.ts";

const ENTRIES_SHOWN = 8;

export function ProjectsPage() {
  const catalog = useCatalog();
  const texts = catalog.projects;
  const { value: projects, error } = useItem<ProjectView[]>("/v1/projects", countObjects);
  const [isCreating, setCreating] = useState(false);
  useEffect(() => {
    if (projects && pointInTime === null) setVisibleProjects(projects);
  }, [projects]);
  const create = (
    <ActionButton hideIfDenied onClick={() => setCreating(true)}>
      {texts.create}
    </ActionButton>
  );
  return (
    <Page title={texts.title} lead={texts.lead} actions={create}>
      {error && <RequestError error={error} />}
      <div className="cards clusters projects">
        {projects
          ?.toSorted((a, b) => byName(a.name, b.name))
          .map((project) => (
            <Card key={project.id} project={project} />
          ))}
      </div>
      {isCreating && <ProjectDialog title={texts.create} does={catalog.actions.create} project={null} close={() => setCreating(false)} />}
    </Page>
  );
}

function Card({ project }: { project: ProjectView }) {
  const catalog = useCatalog();
  const texts = catalog.projects;
  const rowActions: RowAction[] = [
    { text: catalog.actions.change, dialog: (props) => <ProjectDialog {...props} does={catalog.actions.save} project={project} /> },
    { text: texts.addMember, dialog: ({ close }) => <GrantDialog project={project.name} close={close} /> },
    { text: texts.assign, dialog: (props) => <AssignDialog {...props} project={project} /> },
    { text: texts.release, dialog: (props) => <AssignDialog {...props} project={project} isRelease /> },
    {
      text: catalog.actions.vm.delete,
      dialog: (props) => (
        <RequestDialog {...props} loses={texts.deleteHelp} writeRequest={{ method: "DELETE", path: projectPath(project) }} />
      ),
    },
  ];
  return (
    <section className="panel" aria-label={project.name}>
      <header>
        <h2>{project.name}</h2>
        <AdminMenu name={project.name} rowActions={rowActions} />
      </header>
      {project.description && <p>{project.description}</p>}
      <Facts of={GRANTS.map((grant) => [texts.grants[grant], project[grant].join(", ") || catalog.none])} />
      <h3>{catalog.clusters.quota}</h3>
      <QuotaUsage quota={project} />
      <h3>{texts.members}</h3>
      <Members members={project.members} />
      <h3>{texts.objects}</h3>
      <Entries
        of={{ value: project.objects, error: null }}
        none={catalog.none}
        text={({ name }) => name}
        limit={ENTRIES_SHOWN}
        isExpandable
      >
        {({ kind, id, name }) => (
          <li key={`${kind}/${id}`}>
            <span>{name}</span>
            <span className="aside">{texts.kinds[kind]}</span>
          </li>
        )}
      </Entries>
    </section>
  );
}

function Members({ members }: { members: RoleAssignment[] }) {
  const catalog = useCatalog();
  const texts = catalog.users;
  const [revoked, setRevoked] = useState<RoleAssignment | null>(null);
  const describe = (member: RoleAssignment) => texts.binding(bindingOf(member));
  return (
    <>
      <Entries of={{ value: members, error: null }} none={catalog.none} text={describe} limit={ENTRIES_SHOWN} isExpandable>
        {(member) => (
          <li key={describe(member)}>
            <span>{texts.who(bindingOf(member))}</span>
            <span className="aside">{texts.roleName(bindingOf(member).role)}</span>
            <ActionButton
              hideIfDenied
              variant="plain"
              icon={<RemoveIcon />}
              aria-label={`${texts.revoke}: ${describe(member)}`}
              onClick={() => setRevoked(member)}
            />
          </li>
        )}
      </Entries>
      {revoked && <RevokeDialog assignment={revoked} close={() => setRevoked(null)} />}
    </>
  );
}
