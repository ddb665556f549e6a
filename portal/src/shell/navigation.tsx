// Page navigation: a sidebar of groups on desktops, and a bottom bar on phones, where "More" leads to the other pages.

import ArchiveIcon from "@patternfly/react-icons/dist/esm/icons/archive-icon";
import BellIcon from "@patternfly/react-icons/dist/esm/icons/list-icon";
import CloneIcon from "@patternfly/react-icons/dist/esm/icons/clone-icon";
import ChartIcon from "@patternfly/react-icons/dist/esm/icons/chart-line-icon";
import ClusterIcon from "@patternfly/react-icons/dist/esm/icons/cluster-icon";
import CogIcon from "@patternfly/react-icons/dist/esm/icons/cog-icon";
import DatabaseIcon from "@patternfly/react-icons/dist/esm/icons/database-icon";
import DesktopIcon from "@patternfly/react-icons/dist/esm/icons/desktop-icon";
import EllipsisIcon from "@patternfly/react-icons/dist/esm/icons/ellipsis-h-icon";
import FolderIcon from "@patternfly/react-icons/dist/esm/icons/folder-icon";
import LinkIcon from "@patternfly/react-icons/dist/esm/icons/link-icon";
import MicrochipIcon from "@patternfly/react-icons/dist/esm/icons/microchip-icon";
import NetworkIcon from "@patternfly/react-icons/dist/esm/icons/network-wired-icon";
import ServerIcon from "@patternfly/react-icons/dist/esm/icons/server-icon";
import TachometerIcon from "@patternfly/react-icons/dist/esm/icons/tachometer-alt-icon";
import TasksIcon from "@patternfly/react-icons/dist/esm/icons/clipboard-check-icon";
import UsersIcon from "@patternfly/react-icons/dist/esm/icons/users-icon";
import type { ComponentType } from "react";
import { Link, useLocation } from "wouter";
import { CLUSTERS_PAGE } from "../clusters/clusters.ts";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { useCatalog } from "../i18n/index.ts";
import { useHasProjects } from "../projects/membership.ts";
import { PROJECTS_PAGE } from "../projects/selection.ts";
import { useSession } from "../session.ts";

interface PageEntry {
  to: string;
  /** Further paths that belong to this entry. */
  also?: readonly string[];
  Icon: ComponentType;
  text: string;
  count?: string;
  /** The bottom bar has room for six entries and "More". */
  isInBar?: true;
}

export function usePageGroups(): { title?: string; entries: PageEntry[] }[] {
  const catalog = useCatalog();
  const format = useFormat();
  const [vms, hosts] = [useSignal(site, (it) => it.vms.size), useSignal(site, (it) => it.hosts.size)];
  const { groups } = catalog.admin;
  const [{ purpose }, hasProjects] = [useSession(), useHasProjects()];
  const projects: PageEntry = { to: PROJECTS_PAGE, Icon: FolderIcon, text: catalog.projects.title };
  if (purpose === "user") {
    const entries: PageEntry[] = [
      { to: "/vms", also: ["/", "/new-vm"], Icon: DesktopIcon, text: catalog.vms, count: format.number(vms), isInBar: true },
      { to: "/storage", Icon: DatabaseIcon, text: catalog.storage.title, isInBar: true },
      { to: "/security-groups", Icon: NetworkIcon, text: catalog.traffic.groups },
      { to: "/backups/list", Icon: ArchiveIcon, text: catalog.backups.title, isInBar: true },
      { to: TASKS_PAGE, Icon: TasksIcon, text: catalog.tasks.title },
      { to: "/events", Icon: BellIcon, text: catalog.events, isInBar: true },
      projects,
    ];
    return [{ entries }];
  }
  return [
    { entries: [{ to: "/", Icon: TachometerIcon, text: catalog.overview, isInBar: true }] },
    {
      title: groups.compute,
      entries: [
        { to: "/vms", also: ["/new-vm"], Icon: DesktopIcon, text: catalog.vms, count: format.number(vms), isInBar: true },
        { to: "/pools", Icon: CloneIcon, text: catalog.pools.title },
        { to: "/affinity-groups", Icon: LinkIcon, text: catalog.affinity.title },
        { to: "/instance-types", Icon: MicrochipIcon, text: catalog.inventory.instanceTypes },
      ],
    },
    {
      title: groups.infrastructure,
      entries: [
        { to: "/hosts", also: ["/rehearse"], Icon: ServerIcon, text: catalog.hosts, count: format.number(hosts), isInBar: true },
        { to: CLUSTERS_PAGE, Icon: ClusterIcon, text: catalog.clusters.title },
        { to: "/networks", also: ["/security-groups", "/inbound-access"], Icon: NetworkIcon, text: catalog.networks.title, isInBar: true },
        { to: "/storage", Icon: DatabaseIcon, text: catalog.storage.title, isInBar: true },
        { to: "/backups", Icon: ArchiveIcon, text: catalog.backups.title },
      ],
    },
    {
      title: groups.activity,
      entries: [
        { to: "/top", Icon: ChartIcon, text: catalog.tasks.top.title },
        { to: TASKS_PAGE, Icon: TasksIcon, text: catalog.tasks.title },
        { to: "/events", also: ["/changes"], Icon: BellIcon, text: catalog.events, isInBar: true },
      ],
    },
    {
      title: groups.administration,
      entries: [
        { to: "/people", Icon: UsersIcon, text: catalog.users.title },
        ...(purpose === "admin" || hasProjects ? [projects] : []),
        { to: "/site", Icon: CogIcon, text: catalog.site.title },
      ],
    },
  ];
}

export function Navigation() {
  const catalog = useCatalog();
  const groups = usePageGroups();
  const behindMore = groups.flatMap(({ entries }) => entries.filter(({ isInBar }) => !isInBar).map(({ to }) => to));
  return (
    <nav className="navigation" aria-label={catalog.navigation}>
      {groups.map(({ title, entries }) => (
        <div key={title ?? ""} className="page-group" {...(title !== undefined && { role: "group", "aria-label": title })}>
          {title !== undefined && <p aria-hidden="true">{title}</p>}
          {entries.map((entry) => (
            <Entry key={entry.to} {...entry} className={entry.isInBar ? "" : "wide"} />
          ))}
        </div>
      ))}
      <Entry to="/more" also={behindMore} Icon={EllipsisIcon} text={catalog.admin.more} className="bar-only" />
    </nav>
  );
}

function Entry({ to, also = [], Icon, text, count, className }: PageEntry & { className: string }) {
  const [path] = useLocation();
  const isHere = to === "/" ? path === to : [to, ...also].some((prefix) => path === prefix || path.startsWith(`${prefix}/`));
  return (
    <Link href={to} className={className} aria-current={isHere ? "page" : undefined}>
      <Icon />
      <span>{text}</span>
      {count !== undefined && <span className="count">{count}</span>}
    </Link>
  );
}
