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
import ImportIcon from "@patternfly/react-icons/dist/esm/icons/file-import-icon";
import LinkIcon from "@patternfly/react-icons/dist/esm/icons/link-icon";
import MicrochipIcon from "@patternfly/react-icons/dist/esm/icons/microchip-icon";
import NetworkIcon from "@patternfly/react-icons/dist/esm/icons/network-wired-icon";
import ServerIcon from "@patternfly/react-icons/dist/esm/icons/server-icon";
import TachometerIcon from "@patternfly/react-icons/dist/esm/icons/tachometer-alt-icon";
import TasksIcon from "@patternfly/react-icons/dist/esm/icons/clipboard-check-icon";
import UsersIcon from "@patternfly/react-icons/dist/esm/icons/users-icon";
import DiscIcon from "@patternfly/react-icons/dist/esm/icons/compact-disc-icon";
import DriveIcon from "@patternfly/react-icons/dist/esm/icons/hdd-icon";
import GlobeIcon from "@patternfly/react-icons/dist/esm/icons/globe-icon";
import LayersIcon from "@patternfly/react-icons/dist/esm/icons/layer-group-icon";
import PlugIcon from "@patternfly/react-icons/dist/esm/icons/plug-icon";
import ReportIcon from "@patternfly/react-icons/dist/esm/icons/file-alt-icon";
import ShieldIcon from "@patternfly/react-icons/dist/esm/icons/shield-alt-icon";
import type { ComponentType } from "react";
import { Link, useLocation } from "wouter";
import { CLUSTERS_PAGE } from "../clusters/clusters.ts";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { SITE_IMPORT_PAGE } from "../site-import/runs.ts";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { useCatalog } from "../i18n/index.ts";
import { useHasProjects } from "../projects/membership.ts";
import { PROJECTS_PAGE } from "../projects/selection.ts";
import { useSession } from "../session.ts";
import { useVmSearch } from "../live-search.ts";

interface PageEntry {
  to: string;
  /** Further paths that belong to this entry. */
  extraActivePaths?: readonly string[];
  Icon: ComponentType;
  text: string;
  /** What else the page has, for global search. */
  sections?: readonly string[];
  Count?: ComponentType;
  /** Whether project members without a role on the site get the page. */
  isVisibleToMembers?: true;
  /** The bottom bar has room for six entries and "More". */
  isInMobileBar?: true;
}

/** The rows include all projects, so a search finds the VMs of the selected one. */
function VmCount() {
  const format = useFormat();
  const total = useSignal(site, (it) => it.vms.size);
  const { matches } = useVmSearch("");
  return matches && format.number(matches.ids?.length ?? total);
}

function HostCount() {
  return useFormat().number(useSignal(site, (it) => it.hosts.size));
}

interface PageGroup {
  title?: string;
  entries: PageEntry[];
}

export function usePageGroups(): PageGroup[] {
  const catalog = useCatalog();
  const { admin, backups, inbound, objects, storage } = catalog;
  const [{ purpose }, hasProjects] = [useSession(), useHasProjects()];
  const isMember = purpose === "user";
  const [isInMobileBar, isVisibleToMembers] = [true, true] as const;
  const projects: PageEntry = { to: PROJECTS_PAGE, Icon: FolderIcon, text: catalog.projects.title, isVisibleToMembers };
  const groups: PageGroup[] = [
    { entries: [{ to: "/", Icon: TachometerIcon, text: catalog.overview, isInMobileBar }] },
    {
      title: admin.groups.compute,
      entries: [
        {
          to: "/vms",
          extraActivePaths: isMember ? ["/", "/new-vm"] : ["/new-vm"],
          Icon: DesktopIcon,
          text: catalog.vms,
          Count: VmCount,
          isInMobileBar,
          isVisibleToMembers,
        },
        { to: "/templates", Icon: LayersIcon, text: storage.templates, isVisibleToMembers },
        { to: "/pools", Icon: CloneIcon, text: catalog.pools.title, isVisibleToMembers },
        { to: "/instance-types", Icon: MicrochipIcon, text: catalog.inventory.instanceTypes },
        { to: "/affinity-groups", Icon: LinkIcon, text: catalog.affinity.title },
      ],
    },
    {
      title: storage.title,
      entries: [
        { to: "/disks", Icon: DriveIcon, text: storage.disks, isInMobileBar, isVisibleToMembers },
        { to: "/images", Icon: DiscIcon, text: objects.images, sections: [objects.isoImages, storage.upload], isVisibleToMembers },
        { to: "/storage", Icon: DatabaseIcon, text: storage.domains },
        {
          to: isMember ? "/backups/list" : "/backups",
          Icon: ArchiveIcon,
          text: backups.title,
          sections: [backups.schedules, storage.restore],
          isVisibleToMembers,
        },
      ],
    },
    {
      title: admin.groups.network,
      entries: [
        { to: "/networks", Icon: NetworkIcon, text: catalog.networks.title, isInMobileBar },
        { to: "/security-groups", Icon: ShieldIcon, text: catalog.traffic.groups, isVisibleToMembers },
        {
          to: "/inbound-access",
          Icon: GlobeIcon,
          text: inbound.title,
          sections: [inbound.forwards, inbound.floatingIps, inbound.apiAddress],
          isVisibleToMembers,
        },
      ],
    },
    {
      title: admin.groups.infrastructure,
      entries: [
        { to: "/hosts", extraActivePaths: ["/rehearse"], Icon: ServerIcon, text: catalog.hosts, Count: HostCount, isInMobileBar },
        {
          to: CLUSTERS_PAGE,
          Icon: ClusterIcon,
          text: catalog.clusters.title,
          sections: [catalog.clusters.quota, catalog.inventory.dataCenters],
        },
        { to: "/device-mappings", Icon: PlugIcon, text: catalog.hostDevices.mappings },
      ],
    },
    {
      title: admin.groups.activity,
      entries: [
        { to: TASKS_PAGE, Icon: TasksIcon, text: catalog.tasks.title, sections: [storage.jobs], isVisibleToMembers },
        { to: "/events", extraActivePaths: ["/changes"], Icon: BellIcon, text: catalog.events, isInMobileBar, isVisibleToMembers },
        { to: "/top", Icon: ChartIcon, text: catalog.tasks.top.title },
        { to: "/reports", Icon: ReportIcon, text: catalog.reports.title, isVisibleToMembers },
      ],
    },
    {
      title: admin.groups.administration,
      entries: [
        { to: "/people", Icon: UsersIcon, text: catalog.users.title, sections: [catalog.users.directories, catalog.access.tokens] },
        ...(purpose === "admin" || hasProjects ? [projects] : []),
        ...(purpose === "admin" ? [{ to: SITE_IMPORT_PAGE, Icon: ImportIcon, text: catalog.siteImport.title }] : []),
        {
          to: "/site",
          Icon: CogIcon,
          text: catalog.site.title,
          sections: [catalog.ifLost, catalog.site.upgrade, catalog.site.webhooks.title, catalog.site.bundle],
        },
      ],
    },
  ];
  return groups
    .map((group) => ({ ...group, entries: group.entries.filter((entry) => !isMember || (hasProjects && entry.isVisibleToMembers)) }))
    .filter(({ entries }) => entries.length > 0);
}

export function Navigation() {
  const catalog = useCatalog();
  const groups = usePageGroups();
  const morePagePaths = groups.flatMap(({ entries }) => entries.filter(({ isInMobileBar }) => !isInMobileBar).map(({ to }) => to));
  return (
    <nav className="navigation" aria-label={catalog.navigation}>
      {groups.map(({ title, entries }) => (
        <div key={title ?? ""} className="page-group" {...(title !== undefined && { role: "group", "aria-label": title })}>
          {title !== undefined && <p aria-hidden="true">{title}</p>}
          {entries.map((entry) => (
            <NavLink key={entry.to} {...entry} className={entry.isInMobileBar ? "" : "wide"} />
          ))}
        </div>
      ))}
      <NavLink to="/more" extraActivePaths={morePagePaths} Icon={EllipsisIcon} text={catalog.admin.more} className="bar-only" />
    </nav>
  );
}

function NavLink({ to, extraActivePaths = [], Icon, text, Count, className }: PageEntry & { className: string }) {
  const [path] = useLocation();
  const isCurrent = to === "/" ? path === to : [to, ...extraActivePaths].some((prefix) => path === prefix || path.startsWith(`${prefix}/`));
  return (
    <Link href={to} title={text} className={className} aria-current={isCurrent ? "page" : undefined}>
      <Icon />
      <span>{text}</span>
      {Count && (
        <span className="count">
          <Count />
        </span>
      )}
    </Link>
  );
}
