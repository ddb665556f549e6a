// The frame of the page of a network or a security group. If the entity does not exist, the page links to the list.

import type { ReactNode } from "react";
import { Link } from "wouter";
import { ApiError } from "../api.ts";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";

interface Props<T> {
  name: string;
  resource: { value: T | null; error: Error | null };
  notFound: string;
  list: readonly [path: string, title: string];
  actions: (entity: T) => ReactNode;
  children: (entity: T) => ReactNode;
}

export function DetailsPage<T>({ name, resource: { value, error }, notFound, list: [listPath, listTitle], actions, children }: Props<T>) {
  if (error instanceof ApiError && error.code === "not-found") {
    return (
      <Page title={name} subtitle={notFound}>
        <Link href={listPath}>{listTitle}</Link>
      </Page>
    );
  }
  return (
    <Page title={name} subtitle={<Link href={listPath}>‹ {listTitle}</Link>} actions={value !== null && actions(value)}>
      {error && <RequestError error={error} />}
      {value !== null && children(value)}
    </Page>
  );
}
