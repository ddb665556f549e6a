// Host actions. Maintenance first shows a preview of what happens to the host's guests.

import { type ReactNode, useEffect, useState } from "react";
import { useLocation } from "wouter";
import { postJson } from "../api.ts";
import { useItem } from "../item.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Refused } from "../parts/refused.tsx";
import { Fates } from "../parts/rehearsal.tsx";
import type { HostRow } from "../rows.ts";
import type { RehearsalView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { commandOf, HOST_ACTIONS, type HostAction, hostRequest, isLossy, type Possibilities } from "./actions.ts";
import { act } from "./deeds.ts";
import { Offers, offersOf } from "./menu.tsx";

const IN_FRONT: readonly string[] = ["confirm_off", "call_back", "activate", "maintenance"];

/** `children` are rendered between the buttons and the menu. */
export function HostButtons({ row, children }: { row: HostRow; children?: ReactNode }) {
  const words = useWords();
  const [dialogFor, setDialogFor] = useState<HostAction | null>(null);
  const { value } = useItem<Possibilities<HostAction>>(`/v1/hosts/${row.id}/actions`);
  const choose = (action: HostAction) => {
    const needsDialog = isLossy(HOST_ACTIONS[action]) || (action === "maintenance" && row.vms > 0);
    if (needsDialog) setDialogFor(action);
    else void act(`host/${row.id}`, words.doing.onHost(words.doing.host[action], row.name), hostRequest(row.id, action));
  };
  return (
    <>
      <Offers name={row.name} offers={value && offersOf(HOST_ACTIONS, value, words.doing.host, choose)} inFront={IN_FRONT}>
        {children}
      </Offers>
      {dialogFor && <HostDialog row={row} dialogFor={dialogFor} close={() => setDialogFor(null)} />}
    </>
  );
}

function HostDialog({ row, dialogFor, close }: { row: HostRow; dialogFor: HostAction; close: () => void }) {
  const words = useWords();
  const [, go] = useLocation();
  const text = words.doing.host[dialogFor];
  const titles: Partial<Record<HostAction, string>> = {
    maintenance: words.doing.maintenanceOf(row.name),
    confirm_off: words.doing.confirmOffOf(row.name),
  };
  const submit = async () => {
    const written = await act(`host/${row.id}`, words.doing.onHost(text, row.name), hostRequest(row.id, dialogFor));
    if (written && dialogFor === "remove") go("/hosts");
  };
  return (
    <Dialog
      title={titles[dialogFor] ?? words.doing.sure(text, row.name)}
      does={text}
      isLossy={isLossy(HOST_ACTIONS[dialogFor])}
      command={commandOf("host", row.name, HOST_ACTIONS[dialogFor])}
      submit={submit}
      close={close}
    >
      {dialogFor === "maintenance" ? <Preview host={row.name} /> : <p>{words.doing.hostLoses[dialogFor]}</p>}
    </Dialog>
  );
}

function Preview({ host }: { host: string }) {
  const words = useWords();
  const [view, setView] = useState<RehearsalView | null>(null);
  const [error, setError] = useState<Error | null>(null);
  useEffect(() => {
    postJson<RehearsalView>("/v1/rehearsals", { maintenance: host }).then(setView, (error: unknown) => setError(error as Error));
  }, [host]);
  if (error) return <Refused error={error} />;
  return <div aria-live="polite">{view ? <Fates {...view} title={words.doing.willFollow} /> : <p>{words.doing.loadingText}</p>}</div>;
}
