// One card per pool, on the Pools page and on My VMs.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { NameLinks } from "../admin/name-links.tsx";
import { Facts } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { useSeesSite } from "../session.ts";
import { PoolDialog, TakeDialog } from "./dialogs.tsx";
import { poolPath, type PoolView } from "./pools.ts";

export function PoolCards({ pools }: { pools: PoolView[] }) {
  return (
    <div className="cards clusters">
      {pools.map((pool) => (
        <Card key={pool.name} pool={pool} />
      ))}
    </div>
  );
}

/** The pools that a user without a role on the site may see. */
export function MyPools() {
  const texts = useCatalog().pools;
  const pools = useItem<PoolView[]>("/v1/pools").value ?? [];
  if (pools.length === 0) return null;
  return (
    <div className="my-pools">
      <h2>{texts.title}</h2>
      <PoolCards pools={pools} />
    </div>
  );
}

function Card({ pool }: { pool: PoolView }) {
  const catalog = useCatalog();
  const texts = catalog.pools;
  const seesSite = useSeesSite();
  const [isTaking, setTaking] = useState(false);
  const names = Object.keys(pool.vms);
  const [taken, free] = [names.filter((name) => pool.vms[name]), names.filter((name) => !pool.vms[name])];
  const details = [
    [texts.size, texts.created(names.length, pool.size)],
    [texts.prestarted, pool.prestarted],
    [texts.free, <NameLinks key="free" page="/vms" names={free} />],
    [texts.taken, <NameLinks key="taken" page="/vms" names={taken} />],
  ] as const;
  return (
    <section className="panel" aria-label={pool.name}>
      <header>
        <h2>{pool.name}</h2>
        <AdminMenu
          name={pool.name}
          rowActions={[
            {
              text: catalog.actions.change,
              dialog: ({ title, close }) => <PoolDialog title={title} pool={pool} known={[]} close={close} />,
            },
            {
              text: catalog.actions.vm.delete,
              dialog: (props) => (
                <FormDialog {...props} isLossy request={{ method: "DELETE", path: poolPath(pool.name) }}>
                  <p>{texts.deleteWarning}</p>
                </FormDialog>
              ),
            },
          ]}
        />
      </header>
      <Facts
        of={[[texts.template, pool.template], [texts.stateless, pool.stateless ? catalog.yes : catalog.no], ...(seesSite ? details : [])]}
      />
      <div className="actions">
        {/* A role on the pool can allow this, so the dry run of the dialog decides. */}
        <ActionButton may="possible" variant="secondary" onClick={() => setTaking(true)}>
          {texts.take}
        </ActionButton>
      </div>
      {isTaking && <TakeDialog pool={pool} close={() => setTaking(false)} />}
    </section>
  );
}
