// The NFS version of a storage domain or a backup repository.

import { Choice } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";

const VERSIONS = ["4.2", "4.1", "4.0", "3"];

export function NfsVersion(props: { value: string; change: (value: string) => void }) {
  const { domains, actions } = useCatalog();
  return (
    <Choice label={domains.nfsVersion} {...props} options={[["", actions.clusterChooses], ...VERSIONS.map((it) => [it, it] as const)]} />
  );
}
