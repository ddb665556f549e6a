// The Events page, newest first.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link, useSearchParams } from "wouter";
import { matches, severityOf } from "../event-filter.ts";
import { isUserCommand, useLog } from "../events.ts";
import { SEARCH_ID } from "../frame/keys.ts";
import { Log } from "../parts/log.tsx";
import { Page } from "../parts/page.tsx";
import { Refused } from "../parts/refused.tsx";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";

export function EventsPage() {
  const user = useSearchParams()[0].get("by");
  return <Events key={user} user={user} />;
}

/** With `user`, shows all retained actions of that user. */
function Events({ user }: { user: string | null }) {
  const words = useWords();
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
    <ToggleGroup aria-label={words.whose} isCompact>
      <ToggleGroupItem text={words.everybody} isSelected={!onlyPeople} onChange={() => setOnlyPeople(false)} />
      <ToggleGroupItem text={words.onlyPeople} isSelected={onlyPeople} onChange={() => setOnlyPeople(true)} />
    </ToggleGroup>
  );
  return (
    <Page title={user ? words.people.eventsOf(user) : words.events} actions={user ? <Link href="/events">{words.allEvents}</Link> : filter}>
      {error && <Refused error={error} />}
      <div className="search">
        <SearchInput
          searchInputId={SEARCH_ID}
          aria-label={words.searchEvents}
          placeholder={words.searchEvents}
          value={query}
          onChange={(_, value) => setQuery(value)}
          onClear={() => setQuery("")}
          resetButtonLabel={words.clear}
        />
        <ToggleGroup aria-label={words.severity.title} isCompact>
          <ToggleGroupItem text={words.severity.problems} isSelected={onlyProblems} onChange={() => setOnlyProblems(!onlyProblems)} />
        </ToggleGroup>
      </div>
      <div className="panel">{query && shown?.length === 0 ? <p className="aside">{words.nothingFound}</p> : <Log commands={shown} />}</div>
      {hasMore && (
        <Button variant="secondary" size="sm" onClick={older}>
          {words.older}
        </Button>
      )}
    </Page>
  );
}
