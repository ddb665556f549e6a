// The dialog that creates or edits an affinity group. An edit sends only what the user has changed.

import { parseIntegerInRange, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { Picker } from "../admin/picker.tsx";
import type { WriteRequest } from "../api.ts";
import { changedFields } from "../clusters/clusters.ts";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { type AffinityGroupView, GROUPS_PATH, type Rule, RULES } from "./groups.ts";

const FIELDS = { name: ["name-taken", "why:name-invalid"] };
const [PRIORITY_MIN, PRIORITY_DEFAULT, PRIORITY_MAX] = [1, 50, 100];

type Definition = Pick<AffinityGroupView, "name" | "priority" | "among_vms" | "with_hosts" | "vms" | "hosts">;

function editRequest(group: AffinityGroupView, { vms, hosts, ...settings }: Definition): WriteRequest | null {
  const difference = (names: string[], excluded: string[]) => names.filter((name) => !excluded.includes(name));
  const memberChanges = {
    add_vms: difference(vms, group.vms),
    remove_vms: difference(group.vms, vms),
    add_hosts: difference(hosts, group.hosts),
    remove_hosts: difference(group.hosts, hosts),
  };
  const changedSettings = changedFields<typeof settings>(group, settings);
  if (!changedSettings && Object.values(memberChanges).flat().length === 0) return null;
  return { method: "PATCH", path: `${GROUPS_PATH}/${group.id}`, body: { ...changedSettings, ...memberChanges } };
}

export function GroupDialog({ title, group, close }: { title: string; group: AffinityGroupView | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.affinity;
  const { vms, hosts, clusters } = useSignal(site);
  const clusterList = [...clusters.values()].sort((a, b) => a.id - b.id);
  const [draft, bind, update] = useDraft({
    name: group?.name ?? "",
    cluster: group?.cluster_name ?? clusterList[0]?.name ?? "",
    priority: String(group?.priority ?? PRIORITY_DEFAULT),
    among_vms: group?.among_vms ?? "apart",
    with_hosts: group?.with_hosts ?? "none",
    vms: group?.vms ?? [],
    hosts: group?.hosts ?? [],
  });
  const clusterId = clusterList.find(({ name }) => name === draft.cluster)?.id;
  const namesInCluster = (rows: Iterable<{ name: string; cluster: number }>) =>
    [...rows].filter((it) => it.cluster === clusterId).map((it) => it.name);
  const priority = parseIntegerInRange(draft.priority, PRIORITY_MIN, PRIORITY_MAX);
  const { cluster, ...rest } = draft;
  const definition = draft.name.trim() && priority !== null ? { ...rest, name: draft.name.trim(), priority } : null;
  const request: WriteRequest | null =
    definition && (group ? editRequest(group, definition) : { method: "POST", path: GROUPS_PATH, body: { ...definition, cluster } });
  const ruleOptions = (labels: Record<Rule, string>) => RULES.map((rule) => [rule, labels[rule]] as const);
  return (
    <FormDialog
      title={title}
      submitLabel={group ? catalog.actions.save : catalog.actions.create}
      request={request}
      fields={FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />
          {!group && clusters.size > 1 && (
            <Choice
              label={catalog.cluster}
              value={cluster}
              change={(cluster) => update({ cluster, vms: [], hosts: [] })}
              options={clusterList.map(({ name }) => [name, name])}
            />
          )}
          <Picker label={catalog.vms} options={namesInCluster(vms.values())} key={`vms ${cluster}`} {...bind("vms")} />
          <Choice label={texts.vmRule} {...bind("among_vms")} options={ruleOptions(texts.vmRules)} />
          <Choice label={texts.hostRule} {...bind("with_hosts")} options={ruleOptions(texts.hostRules)} />
          {(draft.with_hosts !== "none" || draft.hosts.length > 0) && (
            <Picker label={catalog.hosts} options={namesInCluster(hosts.values())} key={`hosts ${cluster}`} {...bind("hosts")} />
          )}
          <p className="aside">{texts.rulesHelp}</p>
          <Field
            label={texts.priority}
            type="number"
            {...bind("priority")}
            help={texts.priorityHelp}
            errorMessage={priority === null && catalog.admin.wholeNumber(PRIORITY_MIN, PRIORITY_MAX)}
          />
        </>
      )}
    </FormDialog>
  );
}
