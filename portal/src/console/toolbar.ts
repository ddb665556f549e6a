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
  private otherHostLinks: HTMLAnchorElement[] = [];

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
    this.renderStatus();
    connection.state.subscribe(() => {
      this.renderStatus();
      if (connection.state.value.kind === "connected") void this.loadOtherHosts();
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
    this.renderStatus();
  }

  private pageOf(page: "vms" | "console"): string {
    return `/${page}/${encodeURIComponent(this.connection.name.value)}`;
  }

  private renderStatus(): void {
    const { value } = this.connection.state;
    this.statusElement.classList.toggle("bad", value.kind === "disconnected" || value.kind === "rejected");
    this.statusElement.replaceChildren(...this.statusContent());
  }

  private statusContent(): (Node | string)[] {
    const { value } = this.connection.state;
    switch (value.kind) {
      case "connecting":
        return [catalog.connecting];
      case "connected":
        return [this.connectedText];
      case "waiting":
        return [catalog.waits];
      case "ended":
        return [catalog.ended, " ", button(catalog.start, () => void this.start())];
      case "disconnected":
        // Guests that use direct kernel boot have no graphical console.
        if (value.reason && this.kind === "screen")
          return [value.reason, createElement("a", { href: this.pageOf("console") }, catalog.toConsole)];
        if (value.reason) return [value.reason];
        return this.otherHostLinks.length === 0 ? [catalog.lost] : [catalog.lost, " · ", catalog.elsewhere, ...this.otherHostLinks];
      case "rejected":
        return this.errorText(value.problem.status);
    }
  }

  private errorText(status: number): (Node | string)[] {
    if (status === 403) return [catalog.mayOnlyLook];
    if (status === 404) return [catalog.noSuchVm];
    // The VM page prompts for sign-in.
    return [catalog.signedOut, " ", createElement("a", { href: this.pageOf("vms") }, catalog.signIn)];
  }

  private async loadOtherHosts(): Promise<void> {
    this.otherHostLinks = await otherHostLinks().catch(() => this.otherHostLinks);
  }

  private async start(): Promise<void> {
    try {
      await write({ method: "POST", path: `${this.connection.path}/start` });
    } catch (error) {
      this.statusElement.replaceChildren((error as Error).message);
    }
  }
}
