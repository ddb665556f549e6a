// The bulk actions of the VM table.

import { useEffect, useState } from "react";
import { write, type WriteRequest } from "../api.ts";
import { useRepositories } from "../backups/backups.ts";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import type { BulkAction } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useManageAvailability } from "../projects/membership.ts";
import type { VmRow } from "../rows.ts";
import { useCanViewSite } from "../session.ts";
import { type VmAction, vmRequest } from "./actions.ts";

const EMPTY_DRAFT = { added: "", removed: "", snapshot: "" };

const tagsOf = (list: string) => list.match(/[^\s,]+/g) ?? [];

export function useVmBulkActions(): (BulkAction<VmRow> | false)[] {
  const catalog = useCatalog();
  const texts = catalog.table.vms;
  const canViewSite = useCanViewSite();
  const mayBackUp = useManageAvailability() === "possible";
  const [draft, setDraft] = useState(EMPTY_DRAFT);
  const [repository, setRepository] = useState("");
  const bind = (name: keyof typeof EMPTY_DRAFT) => ({
    value: draft[name],
    change: (value: string) => setDraft({ ...draft, [name]: value }),
  });
  const bulkAction = (text: string, request: (vm: string) => WriteRequest): BulkAction<VmRow> => ({
    text,
    title: (count) => catalog.actions.bulkTitle(text, count),
    run: ({ id, name }) => write({ ...request(id), displayedName: name }),
    reset: () => setDraft(EMPTY_DRAFT),
  });
  const vmAction = (name: VmAction) => ({
    ...bulkAction(catalog.actions.vm[name], (vm) => vmRequest(vm, name)),
    warning: catalog.actions.bulkWarnings[name],
  });
  const tags = { add_tags: tagsOf(draft.added), remove_tags: tagsOf(draft.removed) };
  const snapshot = draft.snapshot ? { name: draft.snapshot } : {};
  return [
    vmAction("start"),
    vmAction("shut_down"),
    vmAction("reboot"),
    canViewSite && vmAction("migrate"),
    vmAction("suspend"),
    {
      ...bulkAction(texts.tag, (vm) => ({ method: "PATCH", path: `/v1/vms/${vm}/metadata`, body: tags })),
      isReady: tags.add_tags.length + tags.remove_tags.length > 0,
      fields: (
        <>
          <Field label={texts.addTags} {...bind("added")} help={catalog.metadata.tagsHelp} autoFocus />
          <Field label={texts.removeTags} {...bind("removed")} />
        </>
      ),
    },
    {
      ...bulkAction(texts.snapshot, (vm) => ({ method: "POST", path: `/v1/vms/${vm}/snapshots`, body: snapshot })),
      fields: <Field label={catalog.columns.name} {...bind("snapshot")} help={catalog.vmSnapshots.nameHelp} autoFocus />,
    },
    mayBackUp && {
      ...bulkAction(texts.backUp, (vm) => ({ method: "POST", path: `/v1/vms/${vm}/backups`, body: { repository } })),
      isReady: repository !== "",
      fields: <RepositoryChoice value={repository} change={setRepository} />,
    },
    { ...vmAction("power_off"), noteOf: ({ status }) => status === "Down" && catalog.actions.alreadyDown },
    { ...vmAction("delete"), noteOf: ({ host }) => host !== null && catalog.actions.stillRunning },
  ];
}

/** Reads the repositories only while the confirmation is open, so that an open VM list does not poll them. */
function RepositoryChoice({ value, change }: { value: string; change: (name: string) => void }) {
  const catalog = useCatalog();
  const { value: repositories, error } = useRepositories();
  useEffect(() => {
    if (repositories?.every(({ name }) => name !== value)) change(repositories[0]?.name ?? "");
  }, [repositories, value, change]);
  if (!repositories) return error && <RequestError error={error} />;
  if (repositories.length === 0) return <p>{catalog.table.vms.noRepository}</p>;
  return <Choice label={catalog.backups.repository} value={value} change={change} options={repositories.map(({ name }) => [name, name])} />;
}
