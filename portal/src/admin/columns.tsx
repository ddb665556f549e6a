// The columns and notices that many tables share.

import type { ComponentProps } from "react";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { StatusIcon } from "../components/status.tsx";
import type { Column } from "../components/table/columns.ts";
import { useCatalog } from "../i18n/index.ts";

type Tone = ComponentProps<typeof StatusIcon>["tone"];

/** A column of names, each a link to its page. `page` is `false` if the user may not open those pages. */
export function linkColumn<T>(
  title: string,
  nameOf: (row: T) => string | null | undefined,
  page: ((name: string) => string) | false,
): Column<T> {
  return { title, value: nameOf, href: (row) => page && page(nameOf(row) ?? "") };
}

export function statusColumn<T>(title: string, statusOf: (row: T) => readonly [Tone, string]): Column<T> {
  const cell = (row: T) => {
    const [tone, text] = statusOf(row);
    return (
      <span className="state">
        <StatusIcon tone={tone} />
        {text}
      </span>
    );
  };
  return { title, value: (row) => statusOf(row)[1], cell, filter: true };
}

/** An error that a host has reported, or a sentence of the catalog. */
export function ErrorNotice({ reason }: { reason: string }) {
  const catalog = useCatalog();
  return (
    <p className="error-notice">
      <StatusIcon tone="bad" />
      <span>
        <TextWithCommands text={capitalize(catalog.reason(reason))} />
      </span>
    </p>
  );
}
