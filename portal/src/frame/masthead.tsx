// The masthead: site name, search, connection status and user settings.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import SearchIcon from "@patternfly/react-icons/dist/esm/icons/search-icon";
import { useState } from "react";
import { Link } from "wouter";
import type { Session } from "../api.ts";
import { useSeesSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";
import { Clock } from "./clock.tsx";
import { Everywhere } from "./everywhere.tsx";
import { Freshness } from "./freshness.tsx";
import { useKeys } from "./keys.ts";
import { Menu } from "./menu.tsx";

export function Masthead({ session }: { session: Session }) {
  const words = useWords();
  const name = useSignal(site, (it) => it.site.name);
  const [isSearching, setSearching] = useState(false);
  const seesSite = useSeesSite();
  const search = seesSite ? words.searchAll : words.people.goToVm;
  useKeys(() => setSearching(true));
  return (
    <header className="masthead">
      <Link href="/" className="brand">
        <Logo />
        <span className="product">Quorate</span>
        <span className="site">{name}</span>
      </Link>
      <Button
        variant="plain"
        className="everywhere"
        icon={<SearchIcon />}
        onClick={() => setSearching(true)}
        aria-label={search}
        aria-keyshortcuts="Control+K"
      >
        <span className="wide">{search}</span> <kbd className="wide">Ctrl K</kbd>
      </Button>
      <Freshness />
      {seesSite && <Clock />}
      <Menu session={session} />
      {isSearching && <Everywhere close={() => setSearching(false)} />}
    </header>
  );
}

/** The logo shows three voters, two of which agree. */
export function Logo() {
  return (
    <svg className="logo" viewBox="0 0 24 24" role="img" aria-label="Quorate">
      <path className="bonds" d="M12 5.5 5.5 17h13z" />
      <circle cx="12" cy="5.5" r="3.5" />
      <circle cx="5.5" cy="17.5" r="3.5" />
      <circle className="other" cx="18.5" cy="17.5" r="3.5" />
    </svg>
  );
}
