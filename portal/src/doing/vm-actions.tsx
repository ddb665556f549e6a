// What can be done with a VM: buttons on its page, a menu in its row. What can be undone asks nothing; the rest says what is lost.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import PlayIcon from "@patternfly/react-icons/dist/esm/icons/play-icon";
import TerminalIcon from "@patternfly/react-icons/dist/esm/icons/terminal-icon";
import { type ReactNode, useState } from "react";
import { useLocation } from "wouter";
import { useItem } from "../item.ts";
import { Dialog } from "../parts/dialog.tsx";
import type { VmRow, VmStatus } from "../rows.ts";
import { useSeesSite } from "../session.ts";
import { useWords, type Words } from "../words/index.ts";
import { commandOf, isLossy, type Possibilities, VM_ACTIONS, type VmAction, vmWish } from "./actions.ts";
import { act } from "./deeds.ts";
import { type Offer, OfferItems, OfferMenu, Offers, offersOf } from "./menu.tsx";
import { MoveDialog } from "./move.tsx";

type Asked = VmAction | "move_to";

/** What people come for, in the order in which it stands on the page; the others are in its menu. */
const IN_FRONT: readonly string[] = ["start", "resume", "console", "screen", "cancel_migration", "shut_down", "migrate"];
/** Looked for only while there is a use for it. */
const SELDOM: readonly string[] = ["resume", "cancel_migration"];

const said = (action: VmAction, { name }: VmRow, words: Words) => words.doing.did(words.doing.vm[action], name);

/** `null`: the cluster has not said yet. `ask` opens a dialog. */
function useOffers(row: VmRow, ask: (asked: Asked) => void): Offer[] | null {
  const words = useWords();
  const { value } = useItem<Possibilities<VmAction | "console">>(`/v1/vms/${row.id}/actions`);
  const seesSite = useSeesSite();
  if (!value) return null;
  const choose = (action: VmAction) =>
    isLossy(VM_ACTIONS[action]) ? ask(action) : void act(`vm/${row.id}`, said(action, row, words), vmWish(row.id, action));
  const all = offersOf(VM_ACTIONS, value, words.doing.vm, choose);
  const offers = all.filter(({ id, refused }) => (!refused || !SELDOM.includes(id)) && (seesSite || id !== "migrate"));
  if (seesSite && value.migrate === "possible") offers.unshift({ id: "move_to", text: words.doing.moveTo, choose: () => ask("move_to") });
  if (row.host !== null && value.start === "pointless") {
    const name = encodeURIComponent(row.name);
    const refused = typeof value.console === "object" ? value.console.refused : undefined;
    offers.push({ id: "console", refused, text: words.doing.console, href: `/console/${name}` });
    offers.push({ id: "screen", refused, text: words.doing.screen, href: `/screen/${name}` });
  }
  return offers;
}

function VmDialog({ row, asked, close }: { row: VmRow; asked: Asked | null; close: () => void }) {
  const words = useWords();
  const [, go] = useLocation();
  if (asked === null) return null;
  if (asked === "move_to") return <MoveDialog row={row} close={close} />;
  const submit = async () => {
    const written = await act(`vm/${row.id}`, said(asked, row, words), vmWish(row.id, asked));
    if (written && asked === "delete") go("/vms");
  };
  return (
    <Dialog
      title={words.doing.sure(words.doing.vm[asked], row.name)}
      does={words.doing.vm[asked]}
      isLossy
      command={commandOf("vm", row.name, VM_ACTIONS[asked])}
      submit={submit}
      close={close}
    >
      <p>{words.doing.vmLoses[asked]}</p>
    </Dialog>
  );
}

/** On the page of the VM. `children` stand between the buttons and the menu. */
export function VmButtons({ row, children }: { row: VmRow; children?: ReactNode }) {
  const [asked, ask] = useState<Asked | null>(null);
  return (
    <>
      <Offers name={row.name} offers={useOffers(row, ask)} inFront={IN_FRONT} hasFirst>
        {children}
      </Offers>
      <VmDialog row={row} asked={asked} close={() => ask(null)} />
    </>
  );
}

/** What most people want of a VM in this state, from its row. The cluster may still refuse. */
const SOON: Partial<Record<VmStatus, "start" | "resume" | "console">> = {
  Down: "start",
  Suspended: "start",
  Paused: "resume",
  Up: "console",
};
const ICONS = { start: PlayIcon, resume: PlayIcon, console: TerminalIcon };

function Soon({ row }: { row: VmRow }) {
  const words = useWords();
  const soon = SOON[row.status];
  if (soon === undefined) return null;
  const Icon = ICONS[soon];
  const text = soon === "console" ? words.doing.did(words.doing.console, row.name) : said(soon, row, words);
  const does =
    soon === "console"
      ? { component: "a" as const, href: `/console/${encodeURIComponent(row.name)}` }
      : { onClick: () => void act(`vm/${row.id}`, text, vmWish(row.id, soon)) };
  return <Button variant="plain" size="sm" icon={<Icon />} aria-label={text} title={text} {...does} />;
}

/** In a row of a table. The cluster is asked when somebody opens the menu. */
export function VmMenu({ row }: { row: VmRow }) {
  const words = useWords();
  const [asked, ask] = useState<Asked | null>(null);
  return (
    <>
      <Soon row={row} />
      <OfferMenu label={words.doing.moreFor(row.name)}>{(close) => <RowItems row={row} ask={ask} close={close} />}</OfferMenu>
      <VmDialog row={row} asked={asked} close={() => ask(null)} />
    </>
  );
}

function RowItems({ row, ask, close }: { row: VmRow; ask: (asked: Asked) => void; close: () => void }) {
  return <OfferItems offers={useOffers(row, ask)} close={close} />;
}
