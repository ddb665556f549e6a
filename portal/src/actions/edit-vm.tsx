// The dialog for editing a VM: name, size, machine type, boot order and run policy. A running guest gets new hardware at
// its next start.

import { useState } from "react";
import { useLocation } from "wouter";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useUpgrade } from "../machine-type.ts";
import type { VmView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";
import { FIELDS, GIB, mebibytes, parseInteger } from "./draft.ts";
import { fieldOf, useDryRun } from "./dry-run.tsx";
import { RequestError } from "../components/request-error.tsx";

export function EditVmDialog({ view, close }: { view: VmView; close: () => void }) {
  const catalog = useCatalog();
  const [, go] = useLocation();
  const [name, setName] = useState(view.name);
  const [memory, setMemory] = useState(String(view.spec.memory_mib / GIB));
  const [vcpus, setVcpus] = useState(String(view.spec.vcpus));
  const [strategy, setStrategy] = useState(view.run_strategy);
  const [isAvailable, setAvailable] = useState(view.spec.highly_available ? "yes" : "no");
  const [machine, setMachine] = useState<string>(view.spec.machine);
  const upgrade = useUpgrade(view.spec.machine);
  const [bootOrder, setBootOrder] = useState((view.spec.boot_order ?? []).join(", "));
  const order = bootOrder.split(/[\s,]+/).filter(Boolean);
  const { disks, nics, cdroms = [] } = view.spec;
  const bootDevices = [...disks.map(({ id }) => id), ...cdroms.map((_, drive) => `CD${drive + 1}`), ...nics.map(({ id }) => id)];
  const spec = {
    ...(order.join() !== (view.spec.boot_order ?? []).join() && { boot_order: order }),
    ...(machine !== view.spec.machine && { machine }),
    ...(mebibytes(memory) !== view.spec.memory_mib && { memory_mib: mebibytes(memory) }),
    ...(parseInteger(vcpus) !== view.spec.vcpus && { vcpus: parseInteger(vcpus) }),
    ...((isAvailable === "yes") !== view.spec.highly_available && { highly_available: isAvailable === "yes" }),
  };
  const body = {
    ...(name !== view.name && { name }),
    ...(strategy !== view.run_strategy && { run_strategy: strategy }),
    ...(Object.keys(spec).length > 0 && { spec }),
  };
  const isNews = Object.keys(body).length > 0;
  const writeRequest: WriteRequest = { method: "PATCH", path: `/v1/vms/${view.id}`, body };
  const { error } = useDryRun(isNews ? writeRequest : null);
  const field = FIELDS[fieldOf(error) ?? ""];
  const submit = async () => {
    await write(writeRequest);
    lastCompletedAction.set(catalog.actions.did(catalog.actions.change, name));
    if (name !== view.name) go(`/vms/${encodeURIComponent(name.trim())}`, { replace: true });
  };
  return (
    <Dialog
      title={catalog.actions.changeOf(view.name)}
      does={catalog.actions.save}
      isReady={isNews && !error}
      submit={submit}
      close={close}
    >
      <Field label={catalog.columns.name} value={name} change={setName} error={field === "name" ? error : null} />
      <div className="side-by-side">
        <Field
          label={catalog.columns.memory}
          type="number"
          unit="GiB"
          value={memory}
          change={setMemory}
          error={field === "memoryGib" ? error : null}
        />
        <Field label={catalog.columns.vcpus} type="number" value={vcpus} change={setVcpus} error={field === "vcpus" ? error : null} />
      </div>
      {upgrade !== undefined && (
        <Choice
          label={catalog.machineType}
          value={machine}
          change={setMachine}
          of={[
            [view.spec.machine, view.spec.machine],
            [upgrade, catalog.machineUpgrade(upgrade)],
          ]}
        />
      )}
      {!view.spec.kernel && (
        <Field
          label={catalog.bootOrder}
          value={bootOrder}
          change={setBootOrder}
          means={catalog.actions.bootOrderMeans(bootDevices.join(", "))}
        />
      )}
      <Choice
        label={catalog.runStrategy}
        value={strategy}
        change={setStrategy}
        of={["Manual", "Always", "Halted"].map((it) => [it, catalog.runStrategies[it] ?? it] as const)}
      />
      <Choice
        label={catalog.highlyAvailable}
        value={isAvailable}
        change={setAvailable}
        of={[
          ["yes", catalog.yes],
          ["no", catalog.no],
        ]}
      />
      {error && field === undefined && <RequestError error={error} />}
    </Dialog>
  );
}
