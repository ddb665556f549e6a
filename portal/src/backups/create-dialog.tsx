// The dialog that backs up a VM now.

import { useState } from "react";
import { FormDialog } from "../components/form-dialog.tsx";
import { Checkbox, Choice } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";

export function CreateBackupDialog({ vm, repositories, ...dialogProps }: DialogBaseProps & { vm: string; repositories: string[] }) {
  const texts = useCatalog().backups;
  const [repository, setRepository] = useState(repositories[0] ?? "");
  const [full, setFull] = useState(false);
  return (
    <FormDialog {...dialogProps} request={{ method: "POST", path: `/v1/vms/${vm}/backups`, body: { repository, full } }}>
      <p>{texts.backUpHelp}</p>
      <Choice label={texts.repository} value={repository} change={setRepository} of={repositories.map((name) => [name, name])} />
      <Checkbox label={texts.fullRead} value={full} change={setFull} means={texts.fullReadHelp} />
    </FormDialog>
  );
}
