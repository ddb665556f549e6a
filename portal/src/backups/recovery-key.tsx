// The recovery sheet of a repository, and the confirmation and rotation of its key.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useEffect, useState } from "react";
import { ErrorText } from "../admin/error-text.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { ResultDialog } from "../admin/result-dialog.tsx";
import { apiFetch, write, type WriteRequest } from "../api.ts";
import { Command } from "../components/command.tsx";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Field } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { locationOf, repositoryPath } from "./backups.ts";
import { Warnings } from "./warnings.tsx";

type RecoveryKey = Schema<"RecoveryKey">;

interface Props {
  name: string;
  close: () => void;
}

function locationOptions(location: Schema<"RepositoryLocation">): string {
  if ("directory" in location) return `--directory ${shellQuote(location.directory.path)}`;
  if ("nfs" in location) {
    const { export: path, version } = location.nfs;
    return `--nfs ${shellQuote(path)}${version ? ` --nfs-version ${version}` : ""}`;
  }
  const { url, region, access_key_id, ca } = location.s3;
  const credentials = `--access-key-id ${shellQuote(access_key_id)} --secret-key-file SECRET_FILE`;
  return `--s3 ${shellQuote(url)} --region ${shellQuote(region)} ${credentials}${ca ? " --s3-ca-file CA_FILE" : ""}`;
}

/** The text of `quorate backup repository key`. It is not translated, because `--key-file` looks for the line `Recovery key:`. */
function sheetText({ site, repository, key }: RecoveryKey): string {
  const { name, location } = repository;
  const options = locationOptions(location);
  const restic = "nfs" in location ? "MOUNT_POINT" : shellQuote(locationOf(repository));
  return `Recovery sheet of the backup repository ${name}

Location: ${locationOf(repository)}
Recovery key: ${key}

Anyone with this key and access to the location can read every backup, and every secret of the site. Without the key,
nothing can be restored after the site is lost. To rebuild the site, save this sheet as a file on a new host and run:

  quorate site restore ${options} --site ${site} --key-file SHEET_FILE

To restore single VMs on another site:

  quorate backup repository import ${shellQuote(name)} ${options} --key-file SHEET_FILE
  quorate backup list
  quorate backup restore VM

Without Quorate, the key is the password for \`restic --repo ${restic}\`.
The file /README in each backup has the commands that restore a disk.
`;
}

export function RecoverySheetDialog({ name, close, warnings = [] }: Props & { warnings?: readonly string[] }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [{ sheet, error }, setResult] = useState<{ sheet?: RecoveryKey; error?: Error }>({});
  const [isConfirming, setConfirming] = useState(false);
  useEffect(() => {
    // `no-store` keeps the key out of the browser's disk cache.
    apiFetch(`${repositoryPath(name)}/key`, { cache: "no-store" })
      .then(async (response) => setResult({ sheet: (await response.json()) as RecoveryKey }))
      .catch((error: unknown) => setResult({ error: error as Error }));
  }, [name]);
  if (isConfirming) return <ConfirmKeyDialog name={name} close={close} />;
  const buttons = sheet && (
    <>
      <Button
        variant="secondary"
        onClick={() => download(new Blob([sheetText(sheet)], { type: "text/plain" }), `${name}-recovery-sheet.txt`)}
      >
        {texts.downloadSheet}
      </Button>
      <Button variant="secondary" onClick={() => setConfirming(true)}>
        {texts.confirmKey}
      </Button>
    </>
  );
  return (
    <ResultDialog title={texts.sheetOf(name)} close={close} buttons={buttons}>
      <Warnings warnings={warnings} />
      {error && <ErrorText error={error} />}
      {!error && !sheet && <p role="status">{catalog.admin.waiting}</p>}
      {sheet && (
        <>
          <p>{texts.sheetHelp}</p>
          <Facts
            entries={[
              [texts.location, locationOf(sheet.repository)],
              [texts.recoveryKey, <Command key="key" line={sheet.key} />],
            ]}
          />
          <p className="aside">{texts.sheetWarning}</p>
        </>
      )}
    </ResultDialog>
  );
}

export function RotateKeyDialog({ name, ...dialogProps }: DialogBaseProps & Props) {
  const texts = useCatalog().backups;
  const [isRotated, setRotated] = useState(false);
  if (isRotated) return <RecoverySheetDialog name={name} close={dialogProps.close} />;
  const send = async (request: WriteRequest) => {
    await write(request);
    setRotated(true);
    return STAY_OPEN;
  };
  return (
    <FormDialog {...dialogProps} request={{ method: "POST", path: `${repositoryPath(name)}/rotate-key` }} send={send}>
      <p>{texts.rotateKeyHelp}</p>
    </FormDialog>
  );
}

export function ConfirmKeyDialog({ name, close }: Props) {
  const texts = useCatalog().backups;
  const [key, setKey] = useState("");
  return (
    <FormDialog
      title={`${texts.confirmKey}: ${name}`}
      submitLabel={texts.confirmKey}
      close={close}
      skipDryRun
      request={key.trim() === "" ? null : { method: "PATCH", path: repositoryPath(name), body: { key } }}
      fields={{ key: ["bad-request"] }}
    >
      {(errorOf) => (
        <>
          <p>{texts.confirmHelp}</p>
          <Field label={texts.recoveryKey} value={key} change={setKey} errorMessage={errorOf("key")} isRequired autoFocus />
        </>
      )}
    </FormDialog>
  );
}
