// The dialogs that create, edit and delete a cluster. Each sends only the fields that the user has changed.

import { useState } from "react";
import { type ErrorOf, FormDialog } from "../components/form-dialog.tsx";
import { parseIntegerInRange } from "../admin/draft.ts";
import type { WriteRequest } from "../api.ts";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { AUTOMATIC_CPU, changedFields, type ClusterView, CPU_MODELS, type DataCenterView, POLICIES } from "./clusters.ts";

interface Props {
  cluster: ClusterView;
  close: () => void;
}

const SETTINGS_FIELDS = { name: ["cluster name", "name-taken"], description: ["description"] };
const SCHEDULING_FIELDS = { cpu: ["CPU overcommit"] };
const MIGRATION_FIELDS = {
  downtime_ms: ["migration downtime"],
  mib_per_second: ["migration bandwidth"],
  seconds_per_gib: ["migration time"],
};

/** The API cannot unset a migration limit, so clearing a field sends a value with the same effect. */
const MIGRATION_DEFAULTS = { downtime_ms: 300, mib_per_second: 100_000, seconds_per_gib: 800 };

/** The largest number that a request can carry. The host enforces the real limits. */
export const U32_MAX = 2 ** 32 - 1;

export function patchRequest(path: string, body: object | null): WriteRequest | null {
  return body && { method: "PATCH", path: `/v1/clusters/${path}`, body };
}

/** Without `cluster`, the dialog creates one. */
export function ClusterDialog({ cluster, close }: { cluster: ClusterView | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const initial = {
    name: cluster?.name ?? "",
    ...(cluster?.settings ?? { description: "", cpu_model: AUTOMATIC_CPU, isolated: false }),
    data_center: "",
  };
  const [name, setName] = useState(initial.name);
  const [description, setDescription] = useState(initial.description);
  const [cpuModel, setCpuModel] = useState<string>(initial.cpu_model);
  const [isolated, setIsolated] = useState(initial.isolated ?? false);
  const [dataCenter, setDataCenter] = useState("");
  const dataCenters = useLiveResource<DataCenterView[]>(cluster ? null : "/v1/data-centers").value ?? [];
  const body =
    name.trim() === ""
      ? null
      : changedFields(initial, {
          name: name.trim(),
          description,
          cpu_model: cpuModel as typeof initial.cpu_model,
          isolated,
          data_center: dataCenter,
        });
  const command = [
    cluster ? `quorate cluster set ${shellQuote(cluster.name)}` : `quorate cluster create ${shellQuote(name.trim() || "NAME")}`,
    cluster && body?.name !== undefined && `--rename ${shellQuote(body.name)}`,
    body?.description !== undefined && `--description ${shellQuote(description)}`,
    body?.cpu_model !== undefined && `--cpu ${cpuModel === AUTOMATIC_CPU ? "auto" : cpuModel}`,
    body?.isolated !== undefined && `--isolated ${String(isolated)}`,
    dataCenter && `--data-center ${shellQuote(dataCenter)}`,
  ];
  return (
    <FormDialog
      title={cluster ? catalog.actions.changeOf(cluster.name) : texts.create}
      submitLabel={cluster ? catalog.actions.save : catalog.actions.create}
      command={command.filter(Boolean).join(" ")}
      request={cluster ? patchRequest(`${cluster.id}/settings`, body) : body && { method: "POST", path: "/v1/clusters", body }}
      fields={SETTINGS_FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} value={name} change={setName} errorMessage={errorOf("name")} isRequired autoFocus />
          <Field label={catalog.metadata.description} value={description} change={setDescription} errorMessage={errorOf("description")} />
          <Choice
            label={catalog.cpuModel}
            value={cpuModel}
            change={setCpuModel}
            options={CPU_MODELS.map((model) => [model, model === AUTOMATIC_CPU ? texts.automaticCpu(null) : model])}
          />
          <p className="aside">{texts.cpuModelHelp}</p>
          {dataCenters.length > 1 && (
            <Choice
              label={catalog.inventory.dataCenter}
              value={dataCenter}
              change={setDataCenter}
              options={dataCenters.map(({ name }, index) => [index === 0 ? "" : name, name])}
            />
          )}
          <Checkbox label={catalog.inventory.isolated} value={isolated} change={setIsolated} help={catalog.inventory.isolatedHelp} />
        </>
      )}
    </FormDialog>
  );
}

export function SchedulingDialog({ cluster, close }: Props) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const initial = cluster.scheduling;
  const [policy, setPolicy] = useState(initial.policy);
  const [cpu, setCpu] = useState(String(initial.cpu_overcommit_percent));
  const [balance, setBalance] = useState(initial.balance);
  const [haReservation, setHaReservation] = useState(initial.ha_reservation);
  const cpuPercent = parseIntegerInRange(cpu, 0, U32_MAX);
  const scheduling =
    cpuPercent === null
      ? null
      : changedFields<Partial<typeof initial>>(initial, {
          policy,
          cpu_overcommit_percent: cpuPercent,
          balance,
          ha_reservation: haReservation,
        });
  return (
    <FormDialog
      title={texts.schedulingOf(cluster.name)}
      submitLabel={catalog.actions.save}
      request={patchRequest(String(cluster.id), scheduling && { scheduling })}
      fields={SCHEDULING_FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          <Choice label={texts.policy} value={policy} change={setPolicy} options={POLICIES.map((it) => [it, texts.policies[it]])} />
          <p className="aside">{texts.policyHelp[policy]}</p>
          <Field
            label={texts.cpuOvercommit}
            type="number"
            unit="%"
            value={cpu}
            change={setCpu}
            errorMessage={cpuPercent === null ? catalog.inventory.wholeNumber : errorOf("cpu")}
          />
          <Checkbox label={texts.balance} value={balance} change={setBalance} help={texts.balanceHelp} />
          <Checkbox label={texts.haReservation} value={haReservation} change={setHaReservation} help={texts.haReservationHelp} />
        </>
      )}
    </FormDialog>
  );
}

export function MigrationDialog({ cluster, close }: Props) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const initial = cluster.migration;
  const [automatic, setAutomatic] = useState(initial.automatic);
  const [inputs, setInputs] = useState<Partial<Record<keyof typeof MIGRATION_DEFAULTS, string>>>({});
  const limitOf = (name: keyof typeof MIGRATION_DEFAULTS) => {
    const text = inputs[name];
    if (text === undefined) return initial[name];
    if (text.trim() !== "") return parseIntegerInRange(text, 0, U32_MAX) ?? undefined;
    return initial[name] === null ? null : MIGRATION_DEFAULTS[name];
  };
  const limits = {
    downtime_ms: limitOf("downtime_ms"),
    mib_per_second: limitOf("mib_per_second"),
    seconds_per_gib: limitOf("seconds_per_gib"),
  };
  const isInvalid = (name: string) => name in inputs && limits[name as keyof typeof limits] === undefined;
  const migration = Object.keys(limits).some(isInvalid) ? null : changedFields<object>(initial, { automatic, ...limits });
  // These are text inputs, because a number input reports a typing mistake as an empty text, which would reset the limit.
  const bind = (name: keyof typeof MIGRATION_DEFAULTS, errorOf: ErrorOf<typeof name>) => ({
    errorMessage: isInvalid(name) ? catalog.inventory.wholeNumber : errorOf(name),
    value: inputs[name] ?? String(initial[name] ?? ""),
    change: (text: string) => setInputs({ ...inputs, [name]: text }),
    placeholder: name === "mib_per_second" ? texts.unlimited : String(MIGRATION_DEFAULTS[name]),
  });
  return (
    <FormDialog
      title={texts.migrationOf(cluster.name)}
      submitLabel={catalog.actions.save}
      request={patchRequest(String(cluster.id), migration && { migration })}
      fields={MIGRATION_FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          <Checkbox
            label={texts.automaticMigration}
            value={automatic !== false}
            change={setAutomatic}
            help={texts.automaticMigrationHelp}
          />
          <Field label={texts.downtime} unit="ms" {...bind("downtime_ms", errorOf)} />
          <Field label={texts.bandwidth} unit="MiB/s" {...bind("mib_per_second", errorOf)} />
          <Field label={texts.timeout} unit="s" {...bind("seconds_per_gib", errorOf)} />
          <p className="aside">{texts.migrationHelp}</p>
        </>
      )}
    </FormDialog>
  );
}

export function DeleteClusterDialog({ cluster, close }: Props) {
  const catalog = useCatalog();
  const action = catalog.actions.vm.delete;
  return (
    <FormDialog
      title={catalog.actions.confirm(action, cluster.name)}
      submitLabel={action}
      isDestructive
      command={`quorate cluster delete ${shellQuote(cluster.name)}`}
      request={{ method: "DELETE", path: `/v1/clusters/${cluster.id}` }}
      close={close}
    >
      <p>{catalog.clusters.deleteWarning}</p>
    </FormDialog>
  );
}
