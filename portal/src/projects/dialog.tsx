// The dialog that creates or edits a project.

import { useState } from "react";
import { FormDialog } from "../components/form-dialog.tsx";
import { useDraft } from "../admin/draft.ts";
import { Picker } from "../admin/picker.tsx";
import type { WriteRequest } from "../api.ts";
import { changedFields } from "../clusters/clusters.ts";
import { useLimitFields } from "../clusters/quotas.tsx";
import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { type GrantKind, GRANT_KINDS, projectPath, type ProjectView } from "./projects.ts";

const FIELDS = { name: ["project name", "name-taken"], description: ["description"] };
const LIST_PATHS = { clusters: "/v1/clusters", domains: "/v1/storage", networks: "/v1/networks", repositories: "/v1/repositories" };
const NO_QUOTA = { limits: { vcpus: null, memory_mib: null, storage_bytes: null }, usage: { vcpus: 0, memory_mib: 0, storage_bytes: 0 } };

type Draft = Pick<ProjectView, "name" | "description" | GrantKind>;

const EMPTY_DRAFT: Draft = { name: "", description: "", clusters: [], domains: [], networks: [], repositories: [] };

export function ProjectDialog({ project, ...dialogProps }: DialogBaseProps & { project: ProjectView | null }) {
  const catalog = useCatalog();
  const texts = catalog.projects;
  // Compare with the values at opening, so that saving does not revert another user's concurrent change.
  const [initial] = useState<Draft>(project ?? EMPTY_DRAFT);
  const [draft, bind] = useDraft(initial);
  const quota = useLimitFields(project ?? NO_QUOTA);
  const name = draft.name.trim();
  const body = { ...changedFields(initial, { ...draft, name }), ...(quota.changed && { limits: quota.changed }) };
  const request: WriteRequest = project
    ? { method: "PATCH", path: projectPath(project), body }
    : { method: "POST", path: "/v1/projects", body };
  const isReady = name !== "" && quota.isValid && Object.keys(body).length > 0;
  return (
    <FormDialog {...dialogProps} request={isReady ? request : null} fields={FIELDS}>
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />
          <Field label={texts.description} {...bind("description")} errorMessage={errorOf("description")} />
          <p className="aside">{texts.grantsHelp}</p>
          {GRANT_KINDS.map((grant) => (
            <GrantPicker key={grant} grant={grant} {...bind(grant)} />
          ))}
          {quota.fields}
        </>
      )}
    </FormDialog>
  );
}

function GrantPicker({ grant, ...props }: { grant: GrantKind; value: string[]; change: (names: string[]) => void }) {
  const texts = useCatalog().projects;
  const candidates = useLiveResource<{ name: string }[]>(LIST_PATHS[grant]).value ?? [];
  return <Picker label={texts.grants[grant]} options={candidates.map(({ name }) => name)} {...props} />;
}
