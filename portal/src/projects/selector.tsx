// Selects the project of this tab. A member of one project, and a site without projects, have nothing to select.

import { Choice } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { compareNames } from "../search.ts";
import { useCanViewSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { visibleProjects } from "./projects.ts";
import { selectedProject, selectProject } from "./selection.ts";

export function ProjectSelector() {
  const texts = useCatalog().projects;
  const names = useSignal(visibleProjects).map(({ name }) => name);
  const [canViewSite, selected] = [useCanViewSite(), selectedProject()];
  if (selected === null && names.length < (canViewSite ? 1 : 2)) return null;
  return (
    <div className="project-selector">
      <Choice
        label={texts.current}
        value={selected ?? ""}
        change={(name) => selectProject(name || null)}
        options={[["", texts.all], ...names.sort(compareNames).map((name) => [name, name] as const)]}
      />
    </div>
  );
}
