// The dialog for editing a VM: name, size and run policy. A running guest gets its new size at its next start.

import { useState } from "react";
import { useLocation } from "wouter";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Choice, Field } from "../parts/field.tsx";
import type { VmView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { done } from "./deeds.ts";
import { FIELDS, GIB, mebibytes, whole } from "./draft.ts";
import { fieldOf, useDryRun } from "./outlook.tsx";
import { Refused } from "../parts/refused.tsx";

export function ChangeDialog({ view, close }: { view: VmView; close: () => void }) {
  const words = useWords();
  const [, go] = useLocation();
  const [name, setName] = useState(view.name);
  const [memory, setMemory] = useState(String(view.spec.memory_mib / GIB));
  const [vcpus, setVcpus] = useState(String(view.spec.vcpus));
  const [strategy, setStrategy] = useState(view.run_strategy);
  const [isAvailable, setAvailable] = useState(view.spec.highly_available ? "yes" : "no");
  const spec = {
    ...(mebibytes(memory) !== view.spec.memory_mib && { memory_mib: mebibytes(memory) }),
    ...(whole(vcpus) !== view.spec.vcpus && { vcpus: whole(vcpus) }),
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
    done.set(words.doing.did(words.doing.change, name));
    if (name !== view.name) go(`/vms/${encodeURIComponent(name.trim())}`, { replace: true });
  };
  return (
    <Dialog title={words.doing.changeOf(view.name)} does={words.doing.save} isReady={isNews && !error} submit={submit} close={close}>
      <Field label={words.columns.name} value={name} change={setName} error={field === "name" ? error : null} />
      <div className="side-by-side">
        <Field
          label={words.columns.memory}
          type="number"
          unit="GiB"
          value={memory}
          change={setMemory}
          error={field === "memoryGib" ? error : null}
        />
        <Field label={words.columns.vcpus} type="number" value={vcpus} change={setVcpus} error={field === "vcpus" ? error : null} />
      </div>
      <Choice
        label={words.runStrategy}
        value={strategy}
        change={setStrategy}
        of={["Manual", "Always", "Halted"].map((it) => [it, words.runStrategies[it] ?? it] as const)}
      />
      <Choice
        label={words.highlyAvailable}
        value={isAvailable}
        change={setAvailable}
        of={[
          ["yes", words.yes],
          ["no", words.no],
        ]}
      />
      {error && field === undefined && <Refused error={error} />}
    </Dialog>
  );
}
