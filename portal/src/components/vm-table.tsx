// The VM table, used by the VM list and by the pages of hosts and clusters.

import { useCallback, useMemo, useRef } from "react";
import { Link } from "wouter";
import { ActionError } from "../actions/action-error.tsx";
import { useVmBulkActions } from "../actions/bulk.tsx";
import { actionFailures } from "../actions/run-action.ts";
import { VmMenu } from "../actions/vm-actions.tsx";
import { useHostName } from "../host-name.ts";
import { useCatalog } from "../i18n/index.ts";
import { hostPage, vmPage } from "../page-paths.ts";
import { pointInTime } from "../point-in-time.ts";
import type { VmRow } from "../rows.ts";
import { useCanViewSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { type Usage, useUsage } from "../vms/usage.ts";
import { ServerMessage } from "./message.tsx";
import { VmState } from "./status.tsx";
import { type Column, DataTable, type DataTableProps } from "./table/data-table.tsx";
import { Tags } from "./tags.tsx";

const MAX_TAGS = 2;

interface Props extends Pick<DataTableProps<VmRow>, "rows" | "empty" | "sort" | "onSort" | "search" | "searchLabel" | "toolbar"> {
  hiddenColumns?: readonly ("host" | "cluster")[];
}

const menuOf = (row: VmRow) => pointInTime === null && <VmMenu row={row} />;
const searchTextOf = ({ tags = [], addresses }: VmRow) => [...tags, ...addresses].join(" ");

export function VmTable({ hiddenColumns = [], ...table }: Props) {
  const catalog = useCatalog();
  const vms = useSignal(site, (it) => it.vms);
  const failures = useSignal(actionFailures);
  const noticeOf = useCallback(
    (row: VmRow) =>
      (row.notice ?? failures.has(`vm/${row.id}`)) && (
        <>
          <ActionError objectKey={`vm/${row.id}`} />
          {row.notice && <ServerMessage message={row.notice} />}
        </>
      ),
    [failures],
  );
  return (
    <DataTable
      {...table}
      id="vms"
      label={catalog.vms}
      columns={useColumns(!hiddenColumns.includes("host"), !hiddenColumns.includes("cluster"))}
      searchText={searchTextOf}
      findRow={(id) => vms.get(id)}
      controls={menuOf}
      notice={noticeOf}
      bulk={useVmBulkActions()}
    />
  );
}

function useColumns(hasHost: boolean, hasCluster: boolean) {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const clusters = useSignal(site, (it) => it.clusters);
  return useMemo((): (Column<VmRow> | false)[] => {
    const titles = catalog.columns;
    // Only the visible rows fetch their usage, so these columns cannot be sorted.
    const usageColumn = (key: keyof Usage, title: string): Column<VmRow> => ({
      key,
      title,
      cell: ({ id, status }) => status === "Up" && pointInTime === null && <UsageValue vm={id} metric={key} />,
      format: "percent",
      isSecondary: true,
    });
    const statusCell = ({ status, progress }: VmRow) => {
      const target = progress && hosts.get(progress.to)?.name;
      return (
        <>
          <VmState status={status} />
          {progress && <span className="progress">{target ? catalog.towards(target, progress.percent) : `${progress.percent} %`}</span>}
        </>
      );
    };
    return [
      { key: "name", title: titles.name, value: (vm) => vm.name, cell: nameCell },
      { key: "status", title: titles.status, value: (vm) => catalog.vmStatus[vm.status], cell: statusCell },
      hasHost && { key: "host", title: titles.host, value: (vm) => hosts.get(vm.host ?? -1)?.name, cell: (vm) => <HostName row={vm} /> },
      hasCluster && clusters.size > 1 && { key: "cluster", title: titles.cluster, value: (vm) => clusters.get(vm.cluster)?.name },
      { key: "address", title: titles.address, value: (vm) => vm.addresses[0], cell: addressCell },
      { key: "os", title: catalog.table.vms.guestOs, value: (vm) => vm.guest_os, isHidden: true },
      { key: "vcpus", title: titles.vcpus, value: (vm) => vm.vcpus, format: "number", isSecondary: true },
      { key: "memory", title: titles.memory, value: (vm) => vm.memory_mib, format: "mib" },
      usageColumn("cpu_percent", catalog.vmForm.cpuUse),
      usageColumn("memory_percent", catalog.vmForm.memoryUse),
      { key: "ha", title: titles.ha, value: (vm) => vm.highly_available && catalog.yes, isSecondary: true },
      { key: "since", title: titles.since, value: (vm) => vm.since_ms, format: "time", isSecondary: true },
    ];
  }, [catalog, hosts, clusters, hasHost, hasCluster]);
}

const nameCell = ({ name, tags }: VmRow) => (
  <span className="tagged" title={name}>
    <Link href={vmPage(name)}>{name}</Link>
    {tags && <Tags tags={tags} limit={MAX_TAGS} />}
  </span>
);

const addressCell = ({ addresses }: VmRow) =>
  addresses.length > 0 && (
    <span title={addresses.join("\n")}>
      {addresses[0]}
      {addresses.length > 1 && <small> +{addresses.length - 1}</small>}
    </span>
  );

function HostName({ row }: { row: VmRow }) {
  const name = useHostName(row);
  return useCanViewSite() && name ? <Link href={hostPage(name)}>{name}</Link> : name;
}

function UsageValue({ vm, metric }: { vm: string; metric: keyof Usage }) {
  const element = useRef<HTMLSpanElement>(null);
  const percent = useUsage(vm, element)?.[metric];
  return <span ref={element}>{percent !== undefined && `${Math.round(percent)} %`}</span>;
}
