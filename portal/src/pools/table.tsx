// The table of pools, on the Pools page and on My VMs.

import { AdminTable } from "../admin/admin-table.tsx";
import { NameLinks } from "../admin/name-links.tsx";
import { Empty } from "../components/empty.tsx";
import { Section } from "../components/page.tsx";
import type { Column } from "../components/table/columns.ts";
import type { DataTableProps } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { useManageAvailability, useCanViewInventory } from "../projects/membership.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { PoolDialog, TakeVmDialog } from "./dialogs.tsx";
import { poolPath, type PoolView } from "./pools.ts";

export function PoolTable({ rows }: Pick<DataTableProps<PoolView>, "rows">) {
  const catalog = useCatalog();
  const texts = catalog.pools;
  // A role on a pool alone does not show its VMs.
  const canViewVms = useCanViewInventory();
  const vmColumn = (title: string, isTaken: boolean): Column<PoolView> => {
    const namesOf = ({ vms }: PoolView) => Object.keys(vms).filter((name) => vms[name] === isTaken);
    return { title, value: (it) => namesOf(it).length, cell: (it) => <NameLinks page="/vms" names={namesOf(it)} /> };
  };
  return (
    <AdminTable
      id="pools"
      label={texts.title}
      rows={rows}
      empty={<Empty title={texts.none} text={texts.lead} />}
      availability={useManageAvailability()}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: texts.template, value: (it) => it.template, href: () => canViewVms && "/templates" },
        { title: texts.stateless, value: (it) => (it.stateless ? catalog.yes : catalog.no) },
        canViewVms && { title: texts.size, value: (it) => it.size, cell: (it) => texts.created(Object.keys(it.vms).length, it.size) },
        canViewVms && { title: texts.prestarted, value: (it) => it.prestarted },
        canViewVms && vmColumn(texts.free, false),
        canViewVms && vmColumn(texts.taken, true),
      ]}
      // A role on the pool can allow this, so the dry run of the dialog decides.
      controls={(it) => (
        <DialogButton availability="possible" text={texts.take} dialog={({ close }) => <TakeVmDialog pool={it} close={close} />} />
      )}
      edit={(it, props) => <PoolDialog {...props} pool={it} existingPools={[]} />}
      deletion={{ warning: texts.deleteWarning, request: (it) => ({ method: "DELETE", path: poolPath(it.name) }) }}
    />
  );
}

/** The pools that a user without a role on the site may see. */
export function MyPools() {
  const texts = useCatalog().pools;
  const pools = useLiveResource<PoolView[]>("/v1/pools").value ?? [];
  if (pools.length === 0) return null;
  return (
    <Section title={texts.title}>
      <PoolTable rows={pools} />
    </Section>
  );
}
