// The actions of a project, in its row and on its page.

import { GrantDialog } from "../actions/role.tsx";
import type { Catalog } from "../i18n/index.ts";
import { confirmedAction } from "../admin/admin-table.tsx";
import type { RowAction } from "../storage/dialogs.tsx";
import { AssignDialog } from "./assign-dialog.tsx";
import { ProjectDialog } from "./dialog.tsx";
import { projectPath, type ProjectView } from "./projects.ts";

export function projectActions(project: ProjectView, catalog: Catalog): RowAction[] {
  const texts = catalog.projects;
  return [
    { text: catalog.actions.change, dialog: (props) => <ProjectDialog {...props} submitLabel={catalog.actions.save} project={project} /> },
    { text: texts.addMember, dialog: ({ close }) => <GrantDialog project={project.name} close={close} /> },
    { text: texts.assign, dialog: (props) => <AssignDialog {...props} project={project} /> },
    { text: texts.release, dialog: (props) => <AssignDialog {...props} project={project} isRelease /> },
    confirmedAction(catalog.actions.vm.delete, texts.deleteHelp, { method: "DELETE", path: projectPath(project) }, { isDestructive: true }),
  ];
}
