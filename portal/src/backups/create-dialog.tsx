// The dialogs that back up a VM, a template or a disk now.

import { useState } from "react";
import { FormDialog } from "../components/form-dialog.tsx";
import { Checkbox, Choice } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { useRepositories } from "./backups.ts";

export function CreateBackupDialog({ vm, repositories, ...dialogProps }: DialogBaseProps & { vm: string; repositories: string[] }) {
  const texts = useCatalog().backups;
  const [repository, setRepository] = useState(repositories[0] ?? "");
  const [full, setFull] = useState(false);
  return (
    <FormDialog {...dialogProps} request={{ method: "POST", path: `/v1/vms/${vm}/backups`, body: { repository, full } }}>
      <p>{texts.backUpHelp}</p>
      <Choice label={texts.repository} value={repository} change={setRepository} options={repositories.map((name) => [name, name])} />
      <Checkbox label={texts.fullRead} value={full} change={setFull} help={texts.fullReadHelp} />
    </FormDialog>
  );
}

/** `path` is that of the template or the disk in the API. */
export function ObjectBackupDialog({ path, ...dialogProps }: DialogBaseProps & { path: string }) {
  const texts = useCatalog().backups;
  const { value, error } = useRepositories();
  const [chosen, setChosen] = useState<string | null>(null);
  const repositories = value?.map(({ name }) => name) ?? [];
  const repository = chosen ?? repositories[0];
  return (
    <FormDialog {...dialogProps} request={repository ? { method: "POST", path: `${path}/backups`, body: { repository } } : null}>
      <p>{texts.backUpObjectHelp}</p>
      {error && <RequestError error={error} />}
      {value?.length === 0 && <p className="refused">{texts.needsRepository}</p>}
      {repository && (
        <Choice label={texts.repository} value={repository} change={setChosen} options={repositories.map((name) => [name, name])} />
      )}
    </FormDialog>
  );
}
