// The Events page, newest first.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link, useSearchParams } from "wouter";
import { matches, severityOf } from "../event-filter.ts";
import { isUserCommand, useLog } from "../events.ts";
import { SEARCH_ID } from "../shell/shortcuts.ts";
import { Log } from "../components/log.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";

export function EventsPage() {
  const user = useSearchParams()[0].get("by");
  return <Events key={user} user={user} />;
}

/** With `user`, shows all retained actions of that user. */
function Events({ user }: { user: string | null }) {
  const catalog = useCatalog();
  const { commands, hasMore, error, older } = useLog(user ? `user/${user}` : undefined, "actor");
  const [onlyPeople, setOnlyPeople] = useState(false);
  const [onlyProblems, setOnlyProblems] = useState(false);
  const [query, setQuery] = useState("");
  const { vms, hosts } = useSignal(site);
  const nameOf = (entity: string) => {
    const [noun, id = ""] = entity.split("/");
    return noun === "host" ? hosts.get(Number(id))?.name : vms.get(id)?.name;
  };
  const shown = commands?.filter(
    (command) =>
      (!onlyPeople || isUserCommand(command)) && (!onlyProblems || severityOf(command) !== "normal") && matches(command, query, nameOf),
  );
  const filter = (
    <ToggleGroup aria-label={catalog.whose} isCompact>
      <ToggleGroupItem text={catalog.allSources} isSelected={!onlyPeople} onChange={() => setOnlyPeople(false)} />
      <ToggleGroupItem text={catalog.onlyUsers} isSelected={onlyPeople} onChange={() => setOnlyPeople(true)} />
    </ToggleGroup>
  );
  return (
    <Page
      title={user ? catalog.users.eventsOf(user) : catalog.events}
      actions={user ? <Link href="/events">{catalog.allEvents}</Link> : filter}
    >
      {error && <RequestError error={error} />}
      <div className="search">
        <SearchInput
          searchInputId={SEARCH_ID}
          aria-label={catalog.searchEvents}
          placeholder={catalog.searchEvents}
          value={query}
          onChange={(_, value) => setQuery(value)}
          onClear={() => setQuery("")}
          resetButtonLabel={catalog.clear}
        />
        <ToggleGroup aria-label={catalog.severity.title} isCompact>
          <ToggleGroupItem text={catalog.severity.problems} isSelected={onlyProblems} onChange={() => setOnlyProblems(!onlyProblems)} />
        </ToggleGroup>
      </div>
      <div className="panel">
        {query && shown?.length === 0 ? <p className="aside">{catalog.nothingFound}</p> : <Log commands={shown} />}
      </div>
      {hasMore && (
        <Button variant="secondary" size="sm" onClick={older}>
          {catalog.older}
        </Button>
      )}
    </Page>
  );
}
