// Browses the guest's files in a backup, and downloads them.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useEffect, useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { ErrorText } from "../admin/error-text.tsx";
import { ResultDialog } from "../admin/result-dialog.tsx";
import { apiFetch } from "../api.ts";
import { Choice, Field } from "../components/field.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { type Backup, backupPath } from "./backups.ts";

type Directory = Schema<"BackupDirectory">;

/** Requests use a name as the guest has it. The page shows it without control and bidirectional characters. */
const printableName = (name: string) => name.replace(/[\p{Cc}\p{Cf}]/gu, "\uFFFD");

export function FilesDialog({ backup, title, close }: DialogBaseProps & { backup: Backup }) {
  const catalog = useCatalog();
  const texts = catalog.recovery;
  const [{ path, filesystem }, setLocation] = useState({ path: "/", filesystem: "" });
  const [pathInput, setPathInput] = useState(path);
  const [filesystems, setFilesystems] = useState<string[]>([]);
  const [listing, setListing] = useState<{ url: string; directory?: Directory; error?: Error }>({ url: "" });
  const [transfer, setTransfer] = useState<{ isRunning?: boolean; error?: Error }>({});
  const urlOf = (resource: string, path: string) =>
    `${backupPath(backup)}/${resource}?${new URLSearchParams({ path, ...(filesystem && { filesystem }) }).toString()}`;
  const url = urlOf("files", path);
  useEffect(() => {
    const controller = new AbortController();
    apiFetch(url, { signal: controller.signal, cache: "no-store" })
      .then(async (response) => {
        const directory = (await response.json()) as Directory;
        setFilesystems(directory.filesystems);
        setListing({ url, directory });
      })
      .catch((error: unknown) => controller.signal.aborted || setListing({ url, error: error as Error }));
    return () => controller.abort();
  }, [url]);

  const open = (path: string, selectedFilesystem = filesystem) => {
    setLocation({ path, filesystem: selectedFilesystem });
    setPathInput(path);
  };
  const childPath = (name: string) => `${path.replace(/\/+$/, "")}/${name}`;
  const save = (name: string) => {
    setTransfer({ isRunning: true });
    apiFetch(urlOf("file-content", childPath(name)), { cache: "no-store" })
      .then(async (response) => {
        const blob = await response.blob();
        download(blob, printableName(name) + (blob.type === "application/x-tar" ? ".tar" : ""));
        setTransfer({});
      })
      .catch((error: unknown) => setTransfer({ error: error as Error }));
  };
  const nameCell = ({ name, kind }: { name: string; kind: string }) =>
    kind === "directory" ? (
      <Button variant="link" isInline onClick={() => open(childPath(name))}>{`${printableName(name)}/`}</Button>
    ) : (
      printableName(name)
    );
  const { directory, error } = listing.url === url ? listing : { directory: undefined, error: undefined };
  return (
    <ResultDialog title={title} close={close} isWide>
      <form
        className="file-path"
        onSubmit={(event) => {
          event.preventDefault();
          open(pathInput);
        }}
      >
        {filesystems.length > 1 && (
          <Choice
            label={texts.filesystem}
            value={filesystem}
            change={(selectedFilesystem) => open("/", selectedFilesystem)}
            options={[["", texts.automatic], ...filesystems.map((it) => [it, printableName(it)] as const)]}
          />
        )}
        <Field label={texts.directory} value={pathInput} change={setPathInput} />
        <Button variant="secondary" type="submit">
          {texts.open}
        </Button>
        <Button variant="secondary" isAriaDisabled={path === "/"} onClick={() => open(path.replace(/\/[^/]*\/*$/, "") || "/")}>
          {texts.up}
        </Button>
      </form>
      {(transfer.isRunning ?? (!directory && !error)) && <p role="status">{catalog.backups.reading}</p>}
      {[error, transfer.error].map((it, index) => it && <ErrorText key={index} error={it} />)}
      {directory?.entries === null && <p>{texts.chooseFilesystem}</p>}
      {directory?.entries && (
        <DataTable
          id="backup-files"
          label={texts.directory}
          rows={directory.entries}
          empty={texts.emptyDirectory}
          columns={[
            { title: catalog.columns.name, value: (it) => printableName(it.name), cell: nameCell },
            { title: catalog.storage.size, value: (it) => it.kind === "file" && it.size_bytes, format: "bytes" },
            { title: catalog.columns.since, value: (it) => it.modified, format: "time" },
          ]}
          controls={({ name, kind }) => (
            <ActionButton
              variant="link"
              isInline
              aria-label={`${texts.download}: ${printableName(name)}`}
              disabledReason={kind === "other" && texts.specialFile}
              isAriaDisabled={transfer.isRunning === true}
              onClick={() => save(name)}
            >
              {texts.download}
            </ActionButton>
          )}
        />
      )}
    </ResultDialog>
  );
}
