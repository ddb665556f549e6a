// The dialogs that set up standby VMs, and fail over to them.

import { useState } from "react";
import { useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { Picker } from "../admin/picker.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { readItem } from "../api.ts";
import { ClusterChoice } from "../clusters/choice.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { useActiveDomains } from "../vms/fields.tsx";

export type Standby = Schema<"StandbyView">;
type Props = DialogBaseProps & { repositories: string[] };

const splitNames = (text: string) => text.split(/[\s,]+/).filter(Boolean);

// Neither of the next two dialogs has a dry run, which would read the repository at each edit.

export function EnableDialog({ repositories, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.recovery;
  const [{ vms, repository }, bind] = useDraft({ vms: [] as string[], repository: repositories[0] ?? "" });
  const body = { selection: { vms }, repository };
  return (
    <FormDialog {...dialogProps} skipDryRun request={vms.length > 0 ? { method: "POST", path: "/v1/standbys/enable", body } : null}>
      <p>{texts.enableHelp}</p>
      <Choice label={catalog.backups.repository} {...bind("repository")} options={repositories.map((name) => [name, name])} />
      <Picker label={texts.vms} options={[...site.value.vms.values()].map(({ name }) => name)} {...bind("vms")} />
    </FormDialog>
  );
}

export function AddStandbyDialog({ repositories, vm, ...dialogProps }: Props & { vm?: Standby }) {
  const catalog = useCatalog();
  const texts = catalog.recovery;
  const domains = useActiveDomains() ?? [];
  const currentMappings = Object.entries(vm?.networks ?? {});
  const [draft, bind] = useDraft({
    repository: repositories[0] ?? "",
    all: vm === undefined,
    names: vm?.id ?? "",
    storage: "",
    cluster: null as number | null,
    networks: currentMappings.map((pair) => pair.join("=")).join(", "),
    rpo: String(vm?.rpo_minutes ?? ""),
  });
  const pairs = splitNames(draft.networks).map((pair) => pair.split("="));
  const networkError = pairs.every((pair) => pair.length === 2 && !pair.includes("")) ? false : texts.networksSyntax;
  const rpoError = /^\s*\d{0,8}\s*$/.test(draft.rpo) ? false : texts.rpoSyntax;
  const body = {
    selection: draft.all ? { all: true } : { vms: splitNames(draft.names) },
    repository: draft.repository,
    storage: draft.storage || null,
    cluster: draft.cluster === null ? null : String(draft.cluster),
    // A network that is mapped to itself loses its mapping.
    networks: Object.fromEntries([...currentMappings.map(([sourceNetwork]) => [sourceNetwork, sourceNetwork]), ...pairs]) as Record<
      string,
      string
    >,
    rpo_minutes: draft.rpo.trim() === "" ? null : Number(draft.rpo),
  };
  const isComplete = !networkError && !rpoError && (draft.all || splitNames(draft.names).length > 0);
  return (
    <FormDialog {...dialogProps} skipDryRun request={isComplete ? { method: "POST", path: "/v1/standbys", body } : null}>
      {!vm && (
        <>
          <p>{texts.addHelp}</p>
          <Choice label={catalog.backups.repository} {...bind("repository")} options={repositories.map((name) => [name, name])} />
          <Checkbox label={texts.allOffered} {...bind("all")} />
          {!draft.all && <Field label={texts.vms} {...bind("names")} isRequired />}
          <ClusterChoice {...bind("cluster")} emptyLabel={texts.automatic} />
        </>
      )}
      <Choice
        label={catalog.storage.domain}
        {...bind("storage")}
        options={[["", vm ? texts.unchanged : texts.automatic], ...domains.map(({ name }) => [name, name] as const)]}
      />
      <Field label={texts.networks} {...bind("networks")} help={texts.networksSyntax} errorMessage={networkError} />
      <Field label={texts.rpo} {...bind("rpo")} help={texts.rpoHelp} errorMessage={rpoError} />
    </FormDialog>
  );
}

function useDataLossText(): (vm: Standby) => string {
  const texts = useCatalog().recovery;
  const format = useFormat();
  return ({ recovery_point }) =>
    recovery_point === null ? texts.noRecoveryPoint : texts.loses(format.fullDateTime(Date.parse(recovery_point)));
}

export function FailoverDialog({ vms, ...dialogProps }: DialogBaseProps & { vms: Standby[] }) {
  const texts = useCatalog().recovery;
  const lossOf = useDataLossText();
  const [kind, setKind] = useState<"planned" | "unplanned">("planned");
  const [isConfirmed, setConfirmed] = useState(false);
  const isUnplanned = kind === "unplanned";
  const body = { selection: { vms: vms.map(({ id }) => id) }, source_is_off: isUnplanned };
  return (
    <FormDialog
      {...dialogProps}
      isDestructive={isUnplanned}
      request={!isUnplanned || isConfirmed ? { method: "POST", path: "/v1/standbys/failover", body } : null}
    >
      <Choice
        label={texts.kind}
        value={kind}
        change={setKind}
        options={(["planned", "unplanned"] as const).map((it) => [it, texts.kinds[it]])}
      />
      <p>{texts.kindHelp[kind]}</p>
      {isUnplanned && (
        <>
          <Facts entries={vms.map((vm) => [vm.name, lossOf(vm)] as const)} />
          <Checkbox label={texts.sourceIsOff} value={isConfirmed} change={setConfirmed} />
        </>
      )}
    </FormDialog>
  );
}

export function FailoverSimulationDialog(props: { title: string; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.recovery;
  const lossOf = useDataLossText();
  const resultOf = ({ host, error }: Schema<"FailoverPrediction">) => {
    if (error !== null) return texts.doesNotStart(catalog.reason(error));
    return host === null ? texts.staysStopped : texts.startsOn(host);
  };
  return (
    <QueryDialog {...props} query={() => readItem<Schema<"FailoverPrediction">[]>("/v1/standbys/rehearsal")}>
      {(rows) => <Facts entries={rows.map((it) => [it.standby.name, `${resultOf(it)} ${lossOf(it.standby)}`] as const)} />}
    </QueryDialog>
  );
}
