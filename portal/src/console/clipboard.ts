// Exchanges text with the guest's clipboard. Each direction takes a click, so that a guest can neither read nor replace
// the user's own clipboard.

import { button, createElement } from "./dom.ts";
import { catalog } from "./i18n.ts";

/** The VMM's limit, which counts UTF-8 with CRLF line endings. */
const MAX_TEXT_KIB = 256;

export class ClipboardPanel {
  private readonly outgoing = createElement("textarea", { spellcheck: false, autocapitalize: "off" });
  private readonly incoming = createElement("textarea", { readOnly: true });
  private readonly sendButton = button(catalog.clipboard.send, () => this.send());
  private readonly copyButton = button(catalog.copy, () => this.copy());
  private readonly status = createElement("p", { ariaLive: "polite" });
  readonly button = button(catalog.clipboard.title, () => this.toggle());
  readonly element = createElement(
    "div",
    { className: "typed", hidden: true },
    createElement("label", {}, catalog.clipboard.toGuest, this.outgoing),
    this.sendButton,
    createElement("label", {}, catalog.clipboard.fromGuest, this.incoming),
    this.copyButton,
    this.status,
  );

  /** `sendToGuest` returns false while the console is disconnected. */
  constructor(private readonly sendToGuest: (text: string) => boolean) {
    this.button.ariaExpanded = "false";
    this.copyButton.disabled = true;
  }

  setShared(isShared: boolean): void {
    this.outgoing.disabled = this.sendButton.disabled = !isShared;
    this.status.textContent = isShared ? catalog.clipboard.needsAgent : catalog.clipboard.off;
  }

  showGuestText(text: string): void {
    this.incoming.value = text;
    this.copyButton.disabled = text === "";
    this.status.textContent = catalog.clipboard.received;
  }

  private toggle(): void {
    this.element.hidden = !this.element.hidden;
    this.button.ariaExpanded = String(!this.element.hidden);
    if (!this.element.hidden) this.outgoing.focus();
  }

  private send(): void {
    const text = this.outgoing.value;
    if (new Blob([text.replaceAll("\n", "\r\n")]).size > MAX_TEXT_KIB << 10) {
      this.status.textContent = catalog.clipboard.tooLong(MAX_TEXT_KIB);
    } else if (this.sendToGuest(text)) {
      // The field may have contained a password.
      this.outgoing.value = "";
      this.status.textContent = catalog.clipboard.sent;
    } else {
      this.status.textContent = catalog.clipboard.disconnected;
    }
  }

  private copy(): void {
    navigator.clipboard.writeText(this.incoming.value).then(
      () => (this.status.textContent = catalog.copied),
      () => (this.status.textContent = catalog.clipboard.denied),
    );
  }
}
