// The dialog that restores a backup, and then shows the warnings of the response.

import { useEffect, useState } from "react";
import { Link } from "wouter";
import { useDraft } from "../admin/draft.ts";
import { ErrorText } from "../admin/error-text.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { Picker } from "../admin/picker.tsx";
import { ResultDialog } from "../admin/result-dialog.tsx";
import { readItem, write, type WriteRequest } from "../api.ts";
import { ClusterChoice } from "../clusters/choice.tsx";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useNetworkChoices } from "../networks/networks.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { useActiveDomains } from "../vms/fields.tsx";
import { type Backup, type BackupDetails, backupPath, shortId, useReadOnce } from "./backups.ts";
import { Warnings } from "./warnings.tsx";

type Mode = Schema<"RestoreMode">;

const MODES: readonly Mode[] = ["recreate", "copy", "overwrite", "lost"];
const FIELDS = { name: ["VM name", "name-taken"] };

/** The default mode is never `overwrite`, which destroys data. */
function initialDraft(backup: Backup) {
  const { vms } = site.value;
  const existing = vms.get(backup.vm_id) ?? [...vms.values()].find(({ name }) => name === backup.vm);
  const mode: Mode = existing ? "copy" : "recreate";
  const names: Record<Mode, string> = {
    recreate: backup.vm,
    copy: `${backup.vm}-restored`,
    overwrite: existing?.name ?? backup.vm,
    lost: existing?.name ?? backup.vm,
  };
  const networks: Record<string, string> = {};
  return {
    mode: mode as Mode,
    names,
    cluster: null as number | null,
    storage: "",
    networks,
    live: false,
    keepsTpm: false,
    allDisks: true,
    disks: [] as string[],
  };
}

/** True unless the host confirms that the backup has the VM's real state of its time; `null` until it responds. */
function useMayBeStale({ site, vm_id, repository, at }: Backup): boolean | null {
  const [mayBeStale, setMayBeStale] = useState<boolean | null>(null);
  useEffect(() => {
    const controller = new AbortController();
    const query = new URLSearchParams({ vm_id, repository, before: at }).toString();
    readItem<Schema<"BackupView">[]>(`/v1/newest-backup?${query}`, controller.signal).then(
      // A salvaged backup is never the newest, but has the site and the time of the damaged one.
      ([newest]) => setMayBeStale(newest?.site !== site || newest.at !== at),
      () => controller.signal.aborted || setMayBeStale(true),
    );
    return () => controller.abort();
  }, [site, vm_id, repository, at]);
  return mayBeStale;
}

export function RestoreDialog({ backup, ...dialogProps }: DialogBaseProps & { backup: Backup }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { value: details, error } = useReadOnce<BackupDetails>(backupPath(backup));
  const mayBeStale = useMayBeStale(backup);
  const [domains, siteNetworks] = [useActiveDomains() ?? [], useNetworkChoices() ?? []];
  const [initial] = useState(() => initialDraft(backup));
  const [draft, bind, update] = useDraft(initial);
  const [warnings, setWarnings] = useState<string[] | null>(null);

  const { mode, live } = draft;
  const [name, isOverwrite] = [draft.names[mode].trim(), mode === "overwrite"];
  if (warnings)
    return (
      <RestoreResult {...dialogProps} message={live ? catalog.drills.liveStarted(name) : texts.restoreStarted(name)} warnings={warnings} />
    );

  const devices = details?.disks.map(({ device }) => device) ?? [];
  const options = isOverwrite
    ? { disks: draft.allDisks ? [] : draft.disks }
    : mode === "lost"
      ? { storage: draft.storage || null }
      : {
          cluster: draft.cluster === null ? null : String(draft.cluster),
          storage: draft.storage || null,
          ...(mode === "copy" && draft.keepsTpm && { keep_tpm: true }),
          networks: Object.fromEntries(Object.entries(draft.networks).filter(([, network]) => network !== "")),
        };
  const request: WriteRequest = { method: "POST", path: `${backupPath(backup)}/restore`, body: { mode, name, live, ...options } };
  const isLoaded = details !== undefined && mayBeStale !== null;
  const isComplete = isLoaded && name !== "" && (!isOverwrite || draft.allDisks || draft.disks.length > 0);
  const send = async (request: WriteRequest) => {
    setWarnings((await write<Schema<"RestoreAnswer">>(request)).warnings);
    return STAY_OPEN;
  };
  return (
    // A dry run would start a worker process for each edit.
    <FormDialog
      {...dialogProps}
      submitLabel={isOverwrite ? texts.overwrite : dialogProps.submitLabel}
      isDestructive={isOverwrite}
      skipDryRun
      request={isComplete ? request : null}
      fields={FIELDS}
      send={send}
    >
      {(errorOf) => (
        <>
          <p>{texts.backupOf(backup.vm, format.fullDateTime(Date.parse(backup.at)))}</p>
          {backup.damaged && <p className="refused">{texts.damagedHelp}</p>}
          {backup.salvaged_from !== null && <p className="refused">{texts.salvagedHelp(shortId(backup.salvaged_from))}</p>}
          {mayBeStale && <p className="refused">{texts.staleHelp}</p>}
          <Choice label={texts.mode} {...bind("mode")} options={MODES.map((it) => [it, texts.modes[it]])} />
          <p className={isOverwrite ? "refused" : "aside"}>{texts.modeHelp[mode]}</p>
          <Field
            label={isOverwrite ? texts.vmToOverwrite : catalog.columns.name}
            value={draft.names[mode]}
            change={(text) => update({ names: { ...draft.names, [mode]: text } })}
            errorMessage={errorOf("name")}
            isRequired
          />
          <Checkbox label={catalog.drills.live} {...bind("live")} help={catalog.drills.liveHelp} />
          {mode === "copy" && <Checkbox label={catalog.vmForm.keepTpm} help={catalog.vmForm.keepTpmHelp} {...bind("keepsTpm")} />}
          {error && <ErrorText error={error} />}
          {!isLoaded && !error && <p role="status">{texts.reading}</p>}
          {details && isOverwrite && (
            <>
              <Checkbox label={texts.allDisks} {...bind("allDisks")} />
              {!draft.allDisks && <Picker label={catalog.storage.disks} options={devices} {...bind("disks")} />}
            </>
          )}
          {details && !isOverwrite && (
            <>
              {mode !== "lost" && <ClusterChoice {...bind("cluster")} emptyLabel={texts.asInBackup(details.cluster)} />}
              <Choice
                label={catalog.storage.domain}
                {...bind("storage")}
                options={[["", texts.mostFreeSpace], ...domains.map(({ name }) => [name, name] as const)]}
              />
              {[...new Set(mode === "lost" ? [] : details.networks)].map((savedNetwork) => (
                <Choice
                  key={savedNetwork}
                  label={texts.networkFor(savedNetwork)}
                  value={Object.hasOwn(draft.networks, savedNetwork) ? (draft.networks[savedNetwork] ?? "") : ""}
                  change={(network) => update({ networks: { ...draft.networks, [savedNetwork]: network } })}
                  options={[
                    ["", texts.asInBackup(savedNetwork)],
                    ...siteNetworks.filter(({ name }) => name !== savedNetwork).map(({ name }) => [name, name] as const),
                  ]}
                />
              ))}
            </>
          )}
        </>
      )}
    </FormDialog>
  );
}

export function ObjectRestoreDialog({ backup, ...dialogProps }: DialogBaseProps & { backup: Backup }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const domains = useActiveDomains() ?? [];
  const [draft, bind] = useDraft({ name: "", storage: "" });
  const [warnings, setWarnings] = useState<string[] | null>(null);

  const name = draft.name.trim();
  if (warnings) return <RestoreResult {...dialogProps} message={texts.objectRestoreStarted(name || backup.vm)} warnings={warnings} />;

  const body = { mode: name ? "copy" : "recreate", name: name || null, storage: draft.storage || null };
  const send = async (request: WriteRequest) => {
    setWarnings((await write<Schema<"RestoreAnswer">>(request)).warnings);
    return STAY_OPEN;
  };
  return (
    <FormDialog {...dialogProps} skipDryRun request={{ method: "POST", path: `${backupPath(backup)}/restore`, body }} send={send}>
      {backup.damaged && <p className="refused">{texts.damagedHelp}</p>}
      {backup.salvaged_from !== null && <p className="refused">{texts.salvagedHelp(shortId(backup.salvaged_from))}</p>}
      <Field label={texts.copyName} {...bind("name")} />
      <p className="aside">{texts.copyNameHelp}</p>
      <Choice
        label={catalog.storage.domain}
        {...bind("storage")}
        options={[["", texts.mostFreeSpace], ...domains.map(({ name }) => [name, name] as const)]}
      />
    </FormDialog>
  );
}

function RestoreResult({ title, close, message, warnings }: DialogBaseProps & { message: string; warnings: string[] }) {
  const texts = useCatalog().backups;
  return (
    <ResultDialog title={title} close={close}>
      <p role="status">{message}</p>
      <Warnings warnings={warnings} />
      <p>
        <Link href={TASKS_PAGE}>{texts.followRestore}</Link>
      </p>
    </ResultDialog>
  );
}
