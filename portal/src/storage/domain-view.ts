// Storage domains as hosts list them (`hostd/api/src/storage/domain.rs`).

export interface DomainView {
  id: string;
  name: string;
  kind: string;
  location: string;
  place: { block?: { iscsi: { portal: string; user: string | null } | null } };
  status: string;
  keeper: string | null;
  space: { total_bytes: number; free_bytes: number } | null;
  required: boolean;
  warning_percent: number;
  /** `null` while the size of the domain is unknown. */
  critical_bytes: number | null;
  disks: number;
  /** Access errors by host name. */
  troubles: Record<string, string>;
}

export const domainPath = ({ id }: DomainView) => `/v1/storage/${id}`;
