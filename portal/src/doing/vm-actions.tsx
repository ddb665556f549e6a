// VM actions: buttons on the VM page and a menu in its row. Reversible actions run immediately; the others require
// confirmation and describe what is lost.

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
import { commandOf, isLossy, type Possibilities, VM_ACTIONS, type VmAction, vmRequest } from "./actions.ts";
import { act } from "./deeds.ts";
import { type Offer, OfferItems, OfferMenu, Offers, offersOf } from "./menu.tsx";
import { MoveDialog } from "./move.tsx";

type DialogAction = VmAction | "move_to";

/** The most common actions, in button order. The others appear in the menu. */
const IN_FRONT: readonly string[] = ["start", "resume", "screen", "console", "cancel_migration", "shut_down", "migrate"];
/** Rarely used actions, listed only while they are applicable. */
const SELDOM: readonly string[] = ["resume", "cancel_migration"];

const actionLabel = (action: VmAction, { name }: VmRow, words: Words) => words.doing.did(words.doing.vm[action], name);

/** Returns `null` until the cluster responds. `setDialogFor` opens a dialog. */
function useOffers(row: VmRow, setDialogFor: (dialogFor: DialogAction) => void): Offer[] | null {
  const words = useWords();
  const { value } = useItem<Possibilities<VmAction | "console">>(`/v1/vms/${row.id}/actions`);
  const seesSite = useSeesSite();
  if (!value) return null;
  const choose = (action: VmAction) =>
    isLossy(VM_ACTIONS[action])
      ? setDialogFor(action)
      : void act(`vm/${row.id}`, actionLabel(action, row, words), vmRequest(row.id, action));
  const all = offersOf(VM_ACTIONS, value, words.doing.vm, choose);
  const offers = all.filter(({ id, refused }) => (!refused || !SELDOM.includes(id)) && (seesSite || id !== "migrate"));
  if (seesSite && value.migrate === "possible")
    offers.unshift({ id: "move_to", text: words.doing.moveTo, choose: () => setDialogFor("move_to") });
  if (row.host !== null && value.start === "pointless") {
    const name = encodeURIComponent(row.name);
    const refused = typeof value.console === "object" ? value.console.refused : undefined;
    offers.push({ id: "console", refused, text: words.doing.console, href: `/console/${name}` });
    offers.push({ id: "screen", refused, text: words.doing.screen, href: `/screen/${name}` });
  }
  return offers;
}

function VmDialog({ row, dialogFor, close }: { row: VmRow; dialogFor: DialogAction | null; close: () => void }) {
  const words = useWords();
  const [, go] = useLocation();
  if (dialogFor === null) return null;
  if (dialogFor === "move_to") return <MoveDialog row={row} close={close} />;
  const submit = async () => {
    const written = await act(`vm/${row.id}`, actionLabel(dialogFor, row, words), vmRequest(row.id, dialogFor));
    if (written && dialogFor === "delete") go("/vms");
  };
  return (
    <Dialog
      title={words.doing.sure(words.doing.vm[dialogFor], row.name)}
      does={words.doing.vm[dialogFor]}
      isLossy
      command={commandOf("vm", row.name, VM_ACTIONS[dialogFor])}
      submit={submit}
      close={close}
    >
      <p>{words.doing.vmLoses[dialogFor]}</p>
    </Dialog>
  );
}

/** The buttons on the VM page. `children` are rendered between the buttons and the menu. */
export function VmButtons({ row, children }: { row: VmRow; children?: ReactNode }) {
  const [dialogFor, setDialogFor] = useState<DialogAction | null>(null);
  return (
    <>
      <Offers name={row.name} offers={useOffers(row, setDialogFor)} inFront={IN_FRONT} hasFirst>
        {children}
      </Offers>
      <VmDialog row={row} dialogFor={dialogFor} close={() => setDialogFor(null)} />
    </>
  );
}

/** The quick action in a VM's row, by status. The cluster may still reject it. */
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
  const text = soon === "console" ? words.doing.did(words.doing.console, row.name) : actionLabel(soon, row, words);
  const does =
    soon === "console"
      ? { component: "a" as const, href: `/console/${encodeURIComponent(row.name)}` }
      : { onClick: () => void act(`vm/${row.id}`, text, vmRequest(row.id, soon)) };
  return <Button variant="plain" size="sm" icon={<Icon />} aria-label={text} title={text} {...does} />;
}

/** The menu in a table row. Availability is fetched when the menu opens. */
export function VmMenu({ row }: { row: VmRow }) {
  const words = useWords();
  const [dialogFor, setDialogFor] = useState<DialogAction | null>(null);
  return (
    <>
      <Soon row={row} />
      <OfferMenu label={words.doing.moreFor(row.name)}>
        {(close) => <RowItems row={row} setDialogFor={setDialogFor} close={close} />}
      </OfferMenu>
      <VmDialog row={row} dialogFor={dialogFor} close={() => setDialogFor(null)} />
    </>
  );
}

function RowItems({ row, setDialogFor, close }: { row: VmRow; setDialogFor: (dialogFor: DialogAction) => void; close: () => void }) {
  return <OfferItems offers={useOffers(row, setDialogFor)} close={close} />;
}
