// The masthead: site name, project, search, connection status and user settings.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import SearchIcon from "@patternfly/react-icons/dist/esm/icons/search-icon";
import { useState } from "react";
import { Link } from "wouter";
import type { Session } from "../api.ts";
import { ProjectSelector } from "../projects/selector.tsx";
import { useCanViewSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { TimePicker } from "./time-picker.tsx";
import { GlobalSearch } from "./global-search.tsx";
import { ConnectionStatus } from "./connection-status.tsx";
import { useShortcuts } from "./shortcuts.ts";
import { UserMenu } from "./user-menu.tsx";
import { focusHeading } from "./focus.ts";

export function Masthead({ session }: { session: Session }) {
  const catalog = useCatalog();
  const siteName = useSignal(site, (it) => it.site.name);
  const [isSearching, setSearching] = useState(false);
  const canViewSite = useCanViewSite();
  const searchLabel = canViewSite ? catalog.searchAll : catalog.users.goToVm;
  useShortcuts(() => setSearching(true));
  return (
    <header className="masthead">
      <button type="button" className="skip-link" onClick={() => focusHeading()}>
        {catalog.actions.skipToContent}
      </button>
      <Link href="/" className="brand">
        <Logo />
        <span className="product">Quorate</span>
        <span className="site">{siteName}</span>
      </Link>
      <ProjectSelector />
      <Button
        variant="plain"
        className="everywhere"
        icon={<SearchIcon />}
        onClick={() => setSearching(true)}
        aria-label={searchLabel}
        aria-keyshortcuts="Control+K"
      >
        <span className="wide">{searchLabel}</span> <kbd className="wide">Ctrl K</kbd>
      </Button>
      <ConnectionStatus />
      {canViewSite && <TimePicker />}
      <UserMenu session={session} />
      {isSearching && <GlobalSearch close={() => setSearching(false)} />}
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
