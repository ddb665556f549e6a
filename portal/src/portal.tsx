// The application shell and URL routing.

import { useEffect, useLayoutEffect } from "react";
import { Link, Redirect, Route, Router, Switch, useLocation } from "wouter";
import { clearActionResults } from "./actions/run-action.ts";
import type { Session } from "./api.ts";
import { CLUSTERS_PAGE } from "./clusters/clusters.ts";
import { AffinityGroupsPage } from "./pages/affinity-groups.tsx";
import {
  BackupListPage,
  BackupSchedulesPage,
  BackupStatusPage,
  BackupTasksPage,
  RepositoriesPage,
  StandbysPage,
} from "./pages/backups.tsx";
import { ChangesPage } from "./pages/changes.tsx";
import { ClustersPage } from "./pages/clusters.tsx";
import { CreatePage } from "./pages/create.tsx";
import { EventsPage } from "./pages/events.tsx";
import { HostPage } from "./pages/host.tsx";
import { HostsPage } from "./pages/hosts.tsx";
import { InboundAccessPage } from "./pages/inbound-access.tsx";
import { MorePage } from "./pages/more.tsx";
import { MyVmsPage } from "./pages/my-vms.tsx";
import { NetworkPage } from "./pages/network.tsx";
import { NetworksPage } from "./pages/networks.tsx";
import { NotFoundPage } from "./pages/not-found.tsx";
import { Overview } from "./pages/overview.tsx";
import { DeviceMappingsPage } from "./pages/device-mappings.tsx";
import { InstanceTypesPage } from "./pages/instance-types.tsx";
import { PoolsPage } from "./pages/pools.tsx";
import { ReportsPage } from "./pages/reports.tsx";
import { SecurityGroupPage } from "./pages/security-group.tsx";
import { SecurityGroupsPage } from "./pages/security-groups.tsx";
import { UsersPage } from "./pages/users.tsx";
import { SimulatePage } from "./pages/simulate.tsx";
import { SignIn } from "./pages/sign-in.tsx";
import { SiteImportPage } from "./pages/site-import.tsx";
import { SiteSettingsPage } from "./pages/site-settings.tsx";
import { DisksPage, DomainsPage, ImagesPage, TemplatesPage } from "./pages/storage.tsx";
import { TasksPage } from "./pages/tasks.tsx";
import { TopPage } from "./pages/top.tsx";
import { VmPage } from "./pages/vm.tsx";
import { VmsPage } from "./pages/vms.tsx";
import { Banners } from "./shell/banners.tsx";
import { ErrorBoundary } from "./shell/error-boundary.tsx";
import { Masthead } from "./shell/masthead.tsx";
import { Navigation } from "./shell/navigation.tsx";
import { RequestError } from "./components/request-error.tsx";
import { DiscardDialog, guardNavigation } from "./components/unsaved-input.tsx";
import { routerBase, pointInTime } from "./point-in-time.ts";
import { initSession, useCanViewSite, authState } from "./session.ts";
import { useSignal } from "./signal.ts";
import { streamState } from "./stream.ts";
import { TASKS_PAGE } from "./tasks/tasks.ts";
import { useCatalog } from "./i18n/index.ts";
import { ProjectsPage } from "./pages/projects.tsx";
import { useCanViewInventory } from "./projects/membership.ts";
import { PROJECTS_PAGE } from "./projects/selection.ts";
import { ClusterPage } from "./pages/cluster.tsx";
import { DomainPage } from "./pages/domain.tsx";
import { ProjectPage } from "./pages/project.tsx";

export function Portal() {
  const auth = useSignal(authState);
  const [path] = useLocation();
  useEffect(() => void initSession(), []);
  useLayoutEffect(() => clearActionResults(), [auth.state]);
  if (auth.state === "loading") return null;
  if (auth.state === "signed-out") return <SignIn error={auth.error} hasEnded={auth.hasEnded === true} />;
  return (
    <Router base={routerBase} aroundNav={guardNavigation}>
      <Shell session={auth.session} currentPath={path} />
      <DiscardDialog />
    </Router>
  );
}

function Shell({ session, currentPath }: { session: Session; currentPath: string }) {
  const catalog = useCatalog();
  const hasNavigation = useCanViewInventory();
  return (
    <div className={["portal", pointInTime !== null && "then", !hasNavigation && "narrow"].filter(Boolean).join(" ")}>
      <Masthead session={session} />
      {hasNavigation && <Navigation />}
      <div className="content">
        <Banners />
        {!hasNavigation && currentPath !== "/" && currentPath !== "/vms" && (
          <Link href="/" className="back">
            ‹ {catalog.users.myVms}
          </Link>
        )}
        <ErrorBoundary path={currentPath}>
          <Pages />
        </ErrorBoundary>
      </div>
    </div>
  );
}

function Pages() {
  const catalog = useCatalog();
  const canViewSite = useCanViewSite();
  const canViewInventory = useCanViewInventory();
  const isConnecting = useSignal(streamState, ({ freshness }) => freshness === "connecting");
  const error = useSignal(streamState, (it) => it.error);
  if (isConnecting) {
    return (
      <main className="opening" aria-busy="true">
        {error ? <RequestError error={error} /> : catalog.opening}
      </main>
    );
  }
  return (
    <Switch>
      <Route path="/new-vm" component={CreatePage} />
      <Route path="/vms/:vm/:tab?">{({ vm, tab }) => <VmPage tab={tab} key={vm} vm={decodeURIComponent(vm)} />}</Route>
      <Route path={TASKS_PAGE} component={TasksPage} />
      {!canViewInventory && <Route component={MyVmsPage} />}
      <Route path={PROJECTS_PAGE} component={ProjectsPage} />
      <Route path="/projects/:name/:tab?">{({ name }) => <ProjectPage key={name} name={decodeURIComponent(name)} />}</Route>
      <Route path="/security-groups" component={SecurityGroupsPage} />
      <Route path="/security-groups/:name">{({ name }) => <SecurityGroupPage key={name} name={decodeURIComponent(name)} />}</Route>
      <Route path="/inbound-access" component={InboundAccessPage} />
      <Route path="/pools" component={PoolsPage} />
      <Route path="/templates" component={TemplatesPage} />
      <Route path="/disks" component={DisksPage} />
      <Route path="/images" component={ImagesPage} />
      <Route path="/storage">{canViewSite ? <DomainsPage /> : <Redirect to="/disks" replace />}</Route>
      <Route path="/backups/list" component={BackupListPage} />
      <Route path="/events" component={EventsPage} />
      <Route path="/reports/:tab?">{({ tab }) => <ReportsPage tab={tab} />}</Route>
      <Route path="/more" component={MorePage} />
      {!canViewSite && <Route component={MyVmsPage} />}
      <Route path="/" component={Overview} />
      <Route path="/vms">
        <VmsPage />
      </Route>
      <Route path="/hosts" component={HostsPage} />
      <Route path="/hosts/:host/:tab?">{({ host, tab }) => <HostPage tab={tab} key={host} host={decodeURIComponent(host)} />}</Route>
      <Route path={CLUSTERS_PAGE} component={ClustersPage} />
      <Route path="/clusters/:name/:tab?">{({ name }) => <ClusterPage key={name} name={decodeURIComponent(name)} />}</Route>
      <Route path="/storage/:name/:tab?">{({ name }) => <DomainPage key={name} name={decodeURIComponent(name)} />}</Route>
      <Route path="/device-mappings" component={DeviceMappingsPage} />
      <Route path="/instance-types" component={InstanceTypesPage} />
      <Route path="/affinity-groups" component={AffinityGroupsPage} />
      <Route path="/rehearse" component={SimulatePage} />
      <Route path="/networks" component={NetworksPage} />
      <Route path="/networks/:name">{({ name }) => <NetworkPage key={name} name={decodeURIComponent(name)} />}</Route>
      <Route path="/backups" component={BackupStatusPage} />
      <Route path="/backups/schedules" component={BackupSchedulesPage} />
      <Route path="/backups/repositories" component={RepositoriesPage} />
      <Route path="/backups/standbys" component={StandbysPage} />
      <Route path="/backups/tasks" component={BackupTasksPage} />
      <Route path="/top" component={TopPage} />
      <Route path="/changes" component={ChangesPage} />
      <Route path="/people" component={UsersPage} />
      <Route path="/site-import/:tab?">{({ tab }) => <SiteImportPage tab={tab} />}</Route>
      <Route path="/site" component={SiteSettingsPage} />
      <Route component={NotFoundPage} />
    </Switch>
  );
}
