// Global search (Ctrl+K) for VMs, hosts, networks, storage domains, clusters, projects and pages.

import { ModalBody, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { type KeyboardEvent, useEffect, useId, useState } from "react";
import { useLocation } from "wouter";
import { SearchError } from "../components/search-error.tsx";
import { useVmSearch } from "../live-search.ts";
import { networkPage, segmentOf, useNetworkChoices } from "../networks/networks.ts";
import { firstOf, rowsOf } from "../search.ts";
import { useSeesSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { clusterPage, domainPage, projectPage } from "../page-paths.ts";
import { visibleProjects } from "../projects/projects.ts";
import { usePageGroups } from "./navigation.tsx";
import { Modal } from "../components/modal.tsx";

interface SearchResult {
  path: string;
  kind: string;
  name: string;
  beside: string;
}

const VMS_SHOWN = 8;
const HOSTS_SHOWN = 4;
const OTHERS_SHOWN = 4;

export function GlobalSearch({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const id = useId();
  const [, go] = useLocation();
  const [query, setQuery] = useState("");
  const [chosen, setChosen] = useState(0);
  const { matches, failure, isPending } = useVmSearch(query);
  const places = useSearchResults(query, failure ? [] : (matches?.ids ?? []));
  // Enter may come before the host's response, and must not open a result of the previous query.
  const [isEnterPending, setEnterPending] = useState(false);
  const confirmedPath = isEnterPending && !isPending ? places[chosen]?.path : undefined;
  if (isEnterPending && !isPending && confirmedPath === undefined) setEnterPending(false);
  useEffect(() => {
    if (confirmedPath === undefined) return;
    close();
    go(confirmedPath);
  }, [confirmedPath, close, go]);
  const open = (place: SearchResult) => {
    close();
    go(place.path);
  };
  const keys = (event: KeyboardEvent) => {
    // Enter and the arrow keys belong to the input method during composition.
    if (event.nativeEvent.isComposing) return;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step !== undefined) setChosen((chosen + step + places.length) % Math.max(1, places.length));
    else if (event.key === "Enter") setEnterPending(true);
    else return;
    event.preventDefault();
  };
  return (
    <Modal isOpen onClose={close} variant={ModalVariant.medium} position="top" aria-label={catalog.searchAll} className="everywhere-box">
      <ModalBody>
        <input
          type="text"
          role="combobox"
          aria-expanded="true"
          aria-autocomplete="list"
          aria-controls={id}
          aria-activedescendant={places[chosen] ? `${id}-${chosen}` : undefined}
          aria-label={catalog.searchAll}
          placeholder={catalog.searchAll}
          autoFocus
          value={query}
          onChange={(event) => {
            setQuery(event.target.value);
            setChosen(0);
            setEnterPending(false);
          }}
          onKeyDown={keys}
        />
        <ul id={id} role="listbox" aria-label={catalog.found}>
          {places.map((place, index) => (
            <li key={place.path} id={`${id}-${index}`} role="option" aria-selected={index === chosen} onClick={() => open(place)}>
              <span>{place.kind}</span> <strong>{place.name}</strong> <span>{place.beside}</span>
            </li>
          ))}
        </ul>
        {failure && <SearchError error={failure.error} />}
        {places.length === 0 && !isPending && !failure && <p role="status">{catalog.nothingFound}</p>}
      </ModalBody>
    </Modal>
  );
}

function useSearchResults(query: string, vmIds: readonly string[]): SearchResult[] {
  const catalog = useCatalog();
  const { vms, hosts, clusters } = useSignal(site);
  const seesSite = useSeesSite();
  const networks = useNetworkChoices(seesSite) ?? [];
  const text = query.trim().toLowerCase();
  const domains = useItem<{ name: string }[]>(seesSite ? "/v1/storage" : null).value ?? [];
  const projects = useSignal(visibleProjects);
  const pages = [
    ...usePageGroups().flatMap(({ entries }) => entries),
    ...(seesSite ? [{ to: "/changes", text: catalog.tasks.changes.title, sections: [] }] : []),
  ];
  const has = (name: string) => name.toLowerCase().includes(text);
  const exactFirst = (a: { name: string }, b: { name: string }) =>
    Number(b.name.toLowerCase() === text) - Number(a.name.toLowerCase() === text);
  const named = (objects: readonly { name: string }[], kind: string, pageOf: (name: string) => string) =>
    objects
      .filter(({ name }) => text !== "" && has(name))
      .sort(exactFirst)
      .slice(0, OTHERS_SHOWN)
      .map(({ name }) => ({ path: pageOf(name), kind, name, beside: "" }));
  // A word also matches tags and descriptions, so VMs that have it in their name come first.
  const found = firstOf(
    rowsOf(vms, vmIds),
    (a, b) => Number(has(b.name)) - Number(has(a.name)) || a.name.length - b.name.length,
    VMS_SHOWN,
  ).rows;
  return [
    ...found.map((vm) => ({
      path: `/vms/${encodeURIComponent(vm.name)}`,
      kind: catalog.vm,
      name: vm.name,
      beside: catalog.vmStatus[vm.status],
    })),
    ...[...hosts.values()]
      .filter((host) => has(host.name) || host.address.startsWith(text))
      .sort(exactFirst)
      .slice(0, HOSTS_SHOWN)
      .map((host) => ({
        path: `/hosts/${encodeURIComponent(host.name)}`,
        kind: catalog.host,
        name: host.name,
        beside: catalog.hostStatus[host.status],
      })),
    ...networks
      .map((network) => ({ name: network.name, segment: segmentOf(network, catalog.networks) }))
      .filter(({ name, segment }) => text !== "" && (has(name) || segment.toLowerCase().startsWith(text)))
      .sort(exactFirst)
      .slice(0, OTHERS_SHOWN)
      .map(({ name, segment }) => ({ path: networkPage(name), kind: catalog.networks.network, name, beside: segment })),
    ...named(domains, catalog.storage.domain, domainPage),
    ...named(seesSite ? [...clusters.values()] : [], catalog.cluster, clusterPage),
    ...named(projects, catalog.projects.project, projectPage),
    ...pages
      .map((page) => ({ path: page.to, kind: catalog.page, name: page.text, beside: page.sections?.join(", ") ?? "" }))
      .filter(({ name, beside }) => has(name) || has(beside)),
  ].sort(exactFirst);
}
