// Powers a host off or on through its fence devices, and shows the result.

import { replaceCliHints } from "../admin/errors.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { rewriteReason } from "../i18n/reason.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import type { HostView } from "../views.ts";

export function PowerDialog({ host, action, ...dialogProps }: DialogBaseProps & { host: HostView; action: "on" | "off" }) {
  const texts = useCatalog().hostAdmin;
  return (
    <FormDialog
      {...dialogProps}
      isDestructive={action === "off"}
      request={{ method: "POST", path: `/v1/hosts/${host.id}/power`, body: { action } }}
    >
      <p>{texts.powerHelp[action]}</p>
    </FormDialog>
  );
}

export function PowerStatus({ order: { action, by, outcome } }: { order: NonNullable<HostView["power_order"]> }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  const text = () => {
    if (outcome === null) return texts.powering[action](by);
    if (outcome === "done") return texts.powered[action];
    return texts.powerFailed[action](catalog.reason(rewriteReason(outcome.failed, (text) => replaceCliHints(text, catalog.admin))));
  };
  return (
    <p className="banner" role="status">
      {text()}
    </p>
  );
}
