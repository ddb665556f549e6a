// Page navigation: a sidebar on desktops, a bottom bar on phones.

import BellIcon from "@patternfly/react-icons/dist/esm/icons/list-icon";
import ClusterIcon from "@patternfly/react-icons/dist/esm/icons/cluster-icon";
import DatabaseIcon from "@patternfly/react-icons/dist/esm/icons/database-icon";
import DesktopIcon from "@patternfly/react-icons/dist/esm/icons/desktop-icon";
import NetworkIcon from "@patternfly/react-icons/dist/esm/icons/network-wired-icon";
import ServerIcon from "@patternfly/react-icons/dist/esm/icons/server-icon";
import TachometerIcon from "@patternfly/react-icons/dist/esm/icons/tachometer-alt-icon";
import UsersIcon from "@patternfly/react-icons/dist/esm/icons/users-icon";
import type { ComponentType } from "react";
import { Link, useLocation } from "wouter";
import { CLUSTERS_PAGE } from "../clusters/clusters.ts";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";

export function Navigation() {
  const catalog = useCatalog();
  const format = useFormat();
  const [vms, hosts] = [useSignal(site, (it) => it.vms.size), useSignal(site, (it) => it.hosts.size)];
  return (
    <nav className="navigation" aria-label={catalog.navigation}>
      <Entry to="/" Icon={TachometerIcon} text={catalog.overview} />
      <Entry to="/vms" Icon={DesktopIcon} text={catalog.vms} count={format.number(vms)} />
      <Entry to="/hosts" Icon={ServerIcon} text={catalog.hosts} count={format.number(hosts)} />
      <Entry to={CLUSTERS_PAGE} Icon={ClusterIcon} text={catalog.clusters.title} isSidebarOnly />
      <Entry to="/networks" also={["/security-groups", "/inbound-access"]} Icon={NetworkIcon} text={catalog.networks.title} />
      <Entry to="/storage" Icon={DatabaseIcon} text={catalog.storage.title} />
      <Entry to="/events" Icon={BellIcon} text={catalog.events} />
      <Entry to="/people" Icon={UsersIcon} text={catalog.users.title} />
    </nav>
  );
}

interface EntryProps {
  to: string;
  /** Further paths that belong to this entry. */
  also?: readonly string[];
  Icon: ComponentType;
  text: string;
  count?: string;
  /** The bottom bar has no room for the entry, so another page must link to it. */
  isSidebarOnly?: boolean;
}

function Entry({ to, also = [], Icon, text, count, isSidebarOnly = false }: EntryProps) {
  const [path] = useLocation();
  const isHere = to === "/" ? path === to : [to, ...also].some((prefix) => path === prefix || path.startsWith(`${prefix}/`));
  return (
    <Link href={to} className={isSidebarOnly ? "wide" : ""} aria-current={isHere ? "page" : undefined}>
      <Icon />
      <span>{text}</span>
      {count !== undefined && <span className="count">{count}</span>}
    </Link>
  );
}
