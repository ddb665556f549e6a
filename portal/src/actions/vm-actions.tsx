// VM actions: buttons on the VM page and a menu in its row. Reversible actions run immediately; the others require
// confirmation and describe what is lost.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import DesktopIcon from "@patternfly/react-icons/dist/esm/icons/desktop-icon";
import PlayIcon from "@patternfly/react-icons/dist/esm/icons/play-icon";
import TerminalIcon from "@patternfly/react-icons/dist/esm/icons/terminal-icon";
import { type ReactNode, useState } from "react";
import { useLocation } from "wouter";
import { useLiveResource } from "../item.ts";
import { MoveToClusterDialog } from "../clusters/choice.tsx";
import { Dialog } from "../components/dialog.tsx";
import type { VmRow, VmStatus } from "../rows.ts";
import { useCanViewSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { ExportVmDialog } from "../transfer/export-dialog.tsx";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { commandOf, isDestructive, rejectionOf, type Availabilities, VM_ACTIONS, type VmAction, vmRequest } from "./actions.ts";
import { CloneDialog } from "./clone.tsx";
import { runAction } from "./run-action.ts";
import { type ActionItem, ActionMenuItems, ActionMenu, ActionButtons, actionItemsOf } from "./menu.tsx";
import { MigrateDialog } from "./migrate.tsx";
import { RunOnceDialog } from "./run-once.tsx";
import { useManageAvailability } from "../projects/membership.ts";
import { CreateSnapshot, CreateTemplate } from "../storage/snapshot-dialogs.tsx";
import { vmPage } from "../page-paths.ts";

type DialogAction = VmAction | "snapshot" | "run_once" | "clone" | "template" | "export" | "change_cluster";

/** The buttons of a VM in each status, in order. The other actions appear in the menu. */
const BUTTONS: Partial<Record<VmStatus, readonly string[]>> = {
  Down: ["start"],
  Suspended: ["start"],
  WaitForLaunch: ["shut_down"],
  Paused: ["resume", "screen", "console"],
  MigratingFrom: ["screen", "console", "cancel_migration", "shut_down"],
  // A guest can ignore the power button, and then only a power-off stops it.
  PoweringDown: ["screen", "console", "power_off"],
};
const RUNNING_BUTTONS = ["screen", "console", "shut_down", "migrate"];
const buttonsOf = ({ status }: VmRow) => BUTTONS[status] ?? RUNNING_BUTTONS;
/** These undo a pause or a migration, so they are not listed without one. */
const UNDO_ACTIONS: readonly string[] = ["resume", "cancel_migration"];

const actionLabel = (action: VmAction, { name }: VmRow, catalog: Catalog) => catalog.actions.did(catalog.actions.vm[action], name);

export function runVmAction(action: VmAction, row: VmRow, catalog: Catalog): void {
  void runAction(`vm/${row.id}`, actionLabel(action, row, catalog), vmRequest(row.id, action));
}

/** Returns `null` until the cluster responds. `setDialogFor` opens a dialog. */
function useActionItems(row: VmRow, setDialogFor: (dialogFor: DialogAction) => void): ActionItem[] | null {
  const catalog = useCatalog();
  const { value: availabilities } = useLiveResource<Availabilities<VmAction | "console" | "change" | "plug">>(`/v1/vms/${row.id}/actions`);
  const canViewSite = useCanViewSite();
  const mayManage = useManageAvailability();
  const hasClusters = useSignal(site, (it) => it.clusters.size > 1);
  if (!availabilities) return null;
  const onSelect = (action: VmAction) =>
    action === "migrate" || isDestructive(VM_ACTIONS[action]) ? setDialogFor(action) : runVmAction(action, row, catalog);
  const dialogItem = (id: DialogAction, text: string, disabledReason: ActionItem["disabledReason"]) => ({
    id,
    text,
    disabledReason,
    onSelect: () => setDialogFor(id),
  });
  const items = actionItemsOf(VM_ACTIONS, availabilities, catalog.actions.vm, onSelect)
    .filter(({ id, disabledReason }) => !disabledReason || !UNDO_ACTIONS.includes(id) || buttonsOf(row).includes(id))
    // Users without a site role see no hosts to migrate to.
    .filter(({ id }) => canViewSite || id !== "migrate");
  if (row.status === "Down") items.splice(1, 0, dialogItem("run_once", catalog.actions.runOnce.open, rejectionOf(availabilities.start)));
  // Like a hot plug, a clone, an export and a move need the admin role on the VM's cluster.
  const denial = rejectionOf(availabilities.plug);
  // Destructive actions stay last.
  items.splice(
    items.findLastIndex(({ isDestructive }) => !isDestructive) + 1,
    0,
    dialogItem("snapshot", `${catalog.storage.take}…`, rejectionOf(availabilities.change)),
    dialogItem("clone", catalog.actions.clone.open, denial),
    dialogItem("template", `${catalog.storage.makeTemplate}…`, mayManage ? denial : catalog.actions.forbidden.user),
    dialogItem("export", catalog.transfer.export.open, mayManage ? denial : catalog.actions.exportDenied),
    ...(hasClusters ? [dialogItem("change_cluster", catalog.clusters.moveToCluster, denial)] : []),
  );
  if (row.host !== null && buttonsOf(row).includes("console")) {
    const [name, disabledReason] = [encodeURIComponent(row.name), rejectionOf(availabilities.console)];
    items.unshift(
      { id: "screen", disabledReason, text: catalog.actions.screen, href: `/screen/${name}` },
      { id: "console", disabledReason, text: catalog.actions.console, href: `/console/${name}` },
    );
  }
  return items;
}

function VmDialog({ row, action, close }: { row: VmRow; action: DialogAction | null; close: () => void }) {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  if (action === null) return null;
  if (action === "snapshot") {
    const { take } = catalog.storage;
    return <CreateSnapshot title={`${take}: ${row.name}`} submitLabel={take} vm={row.id} isRunning={row.host !== null} close={close} />;
  }
  if (action === "template") {
    const { makeTemplate } = catalog.storage;
    return <CreateTemplate title={`${makeTemplate}: ${row.name}`} submitLabel={makeTemplate} from={{ vm: row.id }} close={close} />;
  }
  if (action === "migrate") return <MigrateDialog row={row} close={close} />;
  if (action === "run_once") return <RunOnceDialog row={row} close={close} />;
  if (action === "clone") return <CloneDialog row={row} close={close} />;
  if (action === "export") return <ExportVmDialog row={row} close={close} />;
  if (action === "change_cluster") return <MoveToClusterDialog noun="vm" row={row} close={close} />;
  const submit = async () => {
    const result = await runAction(`vm/${row.id}`, actionLabel(action, row, catalog), vmRequest(row.id, action));
    if (result && action === "delete") navigate("/vms");
  };
  return (
    <Dialog
      title={catalog.actions.confirm(catalog.actions.vm[action], row.name)}
      submitLabel={catalog.actions.vm[action]}
      isDestructive
      command={commandOf("vm", row.name, VM_ACTIONS[action])}
      submit={submit}
      close={close}
    >
      <p>{catalog.actions.vmWarnings[action]}</p>
    </Dialog>
  );
}

/** The buttons on the VM page. `children` are rendered between the buttons and the menu. */
export function VmButtons({ row, children }: { row: VmRow; children?: ReactNode }) {
  const [dialogFor, setDialogFor] = useState<DialogAction | null>(null);
  return (
    <>
      <ActionButtons name={row.name} items={useActionItems(row, setDialogFor)} buttonIds={buttonsOf(row)} highlightsFirst>
        {children}
      </ActionButtons>
      <VmDialog row={row} action={dialogFor} close={() => setDialogFor(null)} />
    </>
  );
}

const ICONS = { start: PlayIcon, resume: PlayIcon, screen: DesktopIcon, console: TerminalIcon };
/** The quick actions in a VM's row, by status. The cluster may still reject them. */
const QUICK_ACTIONS: Partial<Record<VmStatus, readonly (keyof typeof ICONS)[]>> = {
  Down: ["start"],
  Suspended: ["start"],
  Paused: ["resume"],
  Up: ["screen", "console"],
};

function QuickAction({ row, action }: { row: VmRow; action: keyof typeof ICONS }) {
  const catalog = useCatalog();
  const Icon = ICONS[action];
  const isConsole = action === "screen" || action === "console";
  const text = isConsole ? catalog.actions.did(catalog.actions[action], row.name) : actionLabel(action, row, catalog);
  const buttonProps = isConsole
    ? { component: "a" as const, href: `/${action}/${encodeURIComponent(row.name)}` }
    : { onClick: () => runVmAction(action, row, catalog) };
  return <Button variant="plain" size="sm" icon={<Icon />} aria-label={text} title={text} {...buttonProps} />;
}

/** The menu in a table row. Availability is fetched when the menu opens. */
export function VmMenu({ row }: { row: VmRow }) {
  const catalog = useCatalog();
  const [dialogFor, setDialogFor] = useState<DialogAction | null>(null);
  return (
    <>
      {QUICK_ACTIONS[row.status]?.map((action) => (
        <QuickAction key={action} row={row} action={action} />
      ))}
      <ActionMenu label={catalog.actions.moreFor(row.name)}>
        {(close) => <RowItems row={row} setDialogFor={setDialogFor} close={close} />}
      </ActionMenu>
      <VmDialog row={row} action={dialogFor} close={() => setDialogFor(null)} />
    </>
  );
}

function RowItems({ row, setDialogFor, close }: { row: VmRow; setDialogFor: (dialogFor: DialogAction) => void; close: () => void }) {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const actionItems = useActionItems(row, setDialogFor);
  const tabs = Object.entries({ hardware: catalog.vmPage.hardware, snapshots: catalog.storage.snapshots });
  const links = tabs.map(([id, text]) => ({ id, text, onSelect: () => navigate(`${vmPage(row.name)}/${id}`) }));
  // The row has its own buttons for the consoles of a running VM.
  const menuActions = actionItems?.filter(({ href }) => href === undefined || row.status !== "Up");
  return <ActionMenuItems items={menuActions ? [...links, ...menuActions] : null} close={close} />;
}
