// The console toolbar: VM name, connection state and actions.

import { write } from "../api.ts";
import { button, createElement } from "./dom.ts";
import { otherHostLinks } from "./other-hosts.ts";
import type { ConsoleConnection, ConsoleKind } from "./connection.ts";
import { catalog } from "./i18n.ts";
import { cdControl } from "./cd.ts";
import { powerControl } from "./power.ts";

export class Toolbar {
  readonly element: HTMLElement;
  /** Gets the focus when the keyboard is released, because Enter on it does not affect the guest. */
  readonly vmLink = createElement("a");
  private readonly statusElement = createElement("span", { className: "status-text", role: "status" });
  /** Links to other hosts, fetched while a host still responds. */
  private elsewhere: HTMLAnchorElement[] = [];

  /** `connectedText`: the status text to show while connected. */
  constructor(
    private readonly kind: ConsoleKind,
    private readonly connection: ConsoleConnection,
    tools: readonly HTMLElement[],
    private connectedText = catalog.connected,
  ) {
    const updateName = () => {
      const name = connection.name.value;
      this.vmLink.textContent = name;
      this.vmLink.href = this.pageOf("vms");
      document.title = catalog.title[kind](name);
    };
    updateName();
    connection.name.subscribe(updateName);
    this.show();
    connection.state.subscribe(() => {
      this.show();
      if (connection.state.value.is === "connected") void this.showOtherHosts();
    });
    const toolbar = createElement(
      "div",
      { role: "toolbar", ariaLabel: catalog.tools },
      powerControl(connection),
      cdControl(connection),
      ...tools,
    );
    // Keep the keyboard focus on the guest when a button is clicked.
    toolbar.addEventListener("mousedown", (event) => event.preventDefault());
    const hint = createElement("span", { className: "release-hint" }, catalog.releaseHint);
    this.element = createElement("header", { className: "bar" }, createElement("h1", {}, this.vmLink), this.statusElement, hint, toolbar);
  }

  /** Replaces the status text shown while connected. */
  setConnectedText(text: string): void {
    if (text === this.connectedText) return;
    this.connectedText = text;
    this.show();
  }

  private pageOf(page: "vms" | "console"): string {
    return `/${page}/${encodeURIComponent(this.connection.name.value)}`;
  }

  private show(): void {
    const { value } = this.connection.state;
    this.statusElement.classList.toggle("bad", value.is === "lost" || value.is === "refused");
    this.statusElement.replaceChildren(...this.parts());
  }

  private parts(): (Node | string)[] {
    const { value } = this.connection.state;
    switch (value.is) {
      case "connecting":
        return [catalog.connecting];
      case "connected":
        return [this.connectedText];
      case "waits":
        return [catalog.waits];
      case "ended":
        return [catalog.ended, " ", button(catalog.start, () => void this.start())];
      case "lost":
        // Guests that use direct kernel boot have no graphical console.
        if (value.why && this.kind === "screen")
          return [value.why, createElement("a", { href: this.pageOf("console") }, catalog.toConsole)];
        if (value.why) return [value.why];
        return this.elsewhere.length === 0 ? [catalog.lost] : [catalog.lost, " · ", catalog.elsewhere, ...this.elsewhere];
      case "refused":
        return this.errorText(value.problem.status);
    }
  }

  private errorText(status: number): (Node | string)[] {
    if (status === 403) return [catalog.mayOnlyLook];
    if (status === 404) return [catalog.noSuchVm];
    // The VM page prompts for sign-in.
    return [catalog.signedOut, " ", createElement("a", { href: this.pageOf("vms") }, catalog.signIn)];
  }

  private async showOtherHosts(): Promise<void> {
    this.elsewhere = await otherHostLinks().catch(() => this.elsewhere);
  }

  private async start(): Promise<void> {
    try {
      await write({ method: "POST", path: `${this.connection.path}/start` });
    } catch (error) {
      this.statusElement.replaceChildren((error as Error).message);
    }
  }
}
