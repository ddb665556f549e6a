// The Events page, newest first.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link, useSearchParams } from "wouter";
import { matches, PROBLEM_KINDS, type Severity, severityOf } from "../event-filter.ts";
import { isUserCommand, useLog } from "../events.ts";
import { useFormat } from "../format.ts";
import { ExportLogButton } from "../components/export-log.tsx";
import { Log } from "../components/log.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { useCatalog } from "../i18n/index.ts";
import { VerifyLogButton } from "../transfer/verify-log.tsx";
import { useCanViewSite } from "../session.ts";

/** The batches that one click on "Search older events" loads. */
const SEARCH_PAGE_SIZE = 10_000;
const LINES_PER_PAGE = 200;
const SEVERITY_RANKS: Record<Severity, number> = { normal: 0, warning: 1, error: 2 };

/** With `?by=USER`, shows all retained actions of that user. `?severity=warning` and `?q=TEXT` preset the filters. */
export function EventsPage() {
  const [searchParams] = useSearchParams();
  const user = searchParams.get("by");
  const catalog = useCatalog();
  const canViewSite = useCanViewSite();
  const [onlyUsers, setOnlyUsers] = useState(false);
  const [minSeverity, setMinSeverity] = useState<Severity>(searchParams.get("severity") === "warning" ? "warning" : "normal");
  const [query, setQuery] = useState(searchParams.get("q") ?? "");
  const severityItem = (severity: Severity, text: string) => (
    <ToggleGroupItem
      text={text}
      isSelected={minSeverity === severity}
      onChange={() => setMinSeverity(minSeverity === severity ? "normal" : severity)}
    />
  );
  const actions = canViewSite && (
    <>
      <Link href={TASKS_PAGE}>{catalog.tasks.title}</Link>
      <Link href="/changes">{catalog.tasks.changes.title}</Link>
      <ExportLogButton />
      <VerifyLogButton />
    </>
  );
  return (
    <Page
      title={user ? catalog.users.eventsOf(user) : catalog.events}
      actions={user ? <Link href="/events">{catalog.allEvents}</Link> : actions}
    >
      <div className="filters">
        <SearchBox label={catalog.searchEvents} query={query} change={setQuery} />
        <ToggleGroup aria-label={catalog.severity.title} isCompact>
          {severityItem("warning", catalog.severity.problems)}
          {severityItem("error", catalog.tasks.events.errors)}
        </ToggleGroup>
        {!user && (
          <ToggleGroup aria-label={catalog.whose} isCompact>
            <ToggleGroupItem text={catalog.allSources} isSelected={!onlyUsers} onChange={() => setOnlyUsers(false)} />
            <ToggleGroupItem text={catalog.onlyUsers} isSelected={onlyUsers} onChange={() => setOnlyUsers(true)} />
          </ToggleGroup>
        )}
      </div>
      <Events key={user ?? String(minSeverity === "normal")} user={user} onlyUsers={onlyUsers} minSeverity={minSeverity} query={query} />
    </Page>
  );
}

interface EventsProps {
  user: string | null;
  onlyUsers: boolean;
  minSeverity: Severity;
  query: string;
}

function Events({ user, onlyUsers, minSeverity, query }: EventsProps) {
  const catalog = useCatalog();
  const texts = catalog.tasks.events;
  const format = useFormat();
  // The host filters by kind, so that a problem is found far beyond the latest page.
  const kinds = minSeverity === "normal" ? undefined : PROBLEM_KINDS.join();
  const { commands, hasMore, error, loadOlder } = useLog(user ? `user/${user}` : kinds, user ? "actor" : "kind");
  const [visibleCount, setVisibleCount] = useState(LINES_PER_PAGE);
  const { vms, hosts } = useSignal(site);
  const nameOf = (entity: string) => {
    const [noun, id = ""] = entity.split("/");
    return noun === "host" ? hosts.get(Number(id))?.name : vms.get(id)?.name;
  };
  const matchingCommands = commands?.filter(
    (command) =>
      (!onlyUsers || isUserCommand(command)) &&
      SEVERITY_RANKS[severityOf(command)] >= SEVERITY_RANKS[minSeverity] &&
      matches(command, query, nameOf),
  );
  const [isTruncated, oldest] = [(matchingCommands?.length ?? 0) > visibleCount, commands?.at(-1)];
  const showOlder = () => {
    if (!isTruncated) loadOlder(query ? SEARCH_PAGE_SIZE : undefined);
    setVisibleCount(visibleCount + LINES_PER_PAGE);
  };
  return (
    <>
      {error && <RequestError error={error} />}
      <div className="panel">
        {query && matchingCommands?.length === 0 ? (
          <p className="aside">{catalog.nothingFound}</p>
        ) : (
          <Log commands={matchingCommands?.slice(0, visibleCount)} />
        )}
      </div>
      {query && hasMore && oldest && <p className="aside searched">{texts.searchedBackTo(format.fullDateTime(oldest.at))}</p>}
      {(hasMore || isTruncated) && (
        <Button variant="secondary" size="sm" onClick={showOlder}>
          {query ? texts.searchOlder : catalog.older}
        </Button>
      )}
    </>
  );
}
