// Host messages about a host or VM, translated if the catalog has the message and in English otherwise.

import type { Problem } from "../api.ts";
import type { Message } from "../rows.ts";
import type { MessageCatalog } from "../i18n/event-text.ts";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { capitalize, TextWithCommands } from "./command.tsx";

export function ServerMessage({ message }: { message: Message }) {
  const catalog = useCatalog();
  return <TextWithCommands text={localizeMessage(message, catalog)} />;
}

export function localizeMessage(message: Message, catalog: Catalog): string {
  return tryTranslate(catalog.messages[message.code], message.params) ?? inEnglish(message);
}

/** Returns the localized text of an API error: the failure, its cause and the next step. */
export function localizeProblem({ detail, action, params = {} }: Problem, code: string, catalog: Catalog): string {
  // The underlying storage error is available only in `detail`.
  const templateParams = {
    ...(code === "storage-failed" && { why: detail }),
    ...params,
    ...("why" in params && { why: catalog.reason(params) }),
  };
  return tryTranslate(catalog.problems[code], templateParams) ?? capitalize([detail, action].filter(Boolean).join("; "));
}

/** Returns nothing if the catalog lacks the message, or an older host omitted one of its parameters. */
function tryTranslate(template: MessageCatalog[string], params: Readonly<Record<string, string>>): string | null {
  if (!template) return null;
  const missingParams: string[] = [];
  const trackedParams = new Proxy(params, {
    get: (target, name: string) => target[name] ?? (missingParams.push(name), ""),
  });
  const text = template(trackedParams);
  return missingParams.length === 0 ? text : null;
}

/** Host messages start in lowercase so that they can be embedded. Capitalize them unless they start with a name. */
function inEnglish({ text, params }: Message): string {
  const beginsWithName = Object.values(params).some((name) => name !== "" && text.startsWith(name) && !name.includes(" "));
  return beginsWithName ? text : capitalize(text);
}
