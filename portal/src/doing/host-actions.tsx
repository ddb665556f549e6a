// What can be done with a host. Maintenance shows first what becomes of its guests.

import { type ReactNode, useEffect, useState } from "react";
import { useLocation } from "wouter";
import { ask as askHost } from "../api.ts";
import { useItem } from "../item.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Refused } from "../parts/refused.tsx";
import { Fates } from "../parts/rehearsal.tsx";
import type { HostRow } from "../rows.ts";
import type { RehearsalView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { commandOf, HOST_ACTIONS, type HostAction, hostWish, isLossy, type Possibilities } from "./actions.ts";
import { act } from "./deeds.ts";
import { Offers, offersOf } from "./menu.tsx";

const IN_FRONT: readonly string[] = ["confirm_off", "call_back", "activate", "maintenance"];

/** `children` stand between the buttons and the menu. */
export function HostButtons({ row, children }: { row: HostRow; children?: ReactNode }) {
  const words = useWords();
  const [asked, ask] = useState<HostAction | null>(null);
  const { value } = useItem<Possibilities<HostAction>>(`/v1/hosts/${row.id}/actions`);
  const choose = (action: HostAction) => {
    const isAsked = isLossy(HOST_ACTIONS[action]) || (action === "maintenance" && row.vms > 0);
    if (isAsked) ask(action);
    else void act(`host/${row.id}`, words.doing.did(words.doing.host[action], row.name), hostWish(row.id, action));
  };
  return (
    <>
      <Offers name={row.name} offers={value && offersOf(HOST_ACTIONS, value, words.doing.host, choose)} inFront={IN_FRONT}>
        {children}
      </Offers>
      {asked && <HostDialog row={row} asked={asked} close={() => ask(null)} />}
    </>
  );
}

function HostDialog({ row, asked, close }: { row: HostRow; asked: HostAction; close: () => void }) {
  const words = useWords();
  const [, go] = useLocation();
  const text = words.doing.host[asked];
  const submit = async () => {
    const written = await act(`host/${row.id}`, words.doing.did(text, row.name), hostWish(row.id, asked));
    if (written && asked === "remove") go("/hosts");
  };
  return (
    <Dialog
      title={asked === "maintenance" ? words.doing.maintenanceOf(row.name) : words.doing.sure(text, row.name)}
      does={text}
      isLossy={isLossy(HOST_ACTIONS[asked])}
      command={commandOf("host", row.name, HOST_ACTIONS[asked])}
      submit={submit}
      close={close}
    >
      {asked === "maintenance" ? <Preview host={row.name} /> : <p>{words.doing.hostLoses[asked]}</p>}
    </Dialog>
  );
}

function Preview({ host }: { host: string }) {
  const words = useWords();
  const [view, setView] = useState<RehearsalView | null>(null);
  const [error, setError] = useState<Error | null>(null);
  useEffect(() => {
    askHost<RehearsalView>("/v1/rehearsals", { maintenance: host }).then(setView, (error: unknown) => setError(error as Error));
  }, [host]);
  if (error) return <Refused error={error} />;
  return <div aria-live="polite">{view ? <Fates {...view} title={words.doing.willFollow} /> : <p>{words.doing.asking}</p>}</div>;
}
