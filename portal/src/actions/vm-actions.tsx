// VM actions: buttons on the VM page and a menu in its row. Reversible actions run immediately; the others require
// confirmation and describe what is lost.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import PlayIcon from "@patternfly/react-icons/dist/esm/icons/play-icon";
import TerminalIcon from "@patternfly/react-icons/dist/esm/icons/terminal-icon";
import { type ReactNode, useState } from "react";
import { useLocation } from "wouter";
import { useItem } from "../item.ts";
import { MoveToClusterDialog } from "../clusters/choice.tsx";
import { Dialog } from "../components/dialog.tsx";
import type { VmRow, VmStatus } from "../rows.ts";
import { useSeesSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { ExportVmDialog } from "../transfer/export-dialog.tsx";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { commandOf, isDestructive, type Availabilities, VM_ACTIONS, type VmAction, vmRequest } from "./actions.ts";
import { CloneDialog } from "./clone.tsx";
import { runAction } from "./run-action.ts";
import { type ActionItem, ActionMenuItems, ActionMenu, ActionButtons, actionItemsOf } from "./menu.tsx";
import { MigrateDialog } from "./migrate.tsx";
import { RunOnceDialog } from "./run-once.tsx";
import { useMayManage } from "../projects/membership.ts";

type DialogAction = VmAction | "move_to" | "run_once" | "clone" | "export" | "change_cluster";

/** The most common actions, in button order. The others appear in the menu. */
const PRIMARY_ACTIONS: readonly string[] = ["start", "resume", "screen", "console", "cancel_migration", "shut_down", "migrate"];
/** A guest can ignore the power button, and then only a power-off stops it. */
const POWERING_DOWN_ACTIONS: readonly string[] = ["screen", "console", "power_off"];
/** Rarely used actions, listed only while they are applicable. */
const SELDOM: readonly string[] = ["resume", "cancel_migration"];

const actionLabel = (action: VmAction, { name }: VmRow, catalog: Catalog) => catalog.actions.did(catalog.actions.vm[action], name);

export function runVmAction(action: VmAction, row: VmRow, catalog: Catalog): void {
  void runAction(`vm/${row.id}`, actionLabel(action, row, catalog), vmRequest(row.id, action));
}

/** Returns `null` until the cluster responds. `setDialogFor` opens a dialog. */
function useActionItems(row: VmRow, setDialogFor: (dialogFor: DialogAction) => void): ActionItem[] | null {
  const catalog = useCatalog();
  const { value } = useItem<Availabilities<VmAction | "console" | "plug">>(`/v1/vms/${row.id}/actions`);
  const seesSite = useSeesSite();
  const mayExport = useMayManage();
  const hasClusters = useSignal(site, (it) => it.clusters.size > 1);
  if (!value) return null;
  const choose = (action: VmAction) => (isDestructive(VM_ACTIONS[action]) ? setDialogFor(action) : runVmAction(action, row, catalog));
  const all = actionItemsOf(VM_ACTIONS, value, catalog.actions.vm, choose);
  const offers = all.filter(({ id, refused }) => (!refused || !SELDOM.includes(id)) && (seesSite || id !== "migrate"));
  if (seesSite && value.migrate === "possible")
    offers.unshift({ id: "move_to", text: catalog.actions.migrateTo, choose: () => setDialogFor("move_to") });
  if (row.status === "Down" && value.start === "possible")
    offers.splice(1, 0, { id: "run_once", text: catalog.actions.runOnce.open, choose: () => setDialogFor("run_once") });
  // Like a hot plug, these need the admin role on the VM's cluster.
  if (value.plug === "possible") {
    const clone = { id: "clone", text: catalog.actions.clone.open, choose: () => setDialogFor("clone") };
    const exportVm = { id: "export", text: catalog.transfer.export.open, choose: () => setDialogFor("export") };
    const move = { id: "change_cluster", text: catalog.clusters.moveToCluster, choose: () => setDialogFor("change_cluster") };
    // Destructive actions stay last.
    offers.splice(
      offers.findLastIndex(({ isLossy }) => !isLossy) + 1,
      0,
      clone,
      ...(mayExport ? [exportVm] : []),
      ...(hasClusters ? [move] : []),
    );
  }
  if (row.host !== null && (value.start === "pointless" || row.status === "PoweringDown")) {
    const name = encodeURIComponent(row.name);
    const refused = typeof value.console === "object" ? value.console.refused : undefined;
    offers.push({ id: "console", refused, text: catalog.actions.console, href: `/console/${name}` });
    offers.push({ id: "screen", refused, text: catalog.actions.screen, href: `/screen/${name}` });
  }
  return offers;
}

function VmDialog({ row, dialogFor, close }: { row: VmRow; dialogFor: DialogAction | null; close: () => void }) {
  const catalog = useCatalog();
  const [, go] = useLocation();
  if (dialogFor === null) return null;
  if (dialogFor === "move_to") return <MigrateDialog row={row} close={close} />;
  if (dialogFor === "run_once") return <RunOnceDialog row={row} close={close} />;
  if (dialogFor === "clone") return <CloneDialog row={row} close={close} />;
  if (dialogFor === "export") return <ExportVmDialog row={row} close={close} />;
  if (dialogFor === "change_cluster") return <MoveToClusterDialog noun="vm" row={row} close={close} />;
  const submit = async () => {
    const written = await runAction(`vm/${row.id}`, actionLabel(dialogFor, row, catalog), vmRequest(row.id, dialogFor));
    if (written && dialogFor === "delete") go("/vms");
  };
  return (
    <Dialog
      title={catalog.actions.confirm(catalog.actions.vm[dialogFor], row.name)}
      does={catalog.actions.vm[dialogFor]}
      isLossy
      command={commandOf("vm", row.name, VM_ACTIONS[dialogFor])}
      submit={submit}
      close={close}
    >
      <p>{catalog.actions.vmWarnings[dialogFor]}</p>
    </Dialog>
  );
}

/** The buttons on the VM page. `children` are rendered between the buttons and the menu. */
export function VmButtons({ row, children }: { row: VmRow; children?: ReactNode }) {
  const [dialogFor, setDialogFor] = useState<DialogAction | null>(null);
  return (
    <>
      <ActionButtons
        name={row.name}
        offers={useActionItems(row, setDialogFor)}
        inFront={row.status === "PoweringDown" ? POWERING_DOWN_ACTIONS : PRIMARY_ACTIONS}
        hasFirst
      >
        {children}
      </ActionButtons>
      <VmDialog row={row} dialogFor={dialogFor} close={() => setDialogFor(null)} />
    </>
  );
}

/** The quick action in a VM's row, by status. The cluster may still reject it. */
const QUICK_ACTIONS: Partial<Record<VmStatus, "start" | "resume" | "console">> = {
  Down: "start",
  Suspended: "start",
  Paused: "resume",
  Up: "console",
};
const ICONS = { start: PlayIcon, resume: PlayIcon, console: TerminalIcon };

function QuickAction({ row }: { row: VmRow }) {
  const catalog = useCatalog();
  const soon = QUICK_ACTIONS[row.status];
  if (soon === undefined) return null;
  const Icon = ICONS[soon];
  const text = soon === "console" ? catalog.actions.did(catalog.actions.console, row.name) : actionLabel(soon, row, catalog);
  const does =
    soon === "console"
      ? { component: "a" as const, href: `/console/${encodeURIComponent(row.name)}` }
      : { onClick: () => void runAction(`vm/${row.id}`, text, vmRequest(row.id, soon)) };
  return <Button variant="plain" size="sm" icon={<Icon />} aria-label={text} title={text} {...does} />;
}

/** The menu in a table row. Availability is fetched when the menu opens. */
export function VmMenu({ row }: { row: VmRow }) {
  const catalog = useCatalog();
  const [dialogFor, setDialogFor] = useState<DialogAction | null>(null);
  return (
    <>
      <QuickAction row={row} />
      <ActionMenu label={catalog.actions.moreFor(row.name)}>
        {(close) => <RowItems row={row} setDialogFor={setDialogFor} close={close} />}
      </ActionMenu>
      <VmDialog row={row} dialogFor={dialogFor} close={() => setDialogFor(null)} />
    </>
  );
}

function RowItems({ row, setDialogFor, close }: { row: VmRow; setDialogFor: (dialogFor: DialogAction) => void; close: () => void }) {
  return <ActionMenuItems offers={useActionItems(row, setDialogFor)} close={close} />;
}
