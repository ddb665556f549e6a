// The forms that add a repository and replace its S3 credentials.

import { useState } from "react";
import { CaField } from "../access/ca-field.tsx";
import { useDraft } from "../admin/draft.ts";
import { ResultDialog } from "../admin/result-dialog.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { NfsVersion } from "../storage/nfs-version.tsx";
import { repositoryPath } from "./backups.ts";
import { RecoverySheetDialog } from "./recovery-key.tsx";
import { Warnings } from "./warnings.tsx";

const FIELDS = {
  name: ["repository name", "name", "name-taken"],
  location: ["directory", "location", "S3 URL", "NFS server", "NFS path"],
  region: ["region"],
  ca: ["CA certificate"],
  proxy: ["proxy"],
};

export function AddRepositoryDialog(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [draft, bind] = useDraft({
    name: "",
    kind: "directory",
    path: "",
    version: "",
    url: "",
    region: "",
    id: "",
    secret: "",
    ca: "",
    proxy: "",
    exists: false,
    key: "",
  });
  const [added, setAdded] = useState<{ name: string; isNew: boolean; warnings: string[] } | null>(null);
  if (added?.isNew) return <RecoverySheetDialog name={added.name} warnings={added.warnings} close={dialogProps.close} />;
  if (added)
    return (
      <ResultDialog title={dialogProps.title} close={dialogProps.close}>
        <p role="status">{texts.repositoryAdded(added.name)}</p>
        <Warnings warnings={added.warnings} />
      </ResultDialog>
    );

  const [name, path, isS3, isNfs] = [draft.name.trim(), draft.path.trim(), draft.kind === "s3", draft.kind === "nfs"];
  const fileLocation = isNfs ? { nfs: { export: path, version: draft.version || null } } : { directory: path };
  const credentials = { access_key_id: draft.id.trim(), secret_access_key: draft.secret };
  const s3 = { url: draft.url.trim(), region: draft.region.trim() || null, credentials, ca: draft.ca.trim() || null };
  const body = { name, ...(isS3 ? { s3, proxy: draft.proxy.trim() || null } : fileLocation), ...(draft.exists && { key: draft.key }) };
  const requiredValues = [name, ...(isS3 ? [draft.url, draft.id, draft.secret] : [path]), ...(draft.exists ? [draft.key] : [])];
  const send = async (request: WriteRequest) => {
    const { warnings = [] } = await write<{ warnings?: string[] }>(request);
    if (draft.exists && warnings.length === 0) return undefined;
    setAdded({ name, isNew: !draft.exists, warnings });
    return STAY_OPEN;
  };
  return (
    <FormDialog
      {...dialogProps}
      request={requiredValues.every((text) => text.trim() !== "") ? { method: "POST", path: "/v1/repositories", body } : null}
      fields={FIELDS}
      send={send}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />
          <Choice label={catalog.storage.kind} {...bind("kind")} options={Object.entries(texts.kinds)} />
          {isS3 ? (
            <>
              <Field label={texts.url} {...bind("url")} help={texts.urlHelp} errorMessage={errorOf("location")} isRequired />
              <Field label={texts.region} {...bind("region")} placeholder="us-east-1" errorMessage={errorOf("region")} />
              <Field label={texts.accessKeyId} {...bind("id")} isRequired />
              <Field label={texts.secretAccessKey} {...bind("secret")} type="password" autoComplete="new-password" isRequired />
              <CaField {...bind("ca")} errorMessage={errorOf("ca")} />
              <Field label={texts.proxy} {...bind("proxy")} help={texts.proxyHelp} errorMessage={errorOf("proxy")} />
            </>
          ) : (
            <Field
              label={catalog.storage.path}
              {...bind("path")}
              help={isNfs ? texts.nfsHelp : texts.pathHelp}
              errorMessage={errorOf("location")}
              isRequired
            />
          )}
          {isNfs && <NfsVersion {...bind("version")} />}
          <Checkbox label={texts.existing} {...bind("exists")} help={texts.existingHelp} />
          {draft.exists && <Field label={texts.recoveryKey} {...bind("key")} isRequired />}
        </>
      )}
    </FormDialog>
  );
}

export function CredentialsDialog({ name, id, ...dialogProps }: DialogBaseProps & { name: string; id: string }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [draft, bind] = useDraft({ id, secret: "" });
  const credentials = { access_key_id: draft.id.trim(), secret_access_key: draft.secret };
  const request: WriteRequest = { method: "PATCH", path: repositoryPath(name), body: { credentials } };
  return (
    <FormDialog {...dialogProps} submitLabel={catalog.actions.save} skipDryRun request={draft.id.trim() && draft.secret ? request : null}>
      <p>{texts.credentialsHelp}</p>
      <Field label={texts.accessKeyId} {...bind("id")} isRequired />
      <Field label={texts.secretAccessKey} {...bind("secret")} type="password" autoComplete="new-password" isRequired />
    </FormDialog>
  );
}
