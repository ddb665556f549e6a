// The application shell and URL routing.

import { useEffect } from "react";
import { Link, Route, Router, Switch, useLocation } from "wouter";
import type { Session } from "./api.ts";
import { CreatePage } from "./pages/create.tsx";
import { EventsPage } from "./pages/events.tsx";
import { HostPage } from "./pages/host.tsx";
import { HostsPage } from "./pages/hosts.tsx";
import { MinePage } from "./pages/mine.tsx";
import { Nowhere } from "./pages/nowhere.tsx";
import { Overview } from "./pages/overview.tsx";
import { PeoplePage } from "./pages/people.tsx";
import { RehearsePage } from "./pages/rehearse.tsx";
import { SignIn } from "./pages/sign-in.tsx";
import { StoragePage } from "./pages/storage.tsx";
import { VmPage } from "./pages/vm.tsx";
import { VmsPage } from "./pages/vms.tsx";
import { Banners } from "./frame/banners.tsx";
import { Unbroken } from "./frame/broken.tsx";
import { Masthead } from "./frame/masthead.tsx";
import { Navigation } from "./frame/navigation.tsx";
import { Refused } from "./parts/refused.tsx";
import { base, moment } from "./moment.ts";
import { begin, useSeesSite, visit } from "./session.ts";
import { useSignal } from "./signal.ts";
import { link } from "./stream.ts";
import { useWords } from "./words/index.ts";

export function Portal() {
  const now = useSignal(visit);
  const [place] = useLocation();
  useEffect(() => void begin(), []);
  if (now.state === "asking") return null;
  if (now.state === "out") return <SignIn error={now.error} hasEnded={now.hasEnded === true} />;
  return (
    <Router base={base}>
      <Framed session={now.session} place={place} />
    </Router>
  );
}

function Framed({ session, place }: { session: Session; place: string }) {
  const words = useWords();
  const seesSite = useSeesSite();
  return (
    <div className={["portal", moment !== null && "then", !seesSite && "narrow"].filter(Boolean).join(" ")}>
      <Masthead session={session} />
      {seesSite && <Navigation />}
      <div className="content">
        <Banners />
        {!seesSite && place !== "/" && place !== "/vms" && (
          <Link href="/" className="back">
            ‹ {words.people.myVms}
          </Link>
        )}
        <Unbroken place={place}>
          <Pages />
        </Unbroken>
      </div>
    </div>
  );
}

function Pages() {
  const words = useWords();
  const seesSite = useSeesSite();
  const isOpening = useSignal(link, ({ freshness }) => freshness === "opening");
  const error = useSignal(link, (it) => it.error);
  if (isOpening) {
    return (
      <main className="opening" aria-busy="true">
        {error ? <Refused error={error} /> : words.opening}
      </main>
    );
  }
  return (
    <Switch>
      <Route path="/new-vm" component={CreatePage} />
      <Route path="/vms/:vm">{({ vm }) => <VmPage key={vm} vm={decodeURIComponent(vm)} />}</Route>
      {!seesSite && <Route component={MinePage} />}
      <Route path="/" component={Overview} />
      <Route path="/vms" component={VmsPage} />
      <Route path="/hosts" component={HostsPage} />
      <Route path="/hosts/:host">{({ host }) => <HostPage key={host} host={decodeURIComponent(host)} />}</Route>
      <Route path="/rehearse" component={RehearsePage} />
      <Route path="/storage" component={StoragePage} />
      <Route path="/events" component={EventsPage} />
      <Route path="/people" component={PeoplePage} />
      <Route component={Nowhere} />
    </Switch>
  );
}
