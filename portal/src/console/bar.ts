// The console toolbar: VM name, connection state and actions.

import { write } from "../api.ts";
import { button, make } from "./dom.ts";
import { otherHosts } from "./elsewhere.ts";
import type { Line, Part } from "./line.ts";
import { words } from "./words.ts";

export class Bar {
  readonly element: HTMLElement;
  private readonly statusElement = make("span", { className: "said", role: "status" });
  /** Links to other hosts, fetched while a host still responds. */
  private elsewhere: HTMLAnchorElement[] = [];

  /** `connected`: the status text to show while connected. */
  constructor(
    private readonly part: Part,
    private readonly line: Line,
    tools: readonly HTMLElement[],
    private connected = words.connected,
  ) {
    const toVm = make("a");
    const call = () => {
      const name = line.name.value;
      toVm.textContent = name;
      toVm.href = this.pageOf("vms");
      document.title = words.title[part](name);
    };
    call();
    line.name.subscribe(call);
    this.show();
    line.state.subscribe(() => {
      this.show();
      if (line.state.value.is === "connected") void this.lookElsewhere();
    });
    const toolbar = make("div", { role: "toolbar", ariaLabel: words.tools }, ...tools);
    // Keep the keyboard focus on the guest when a button is clicked.
    toolbar.addEventListener("mousedown", (event) => event.preventDefault());
    this.element = make("header", { className: "bar" }, make("h1", {}, toVm), this.statusElement, toolbar);
  }

  /** Replaces the status text shown while connected. */
  setConnectedText(text: string): void {
    if (text === this.connected) return;
    this.connected = text;
    this.show();
  }

  private pageOf(what: "vms" | "console"): string {
    return `/${what}/${encodeURIComponent(this.line.name.value)}`;
  }

  private show(): void {
    const { value } = this.line.state;
    this.statusElement.classList.toggle("bad", value.is === "lost" || value.is === "refused");
    this.statusElement.replaceChildren(...this.parts());
  }

  private parts(): (Node | string)[] {
    const { value } = this.line.state;
    switch (value.is) {
      case "connecting":
        return [words.connecting];
      case "connected":
        return [this.connected];
      case "waits":
        return [words.waits];
      case "ended":
        return [words.ended, " ", button(words.start, () => void this.start())];
      case "lost":
        // Guests that use direct kernel boot have no graphical console.
        if (value.why && this.part === "screen") return [value.why, make("a", { href: this.pageOf("console") }, words.toConsole)];
        if (value.why) return [value.why];
        return this.elsewhere.length === 0 ? [words.lost] : [words.lost, " · ", words.elsewhere, ...this.elsewhere];
      case "refused":
        return this.refusal(value.problem.status);
    }
  }

  private refusal(status: number): (Node | string)[] {
    if (status === 403) return [words.mayOnlyLook];
    if (status === 404) return [words.noSuchVm];
    // The VM page prompts for sign-in.
    return [words.signedOut, " ", make("a", { href: this.pageOf("vms") }, words.signIn)];
  }

  private async lookElsewhere(): Promise<void> {
    this.elsewhere = await otherHosts().catch(() => this.elsewhere);
  }

  private async start(): Promise<void> {
    try {
      await write({ method: "POST", path: `${this.line.path}/start` });
    } catch (error) {
      this.statusElement.replaceChildren((error as Error).message);
    }
  }
}
