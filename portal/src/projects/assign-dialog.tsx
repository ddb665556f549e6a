// The dialog that moves objects into a project, or returns them to the site.

import { useState } from "react";
import { Picker } from "../admin/picker.tsx";
import { Choice } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { useSignal } from "../signal.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { type ProjectObject, projectPath, type ProjectView } from "./projects.ts";

type Kind = ProjectObject["kind"];

/** VMs are in the stream of rows. */
const LIST_PATHS: Record<Kind, string | null> = {
  vm: null,
  disk: "/v1/disks",
  template: "/v1/templates",
  pool: "/v1/pools",
  network: "/v1/networks",
  security_group: "/v1/security-groups",
  floating_ip: "/v1/floating-ips",
  backup_schedule: "/v1/backup-schedules",
};
const KINDS = Object.keys(LIST_PATHS) as Kind[];
/** The filter finds the others. */
const MAX_NAMES = 500;

export function AssignDialog({
  project,
  isRelease = false,
  ...dialogProps
}: DialogBaseProps & { project: ProjectView; isRelease?: boolean }) {
  const texts = useCatalog().projects;
  const [kind, setKind] = useState<Kind>("vm");
  const [selected, setSelected] = useState<Partial<Record<Kind, string[]>>>({});
  const vms = useSignal(site, (it) => it.vms);
  const [query, setQuery] = useState("");
  const search = `?sort=name&limit=${MAX_NAMES}&q=${encodeURIComponent(query)}`;
  const listPath = isRelease ? null : LIST_PATHS[kind];
  const listedObjects =
    useLiveResource<({ name: string } | { ip: string })[]>(listPath && (kind === "disk" ? listPath + search : listPath)).value ?? [];
  const names = kind === "vm" ? [...vms.values()].map(({ name }) => name) : listedObjects.map((it) => ("ip" in it ? it.ip : it.name));
  const ownedObjects = useLiveResource<ProjectObject[]>(`${projectPath(project)}/objects${search}&filter=kind:${kind}`).value;
  const ownedNames = new Set(ownedObjects?.map(({ name }) => name));
  const objects = KINDS.flatMap((kind) => (selected[kind] ?? []).map((name) => ({ kind, name })));
  const [firstObject, ...otherObjects] = objects;
  const path = `${projectPath(project)}/objects${isRelease ? "/release" : ""}`;
  return (
    <FormDialog {...dialogProps} request={firstObject ? { method: "POST", path, body: { ...firstObject, with: otherObjects } } : null}>
      <Choice
        label={texts.kind}
        value={kind}
        change={(kind) => {
          setKind(kind);
          setQuery("");
        }}
        options={KINDS.map((it) => [it, texts.kinds[it]])}
      />
      <Picker
        key={kind}
        label={texts.objects}
        options={isRelease ? [...ownedNames] : names.filter((name) => !ownedNames.has(name))}
        value={selected[kind] ?? []}
        change={(names) => setSelected({ ...selected, [kind]: names })}
        help={texts.assignHelp}
        search={setQuery}
      />
      <p>{objects.map(({ kind, name }) => `${texts.kinds[kind]} ${name}`).join(", ")}</p>
    </FormDialog>
  );
}
