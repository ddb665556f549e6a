// VM pools as hosts list them (`hostd/api/src/storage/template.rs`).

export interface PoolView {
  name: string;
  /** `NAME@VERSION`. */
  template: string;
  size: number;
  prestarted: number;
  stateless: boolean;
  /** For each VM name, whether a user has taken the VM. */
  vms: Record<string, boolean>;
}

export const poolPath = (name: string) => `/v1/pools/${encodeURIComponent(name)}`;
