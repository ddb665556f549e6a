// The power actions of a console. A blocked action shows its reason, and a destructive one needs a confirmation.

import { type Availabilities, isDestructive, rejectionOf, VM_ACTIONS, type VmAction } from "../actions/actions.ts";
import { readItem, write } from "../api.ts";
import type { ConsoleConnection } from "./connection.ts";
import { type ConsoleDialog, dialogButton, problemText } from "./dialog.ts";
import { button, createElement } from "./dom.ts";
import { catalog } from "./i18n.ts";

const POWER_ACTIONS = ["start", "resume", "shut_down", "reboot", "pause", "reset", "power_off"] as const;

export function powerControl(connection: ConsoleConnection): HTMLButtonElement {
  return dialogButton(catalog.power, async (dialog) => {
    const availabilities = await readItem<Availabilities<VmAction>>(`${connection.path}/actions`);
    const entries = POWER_ACTIONS.filter((action) => (availabilities[action] ?? "pointless") !== "pointless").map((action) => {
      const problem = rejectionOf(availabilities[action]);
      const control = button(catalog.actions.vm[action], () => runPowerAction(action, connection, dialog));
      control.disabled = problem !== undefined;
      return createElement("li", {}, control, problem ? createElement("small", {}, problemText(problem)) : "");
    });
    dialog.show(`${catalog.power}: ${connection.name.value}`, createElement("ul", {}, ...entries));
  });
}

function runPowerAction(action: (typeof POWER_ACTIONS)[number], connection: ConsoleConnection, dialog: ConsoleDialog): void {
  const texts = catalog.actions;
  const request = VM_ACTIONS[action];
  const send = () =>
    dialog.run(() => write({ ...request, method: "POST", path: connection.path + request.path }).then(() => dialog.close()));
  if (isDestructive(request)) {
    const confirm = Object.assign(button(texts.vm[action], send), { className: "danger" });
    dialog.show(texts.confirm(texts.vm[action], connection.name.value), texts.vmWarnings[action] ?? "", confirm);
  } else send();
}
