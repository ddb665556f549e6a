// The choice of an instance type, which fills in the vCPUs and the memory of a form.

import { Choice } from "../components/field.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { gibOfMib } from "./syntax.ts";

export interface SizeDraft {
  vcpus: string;
  memoryGib: string;
}

export function InstanceTypeChoice({ value, change }: { value: SizeDraft; change: (size: SizeDraft) => void }) {
  const catalog = useCatalog();
  const format = useFormat();
  const types = useLiveResource<Schema<"InstanceTypeView">[]>("/v1/instance-types").value ?? [];
  const selected = types.find((it) => String(it.vcpus) === value.vcpus && gibOfMib(it.memory_mib) === value.memoryGib);
  const select = (name: string) => {
    const type = types.find((it) => it.name === name);
    if (type) change({ vcpus: String(type.vcpus), memoryGib: gibOfMib(type.memory_mib) });
  };
  const options = types.map(
    (it) => [it.name, `${it.name} (${it.vcpus} ${catalog.units.vcpus(it.vcpus)}, ${format.mib(it.memory_mib)})`] as const,
  );
  return (
    <Choice
      label={catalog.vmForm.instanceType}
      value={selected?.name ?? ""}
      change={select}
      options={selected ? options : [["", catalog.vmForm.custom], ...options]}
    />
  );
}
