// The line above a guest: which VM it is, how the connection is, and what can be done.

import { write } from "../api.ts";
import { button, make } from "./dom.ts";
import { otherHosts } from "./elsewhere.ts";
import type { Line, Part } from "./line.ts";
import { words } from "./words.ts";

export class Bar {
  readonly element: HTMLElement;
  private readonly said = make("span", { className: "said", role: "status" });
  /** Asked for while somebody answers. */
  private elsewhere: HTMLAnchorElement[] = [];

  /** `connected`: what to say of a connection that is there. */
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
    // Who clicks goes on typing to the guest.
    toolbar.addEventListener("mousedown", (event) => event.preventDefault());
    this.element = make("header", { className: "bar" }, make("h1", {}, toVm), this.said, toolbar);
  }

  /** Says something else of a connection that is there. */
  sayOnceConnected(text: string): void {
    if (text === this.connected) return;
    this.connected = text;
    this.show();
  }

  private pageOf(what: "vms" | "console"): string {
    return `/${what}/${encodeURIComponent(this.line.name.value)}`;
  }

  private show(): void {
    const { value } = this.line.state;
    this.said.classList.toggle("bad", value.is === "lost" || value.is === "refused");
    this.said.replaceChildren(...this.parts());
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
        // Guests that boot a kernel have no screen.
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
    // The page of the VM asks who that is.
    return [words.signedOut, " ", make("a", { href: this.pageOf("vms") }, words.signIn)];
  }

  private async lookElsewhere(): Promise<void> {
    this.elsewhere = await otherHosts().catch(() => this.elsewhere);
  }

  private async start(): Promise<void> {
    try {
      await write({ method: "POST", path: `${this.line.path}/start` });
    } catch (error) {
      this.said.replaceChildren((error as Error).message);
    }
  }
}
