// The VM pools.

import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { PoolTable } from "../pools/table.tsx";
import { PoolDialog } from "../pools/dialogs.tsx";
import type { PoolView } from "../pools/pools.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { DialogButton } from "../storage/dialogs.tsx";

export function PoolsPage() {
  const texts = useCatalog().pools;
  const { value: pools, error } = useLiveResource<PoolView[]>("/v1/pools");
  const availability = useManageAvailability();
  const commands = [
    [texts.create, "quorate pool set NAME --template TEMPLATE --size 10"],
    [texts.take, "quorate pool take NAME"],
  ] as const;
  const actions = (
    <>
      <Commands commands={commands} />
      {pools && (
        <DialogButton
          variant="primary"
          availability={availability}
          text={texts.create}
          dialog={(props) => <PoolDialog {...props} pool={null} existingPools={pools} />}
        />
      )}
    </>
  );
  return (
    <Page title={texts.title} actions={actions}>
      <PoolTable rows={{ value: pools, error }} />
    </Page>
  );
}
