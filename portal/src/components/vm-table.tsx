// The VM table, used by the VM list and the host page.

import { Table, Tbody, Td, Th, Thead, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { Fragment, memo, useDeferredValue, useRef } from "react";
import { Link } from "wouter";
import { actionFailures } from "../actions/run-action.ts";
import { ActionError } from "../actions/action-error.tsx";
import { VmMenu } from "../actions/vm-actions.tsx";
import { useFormat } from "../format.ts";
import { useHostName } from "../host-name.ts";
import { pointInTime } from "../point-in-time.ts";
import type { VmRow } from "../rows.ts";
import { type Column, COLUMNS, type Sorting } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useUsage } from "../vms/usage.ts";
import { useCatalog } from "../i18n/index.ts";
import { useArrowKeys } from "./arrow-keys.ts";
import { HostMessage } from "./message.tsx";
import { VmState } from "./status.tsx";
import { useStableOrder } from "./stable-order.ts";
import { Tags } from "./tags.tsx";

/** `usage` stands for the columns of CPU and memory use. They cannot be sorted, because only visible rows have them. */
type Hideable = Column | "usage";

const NONE: readonly Hideable[] = [];
const NUMBERS: readonly Column[] = ["vcpus", "memory", "since"];
const TAGS_SHOWN = 2;
/** About one screen. Rendering and layout of the rows dominate the first page load, so the others follow after it. */
const FIRST_PAINT_ROWS = 25;

type Choose = (ids: readonly string[], isChosen: boolean) => void;

interface Props {
  rows: readonly VmRow[];
  label: string;
  /** Identifies the query that produced `rows`. */
  question: string;
  sorting: Sorting;
  sort: (sorting: Sorting) => void;
  without?: readonly Hideable[];
  /** The IDs of the selected rows, if selection is enabled. */
  chosen?: ReadonlySet<string>;
  choose?: Choose;
}

export function VmTable({ rows, label, question, sorting, sort, without = NONE, chosen, choose }: Props) {
  const catalog = useCatalog();
  const place = useRef<HTMLDivElement>(null);
  const ids = useStableOrder(rows, `${question} ${sorting.by} ${sorting.down}`, place);
  const vms = useSignal(site, (it) => it.vms);
  const rowLimit = useDeferredValue(Infinity, FIRST_PAINT_ROWS);
  const arrows = useArrowKeys();
  const columns = COLUMNS.filter((column) => !without.includes(column));
  const usageTitles = without.includes("usage") ? [] : [catalog.vmForm.cpuUse, catalog.vmForm.memoryUse];
  const width = columns.length + usageTitles.length + (choose ? 2 : 1);
  const sortOf = (column: Column) => ({
    columnIndex: columns.indexOf(column),
    sortBy: { index: columns.indexOf(sorting.by), direction: sorting.down ? ("desc" as const) : ("asc" as const) },
    onSort: () => sort({ by: column, down: column === sorting.by && !sorting.down }),
  });
  return (
    <div ref={place} onKeyDown={arrows}>
      <Table variant="compact" aria-label={label} className="rows vm-table" gridBreakPoint="">
        <Thead>
          <Tr>
            {choose && (
              <Th className="col-choose" aria-label={catalog.actions.chooseAll}>
                <input
                  type="checkbox"
                  aria-label={catalog.actions.chooseAll}
                  checked={rows.length > 0 && rows.every(({ id }) => chosen?.has(id))}
                  onChange={(event) => choose(ids, event.target.checked)}
                />
              </Th>
            )}
            {columns.map((column) => (
              <Fragment key={column}>
                <Th className={`col-${column} ${NUMBERS.includes(column) ? "number" : ""}`} sort={sortOf(column)}>
                  {catalog.columns[column]}
                </Th>
                {column === "memory" &&
                  usageTitles.map((title) => (
                    <Th key={title} className="col-usage number">
                      {title}
                    </Th>
                  ))}
              </Fragment>
            ))}
            <Th className="col-actions" screenReaderText={catalog.actions.actions} />
          </Tr>
        </Thead>
        <Tbody>
          {ids.slice(0, rowLimit).map((id) => {
            const row = vms.get(id);
            return row ? (
              <Row key={id} row={row} columns={width} without={without} isChosen={chosen?.has(id) === true} {...(choose && { choose })} />
            ) : (
              <DeletedRow key={id} columns={width} />
            );
          })}
        </Tbody>
      </Table>
    </div>
  );
}

/** A placeholder for a removed row while the row order is frozen. */
function DeletedRow({ columns }: { columns: number }) {
  const catalog = useCatalog();
  return (
    <Tr className="gone">
      <Td colSpan={columns}>{catalog.deleted}</Td>
    </Tr>
  );
}

function UsageCells({ row }: { row: VmRow }) {
  const texts = useCatalog().vmForm;
  const cell = useRef<HTMLTableCellElement>(null);
  const usage = useUsage(row.status === "Up" && pointInTime === null ? row.id : null, cell);
  const percent = (value: number | undefined) => value !== undefined && `${Math.round(value)} %`;
  return (
    <>
      <Td ref={cell} tooltip={null} className="col-usage number" dataLabel={texts.cpuUse}>
        {percent(usage?.cpu_percent)}
      </Td>
      <Td tooltip={null} className="col-usage number" dataLabel={texts.memoryUse}>
        {percent(usage?.memory_percent)}
      </Td>
    </>
  );
}

interface RowProps {
  row: VmRow;
  columns: number;
  without: readonly Hideable[];
  isChosen: boolean;
  choose?: Choose;
}

const Row = memo(function Row({ row, columns, without, isChosen, choose }: RowProps) {
  const catalog = useCatalog();
  const format = useFormat();
  const hosts = useSignal(site, (it) => it.hosts);
  const hostName = useHostName(row);
  const target = row.progress && hosts.get(row.progress.to)?.name;
  const cluster = useSignal(site, (it) => it.clusters.get(row.cluster)?.name);
  const link = <Link href={`/vms/${encodeURIComponent(row.name)}`}>{row.name}</Link>;
  const [address, ...others] = row.addresses;
  const refused = useSignal(actionFailures, (it) => it.has(`vm/${row.id}`));
  return (
    <>
      <Tr className={row.notice ? "noticed" : ""}>
        {choose && (
          <Td className="col-choose">
            <input
              type="checkbox"
              aria-label={catalog.actions.choose(row.name)}
              checked={isChosen}
              onChange={(event) => choose([row.id], event.target.checked)}
            />
          </Td>
        )}
        <Td tooltip={null} className="col-name" dataLabel={catalog.columns.name} title={row.name}>
          {row.tags ? (
            <span className="tagged">
              {link}
              <Tags of={row.tags} limit={TAGS_SHOWN} />
            </span>
          ) : (
            link
          )}
        </Td>
        <Td tooltip={null} className="col-status" dataLabel={catalog.columns.status}>
          <VmState status={row.status} />
          {row.progress && (
            <span className="progress">{target ? catalog.towards(target, row.progress.percent) : `${row.progress.percent} %`}</span>
          )}
        </Td>
        {!without.includes("host") && (
          <Td tooltip={null} className="col-host" dataLabel={catalog.columns.host}>
            {hostName && hosts.size > 0 ? <Link href={`/hosts/${encodeURIComponent(hostName)}`}>{hostName}</Link> : hostName}
          </Td>
        )}
        {!without.includes("cluster") && (
          <Td tooltip={null} className="col-cluster" dataLabel={catalog.columns.cluster} title={cluster}>
            {cluster}
          </Td>
        )}
        {!without.includes("address") && (
          <Td tooltip={null} className="col-address" dataLabel={catalog.columns.address} title={row.addresses.join("\n")}>
            {address}
            {others.length > 0 && <small> +{others.length}</small>}
          </Td>
        )}
        {!without.includes("vcpus") && (
          <Td tooltip={null} className="col-vcpus number" dataLabel={catalog.columns.vcpus} data-unit={catalog.units.vcpus(row.vcpus)}>
            {row.vcpus}
          </Td>
        )}
        <Td tooltip={null} className="col-memory number" dataLabel={catalog.columns.memory}>
          {format.mib(row.memory_mib)}
        </Td>
        {!without.includes("usage") && <UsageCells row={row} />}
        {!without.includes("ha") && (
          <Td tooltip={null} className="col-ha" dataLabel={catalog.columns.ha}>
            {row.highly_available && <abbr title={catalog.highlyAvailable}>{catalog.columns.ha}</abbr>}
          </Td>
        )}
        {!without.includes("since") && (
          <Td tooltip={null} className="col-since number" dataLabel={catalog.columns.since}>
            {row.since_ms !== undefined && <time title={format.exact(row.since_ms)}>{format.moment(row.since_ms)}</time>}
          </Td>
        )}
        <Td tooltip={null} className="col-actions">
          {pointInTime === null && <VmMenu row={row} />}
        </Td>
      </Tr>
      {refused && (
        <Tr className="notice">
          <Td colSpan={columns}>
            <ActionError about={`vm/${row.id}`} />
          </Td>
        </Tr>
      )}
      {row.notice && (
        <Tr className="notice">
          <Td colSpan={columns}>
            <HostMessage message={row.notice} />
          </Td>
        </Tr>
      )}
    </>
  );
});
