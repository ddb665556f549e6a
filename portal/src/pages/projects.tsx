// The list of projects, with the usage of their quotas.

import { write } from "../api.ts";
import { RESOURCES } from "../clusters/clusters.ts";
import { QuotaAmount } from "../clusters/quotas.tsx";
import { Page } from "../components/page.tsx";
import type { Column } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { projectPage } from "../page-paths.ts";
import { projectActions } from "../projects/actions.tsx";
import { ProjectDialog } from "../projects/dialog.tsx";
import { useProjects } from "../projects/membership.ts";
import { projectPath, type ProjectView } from "../projects/projects.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { AdminTable } from "../admin/admin-table.tsx";

export function ProjectsPage() {
  const catalog = useCatalog();
  const texts = catalog.projects;
  const createButton = (
    <DialogButton
      variant="primary"
      text={texts.create}
      dialog={(props) => <ProjectDialog {...props} submitLabel={catalog.actions.create} project={null} />}
    />
  );
  const usageColumns = RESOURCES.map((resource): Column<ProjectView> => ({
    title: catalog.clusters.resources[resource],
    value: (it) => it.usage[resource],
    cell: (it) => <QuotaAmount quota={it} resource={resource} />,
  }));
  return (
    <Page title={texts.title} subtitle={texts.lead} actions={createButton}>
      <AdminTable
        id="projects"
        label={texts.title}
        rows={useProjects()}
        columns={[
          { title: catalog.columns.name, value: (it) => it.name, href: (it) => projectPage(it.name) },
          { title: texts.members, value: (it) => it.members.length, format: "number" },
          ...usageColumns,
          { title: texts.description, value: (it) => it.description },
        ]}
        actions={(it) => projectActions(it, catalog)}
        bulk={[
          {
            text: catalog.actions.vm.delete,
            warning: texts.deleteHelp,
            run: (it) => write({ method: "DELETE", path: projectPath(it) }),
          },
        ]}
      />
    </Page>
  );
}
