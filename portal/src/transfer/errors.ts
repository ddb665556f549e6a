// Failures that the browser detects while it reads or builds a file.

import type { Catalog } from "../i18n/index.ts";

/** A message that is translated when it is shown, so that it follows the selected language. */
export type LocalizedMessage = (texts: Catalog["transfer"]["messages"]) => string;

export class TransferError extends Error {
  constructor(readonly text: LocalizedMessage) {
    super("transfer failed");
  }
}
