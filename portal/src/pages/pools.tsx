// The VM pools.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { PoolCards } from "../pools/cards.tsx";
import { PoolDialog } from "../pools/dialogs.tsx";
import type { PoolView } from "../pools/pools.ts";

export function PoolsPage() {
  const texts = useCatalog().pools;
  const { value: pools, error } = useItem<PoolView[]>("/v1/pools");
  const [isCreating, setCreating] = useState(false);
  const commands = [
    [texts.create, "quorate pool set NAME --template TEMPLATE --size 10"],
    [texts.take, "quorate pool take NAME"],
  ] as const;
  const actions = (
    <>
      <Commands of={commands} />
      {pools && <ActionButton onClick={() => setCreating(true)}>{texts.create}</ActionButton>}
    </>
  );
  return (
    <Page title={texts.title} actions={actions}>
      {error && <RequestError error={error} />}
      {pools?.length === 0 && <Empty title={texts.none} text={texts.lead} />}
      {pools && <PoolCards pools={pools} />}
      {pools && isCreating && <PoolDialog title={texts.create} pool={null} known={pools} close={() => setCreating(false)} />}
    </Page>
  );
}
