// What was decided and seen, newest first.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link, useSearchParams } from "wouter";
import { isByPeople, useLog } from "../events.ts";
import { Log } from "../parts/log.tsx";
import { Page } from "../parts/page.tsx";
import { Refused } from "../parts/refused.tsx";
import { useWords } from "../words/index.ts";

export function EventsPage() {
  const user = useSearchParams()[0].get("by");
  return <Events key={user} user={user} />;
}

/** With a `user`, all that is kept of what they did. */
function Events({ user }: { user: string | null }) {
  const words = useWords();
  const { commands, hasMore, error, older } = useLog(user ? `user/${user}` : undefined, "actor");
  const [onlyPeople, setOnlyPeople] = useState(false);
  const filter = (
    <ToggleGroup aria-label={words.whose} isCompact>
      <ToggleGroupItem text={words.everybody} isSelected={!onlyPeople} onChange={() => setOnlyPeople(false)} />
      <ToggleGroupItem text={words.onlyPeople} isSelected={onlyPeople} onChange={() => setOnlyPeople(true)} />
    </ToggleGroup>
  );
  return (
    <Page title={user ? words.people.eventsOf(user) : words.events} actions={user ? <Link href="/events">{words.allEvents}</Link> : filter}>
      {error && <Refused error={error} />}
      <div className="panel">
        <Log commands={onlyPeople ? commands?.filter(isByPeople) : (commands ?? undefined)} />
      </div>
      {hasMore && (
        <Button variant="secondary" size="sm" onClick={older}>
          {words.older}
        </Button>
      )}
    </Page>
  );
}
