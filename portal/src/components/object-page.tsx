// The page of one object of a short list, such as a cluster: its actions beside the heading, and its tabs.

import { useState } from "react";
import { Link, useParams } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { DialogButton, type RowAction, RowMenu } from "../storage/dialogs.tsx";
import { Page } from "./page.tsx";
import { RequestError } from "./request-error.tsx";
import { type ContentTab, TabbedContent } from "./tabbed-content.tsx";
import { useDenial } from "../actions/action-button.tsx";

/** The menu has all actions, and the first ones are also buttons. */
const MAX_BUTTONS = 2;

interface Props<T> {
  /** The name in the URL. */
  name: string;
  list: { value: readonly T[] | null; error: Error | null };
  listPage: { to: string; text: string };
  /** These require the admin role on the site. */
  actions: (object: T) => RowAction[];
  tabs: (object: T) => ContentTab[];
}

export function ObjectPage<T extends { id: string | number; name: string }>({ name, list, listPage, actions, tabs }: Props<T>) {
  const texts = useCatalog().objects;
  const disabledReason = useDenial()(undefined);
  const { tab } = useParams();
  // The ID keeps the page open after a rename.
  const [lastSeen, setLastSeen] = useState<T | null>(null);
  const object = list.value?.find((it) => (lastSeen ? it.id === lastSeen.id : it.name === name));
  if (object && object.name !== lastSeen?.name) setLastSeen(object);
  const backLink = <Link href={listPage.to}>‹ {listPage.text}</Link>;
  const error = list.error && <RequestError error={list.error} />;
  if (!object) {
    return (
      <Page title={lastSeen?.name ?? name} subtitle={backLink}>
        {error}
        {list.value && <p>{lastSeen ? texts.deleted(lastSeen.name) : texts.notFound(name)}</p>}
      </Page>
    );
  }
  const path = `${listPage.to}/${encodeURIComponent(object.name)}`;
  const rowActions = actions(object).map((action): RowAction => ({ ...action, disabledReason }));
  const controls = (
    <>
      {rowActions.slice(0, MAX_BUTTONS).map(({ text, dialog }) => (
        <DialogButton
          key={text}
          variant="secondary"
          text={text}
          dialog={(props) => dialog({ ...props, title: `${text}: ${object.name}` })}
        />
      ))}
      <RowMenu name={object.name} rowActions={rowActions} />
    </>
  );
  return (
    <Page title={object.name} subtitle={backLink} actions={controls}>
      {error}
      <TabbedContent label={object.name} base={path} current={tab} tabs={tabs(object)} />
    </Page>
  );
}
