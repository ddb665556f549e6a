// Host actions. Maintenance first shows a preview of what happens to the host's guests.

import { type ReactNode, useEffect, useState } from "react";
import { useLocation } from "wouter";
import { postJson } from "../api.ts";
import { useLiveResource } from "../item.ts";
import { MoveToClusterDialog } from "../clusters/choice.tsx";
import { Dialog } from "../components/dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { SimulationResult } from "../components/simulation.tsx";
import type { HostRow, HostStatus } from "../rows.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { SimulationView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { commandOf, HOST_ACTIONS, type HostAction, hostRequest, isDestructive, type Availabilities } from "./actions.ts";
import { runAction } from "./run-action.ts";
import { ActionButtons, type ActionItem, actionItemsOf } from "./menu.tsx";

const PRIMARY_ACTIONS: readonly HostAction[] = ["confirm_off", "call_back", "activate", "maintenance"];
/** The next step in each status keeps its button while it is blocked. */
const NEXT_STEPS: Partial<Record<HostStatus, HostAction>> = {
  Up: "maintenance",
  NonOperational: "maintenance",
  PreparingForMaintenance: "activate",
  Maintenance: "activate",
  NonResponsive: "confirm_off",
};

/** `children` are rendered between the buttons and the menu, which starts with the items of `extraItems`. */
export function HostButtons({
  row,
  extraItems = [],
  children,
}: {
  row: HostRow;
  extraItems?: readonly ActionItem[];
  children?: ReactNode;
}) {
  const catalog = useCatalog();
  const [dialogFor, setDialogFor] = useState<HostAction | null>(null);
  const [isMoving, setMoving] = useState(false);
  const hasClusters = useSignal(site, (it) => it.clusters.size > 1);
  const { purpose } = useSession();
  const { value } = useLiveResource<Availabilities<HostAction>>(`/v1/hosts/${row.id}/actions`);
  const onSelect = (action: HostAction) => {
    const needsDialog = isDestructive(HOST_ACTIONS[action]) || (action === "maintenance" && row.vms > 0);
    if (needsDialog) setDialogFor(action);
    else void runAction(`host/${row.id}`, catalog.actions.onHost(catalog.actions.host[action], row.name), hostRequest(row.id, action));
  };
  const denial = purpose === "admin" ? undefined : catalog.actions.forbidden[purpose];
  const moveItems = hasClusters
    ? [{ id: "move", disabledReason: denial, text: catalog.clusters.moveToCluster, onSelect: () => setMoving(true) }]
    : [];
  return (
    <>
      <ActionButtons
        name={row.name}
        items={value && [...extraItems, ...moveItems, ...actionItemsOf(HOST_ACTIONS, value, catalog.actions.host, onSelect)]}
        buttonIds={PRIMARY_ACTIONS.filter((id) => value?.[id] === "possible" || id === NEXT_STEPS[row.status])}
      >
        {children}
      </ActionButtons>
      {isMoving && <MoveToClusterDialog noun="host" row={row} close={() => setMoving(false)} />}
      {dialogFor && <HostDialog row={row} action={dialogFor} close={() => setDialogFor(null)} />}
    </>
  );
}

export function HostDialog({ row, action, close }: { row: HostRow; action: HostAction; close: () => void }) {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const text = catalog.actions.host[action];
  const titles: Partial<Record<HostAction, string>> = {
    maintenance: catalog.actions.maintenanceOf(row.name),
    confirm_off: catalog.actions.confirmOffOf(row.name),
  };
  const submit = async () => {
    const result = await runAction(`host/${row.id}`, catalog.actions.onHost(text, row.name), hostRequest(row.id, action));
    if (result && action === "remove") navigate("/hosts");
  };
  return (
    <Dialog
      title={titles[action] ?? catalog.actions.confirm(text, row.name)}
      submitLabel={text}
      isDestructive={isDestructive(HOST_ACTIONS[action])}
      command={commandOf("host", row.name, HOST_ACTIONS[action])}
      submit={submit}
      close={close}
    >
      {action === "maintenance" ? <MaintenancePreview host={row.name} /> : <p>{catalog.actions.hostWarnings[action]}</p>}
    </Dialog>
  );
}

function MaintenancePreview({ host }: { host: string }) {
  const catalog = useCatalog();
  const [view, setView] = useState<SimulationView | null>(null);
  const [error, setError] = useState<Error | null>(null);
  useEffect(() => {
    postJson<SimulationView>("/v1/rehearsals", { maintenance: host }).then(setView, (error: unknown) => setError(error as Error));
  }, [host]);
  if (error) return <RequestError error={error} />;
  return (
    <div aria-live="polite">
      {view ? <SimulationResult {...view} title={catalog.actions.expectedResult} /> : <p>{catalog.actions.loadingText}</p>}
    </div>
  );
}
