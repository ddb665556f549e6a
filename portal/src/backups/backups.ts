// The types and paths of backups, and the hook that lists the backups in repositories.

import { useEffect, useRef, useState } from "react";
import { readItem } from "../api.ts";
import { type EventView, useLog } from "../events.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { useCanViewSite } from "../session.ts";
import { Signal, useSignal } from "../signal.ts";

export type Backup = Schema<"LedgerEntryView">;
export type BackupDetails = Schema<"BackupDetails">;
export type BackupSchedule = Schema<"BackupScheduleView">;
export type BackupTask = Schema<"BackupTaskView">;
export type Repository = Schema<"RepositoryView">;
export type RepositorySettings = Schema<"RepositorySettingsView">;

export const SETTINGS_PATH = "/v1/repository-settings";

export const repositoryPath = (name: string) => `/v1/repositories/${encodeURIComponent(name)}`;
export const backupPath = ({ repository, id }: Backup) => `${repositoryPath(repository)}/backups/${id}`;

export const useSchedules = () => useLiveResource<BackupSchedule[]>("/v1/backup-schedules");
export const useRepositories = () => useLiveResource<Repository[]>("/v1/repositories");

/** `settingsOf` finds nothing for the members of a project, who may not read the settings. */
export function useRepositorySettings() {
  const { value, error } = useLiveResource<RepositorySettings[]>(useCanViewSite() ? SETTINGS_PATH : null);
  return { settingsOf: (repository: string) => value?.find(({ name }) => name === repository), error };
}

/** Reads `path` only once, because each read of a repository starts a worker process on the host. */
export function useReadOnce<T>(path: string | null): { value?: T; error?: Error } {
  const [result, setResult] = useState<{ path?: string; value?: T; error?: Error }>({});
  useEffect(() => {
    if (path === null) return undefined;
    const controller = new AbortController();
    readItem<T>(path, controller.signal).then(
      (value) => setResult({ path, value }),
      (error: unknown) => controller.signal.aborted || setResult({ path, error: error as Error }),
    );
    return () => controller.abort();
  }, [path]);
  return result.path === path ? result : {};
}

/** The ledger also lists the backups whose data is gone. */
export const isPresentBackup = ({ missing, removed }: Backup) => !missing && removed === null;

/** As restic shortens it. */
export const shortId = (id: string) => id.slice(0, 8);

/** As `restic --repo` takes it, except for NFS, which restic cannot mount. */
export function locationOf({ location }: Repository): string {
  if ("nfs" in location) return location.nfs.export;
  return "s3" in location ? `s3:${location.s3.url}` : location.directory.path;
}

/** Counts the backups that this page has deleted. `BackupDeleted` precedes the deletion, so a read that it starts can be too early. */
export const completedDeletions = new Signal(0);

const RELOAD_EVENT_KINDS = [
  "BackupCompleted",
  "ObjectBackupCompleted",
  "BackupDeleted",
  "BackupAnnotated",
  "BackupsCopied",
  "RepositoryReadabilityChanged",
  "RepositoryMaintained",
  "RepositoryDefined",
].join();
/** The pause after a read is this multiple of its duration, because a large site completes backups continuously. */
const RELOAD_DELAY_PER_READ_TIME = 2;

interface Listing {
  /** Newest first; `null` until loaded. */
  backups: Backup[] | null;
  errors: { repository: string; error: Error }[];
}

/** A repository that fails does not hide the backups in the others. Reads are sequential, because a host runs few workers at once. */
async function readBackups(repositories: readonly string[], query: string, signal: AbortSignal): Promise<Listing> {
  const lists: Backup[][] = [];
  const errors: Listing["errors"] = [];
  for (const repository of repositories) {
    try {
      lists.push(await readItem<Backup[]>(`${repositoryPath(repository)}/ledger?${query}`, signal));
    } catch (error) {
      errors.push({ repository, error: error as Error });
    }
  }
  const dated = lists.flat().map((backup) => ({ backup, at: Date.parse(backup.at) }));
  return { backups: dated.sort((a, b) => b.at - a.at).map(({ backup }) => backup), errors };
}

/**
 * Lists the backups in `repositories`, or only those of `vm`. Each read starts a worker process on the host, so only backup
 * events and `reload` repeat it.
 */
export function useBackups(
  repositories: readonly string[],
  vm: { id: string; name: string } | undefined,
  includesRemoved: boolean,
): Listing & { reload: () => void } {
  const log = useLog(RELOAD_EVENT_KINDS, "kind");
  const [listing, setListing] = useState<Listing>({ backups: null, errors: [] });
  const [reloads, setReloads] = useState(0);
  const deletions = useSignal(completedDeletions);
  const isRelevant = ({ data }: EventView) =>
    repositories.includes(String(data.repository ?? data.name)) && (!vm || data.vm === undefined || data.vm === vm.id);
  const lastChange = log.commands?.find(({ events }) => events.some(isRelevant))?.seq ?? 0;
  // The first read waits for the log, whose arrival would otherwise cause a second one.
  const version = log.commands || log.error ? [lastChange, deletions, reloads].join() : null;
  const repositoriesJson = JSON.stringify(repositories);
  const query = new URLSearchParams({ ...(vm && { vm: vm.name }), ...(includesRemoved && { removed: "true" }) }).toString();

  const requestRead = useRef<() => void>(null);
  useEffect(() => {
    const controller = new AbortController();
    let [isBusy, isOutdated] = [false, false];
    const read = () => {
      isOutdated = isBusy;
      if (isBusy || controller.signal.aborted) return;
      isBusy = true;
      const start = performance.now();
      void readBackups(JSON.parse(repositoriesJson) as string[], query, controller.signal).then((result) => {
        if (!controller.signal.aborted) setListing(result);
        const resume = () => {
          isBusy = false;
          if (isOutdated) read();
        };
        setTimeout(resume, (performance.now() - start) * RELOAD_DELAY_PER_READ_TIME);
      });
    };
    requestRead.current = read;
    return () => controller.abort();
  }, [repositoriesJson, query]);
  useEffect(() => {
    if (version !== null) requestRead.current?.();
  }, [version, repositoriesJson, query]);
  return { ...listing, reload: () => setReloads(reloads + 1) };
}
