// Global search (Ctrl+K) for VMs, hosts, networks, storage domains, clusters, projects and pages.

import { ModalBody, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { type KeyboardEvent, useEffect, useId, useState } from "react";
import { useLocation } from "wouter";
import { SearchError } from "../components/search-error.tsx";
import { useVmSearch } from "../live-search.ts";
import { networkPage, segmentOf, useNetworkChoices } from "../networks/networks.ts";
import { firstSorted, vmRowsByIds } from "../search.ts";
import { useCanViewSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { clusterPage, domainPage, projectPage } from "../page-paths.ts";
import { visibleProjects } from "../projects/projects.ts";
import { usePageGroups } from "./navigation.tsx";
import { Modal } from "../components/modal.tsx";

interface SearchResult {
  path: string;
  kind: string;
  name: string;
  subtitle: string;
}

const MAX_VM_RESULTS = 8;
const MAX_HOST_RESULTS = 4;
const MAX_OTHER_RESULTS = 4;

export function GlobalSearch({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const id = useId();
  const [, navigate] = useLocation();
  const [query, setQuery] = useState("");
  const [activeIndex, setActiveIndex] = useState(0);
  const { matches, failure, isPending } = useVmSearch(query);
  const results = useSearchResults(query, failure ? [] : (matches?.ids ?? []));
  // Enter may come before the host's response, and must not open a result of the previous query.
  const [isEnterPending, setEnterPending] = useState(false);
  const confirmedPath = isEnterPending && !isPending ? results[activeIndex]?.path : undefined;
  if (isEnterPending && !isPending && confirmedPath === undefined) setEnterPending(false);
  useEffect(() => {
    if (confirmedPath === undefined) return;
    close();
    navigate(confirmedPath);
  }, [confirmedPath, close, navigate]);
  const open = (result: SearchResult) => {
    close();
    navigate(result.path);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    // Enter and the arrow keys belong to the input method during composition.
    if (event.nativeEvent.isComposing) return;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step !== undefined) setActiveIndex((activeIndex + step + results.length) % Math.max(1, results.length));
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
          aria-activedescendant={results[activeIndex] ? `${id}-${activeIndex}` : undefined}
          aria-label={catalog.searchAll}
          placeholder={catalog.searchAll}
          autoFocus
          value={query}
          onChange={(event) => {
            setQuery(event.target.value);
            setActiveIndex(0);
            setEnterPending(false);
          }}
          onKeyDown={onKeyDown}
        />
        <ul id={id} role="listbox" aria-label={catalog.found}>
          {results.map((result, index) => (
            <li key={result.path} id={`${id}-${index}`} role="option" aria-selected={index === activeIndex} onClick={() => open(result)}>
              <span>{result.kind}</span> <strong>{result.name}</strong> <span>{result.subtitle}</span>
            </li>
          ))}
        </ul>
        {failure && <SearchError error={failure.error} />}
        {results.length === 0 && !isPending && !failure && <p role="status">{catalog.nothingFound}</p>}
      </ModalBody>
    </Modal>
  );
}

function useSearchResults(query: string, vmIds: readonly string[]): SearchResult[] {
  const catalog = useCatalog();
  const { vms, hosts, clusters } = useSignal(site);
  const canViewSite = useCanViewSite();
  const networks = useNetworkChoices(canViewSite) ?? [];
  const text = query.trim().toLowerCase();
  const domains = useLiveResource<{ name: string }[]>(canViewSite ? "/v1/storage" : null).value ?? [];
  const projects = useSignal(visibleProjects);
  const pages = [
    ...usePageGroups().flatMap(({ entries }) => entries),
    ...(canViewSite ? [{ to: "/changes", text: catalog.tasks.changes.title, sections: [] }] : []),
  ];
  const matchesQuery = (name: string) => name.toLowerCase().includes(text);
  const exactFirst = (a: { name: string }, b: { name: string }) =>
    Number(b.name.toLowerCase() === text) - Number(a.name.toLowerCase() === text);
  const resultsByName = (objects: readonly { name: string }[], kind: string, pageOf: (name: string) => string) =>
    objects
      .filter(({ name }) => text !== "" && matchesQuery(name))
      .sort(exactFirst)
      .slice(0, MAX_OTHER_RESULTS)
      .map(({ name }) => ({ path: pageOf(name), kind, name, subtitle: "" }));
  // A word also matches tags and descriptions, so VMs that have it in their name come first.
  const matchingVms = firstSorted(
    vmRowsByIds(vms, vmIds),
    (a, b) => Number(matchesQuery(b.name)) - Number(matchesQuery(a.name)) || a.name.length - b.name.length,
    MAX_VM_RESULTS,
  ).rows;
  return [
    ...matchingVms.map((vm) => ({
      path: `/vms/${encodeURIComponent(vm.name)}`,
      kind: catalog.vm,
      name: vm.name,
      subtitle: catalog.vmStatus[vm.status],
    })),
    ...[...hosts.values()]
      .filter((host) => matchesQuery(host.name) || host.address.startsWith(text))
      .sort(exactFirst)
      .slice(0, MAX_HOST_RESULTS)
      .map((host) => ({
        path: `/hosts/${encodeURIComponent(host.name)}`,
        kind: catalog.host,
        name: host.name,
        subtitle: catalog.hostStatus[host.status],
      })),
    ...networks
      .map((network) => ({ name: network.name, segment: segmentOf(network, catalog.networks) }))
      .filter(({ name, segment }) => text !== "" && (matchesQuery(name) || segment.toLowerCase().startsWith(text)))
      .sort(exactFirst)
      .slice(0, MAX_OTHER_RESULTS)
      .map(({ name, segment }) => ({ path: networkPage(name), kind: catalog.networks.network, name, subtitle: segment })),
    ...resultsByName(domains, catalog.storage.domain, domainPage),
    ...resultsByName(canViewSite ? [...clusters.values()] : [], catalog.cluster, clusterPage),
    ...resultsByName(projects, catalog.projects.project, projectPage),
    ...pages
      .map((page) => ({ path: page.to, kind: catalog.page, name: page.text, subtitle: page.sections?.join(", ") ?? "" }))
      .filter(({ name, subtitle }) => matchesQuery(name) || matchesQuery(subtitle)),
  ].sort(exactFirst);
}
