// Whether a storage domain encrypts new disks, and the export and import of its key.

import { useState } from "react";
import { write, type WriteRequest } from "../api.ts";
import { Checkbox, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { Facts } from "../components/page.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import { domainPath, type DomainView } from "./domain-view.ts";

type Props = DialogBaseProps & { domain: DomainView };

export function EncryptionDialog({ domain, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.storage;
  const path = `${domainPath(domain)}/encryption`;
  const current = useLiveResource<Schema<"DomainEncryption">>(path).value;
  const [edited, setEdited] = useState<boolean | null>(null);
  const byDefault = edited ?? current?.by_default ?? false;
  const joinNames = (names: readonly string[]) => names.join(", ") || catalog.none;
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={current && byDefault !== current.by_default ? { method: "PUT", path, body: { by_default: byDefault } } : null}
    >
      <Checkbox label={texts.encryptByDefault} value={byDefault} change={setEdited} help={texts.encryptByDefaultHelp} />
      {current?.is_key_missing && <p className="refused">{texts.keyIsMissing}</p>}
      {current?.needs_key_copy && !current.is_key_missing && <p className="refused">{texts.keyNeedsCopy}</p>}
      {current && (
        <Facts
          entries={[
            [texts.keyFingerprint, current.fingerprint ?? catalog.none],
            [texts.encryptionStatus.encrypted, joinNames(current.encrypted)],
            [texts.encryptionStatus.partial, joinNames(current.partial)],
            [texts.encryptionStatus.unencrypted, joinNames(current.unencrypted)],
          ]}
        />
      )}
    </FormDialog>
  );
}

export function ExportKeyDialog({ domain, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const save = async (request: WriteRequest) => {
    const { key } = await write<Schema<"DomainPassphrase">>(request);
    download(new Blob([`${key}\n`], { type: "text/plain" }), `${domain.name}.key`);
  };
  return (
    <FormDialog {...dialogProps} request={{ method: "POST", path: `${domainPath(domain)}/export-key`, body: {} }} skipDryRun send={save}>
      <p>{catalog.storage.exportKeyHelp}</p>
    </FormDialog>
  );
}

export function ImportKeyDialog({ domain, ...dialogProps }: Props) {
  const texts = useCatalog().storage;
  const [key, setKey] = useState("");
  return (
    <FormDialog {...dialogProps} request={key ? { method: "PUT", path: `${domainPath(domain)}/key`, body: { key } } : null} skipDryRun>
      <Field label={texts.domainKey} type="password" autoComplete="off" value={key} change={setKey} help={texts.importKeyHelp} autoFocus />
    </FormDialog>
  );
}
