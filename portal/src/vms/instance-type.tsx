// The choice of an instance type, which fills in the vCPUs and the memory of a form.

import { Choice } from "../components/field.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { gibOfMib } from "./syntax.ts";

const INSTANCE_TYPES = [
  { name: "tiny", vcpus: 1, memory_mib: 512 },
  { name: "small", vcpus: 1, memory_mib: 2048 },
  { name: "medium", vcpus: 2, memory_mib: 4096 },
  { name: "large", vcpus: 2, memory_mib: 8192 },
  { name: "xlarge", vcpus: 4, memory_mib: 16384 },
] as const;

export interface SizeDraft {
  vcpus: string;
  memoryGib: string;
}

export function InstanceTypeChoice({ value, change }: { value: SizeDraft; change: (size: SizeDraft) => void }) {
  const catalog = useCatalog();
  const format = useFormat();
  const types = INSTANCE_TYPES;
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
      of={selected ? options : [["", catalog.vmForm.custom], ...options]}
    />
  );
}
