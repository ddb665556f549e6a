// Which pages and controls the members of a project get. Hosts still check each request.

import { useEffect } from "react";
import type { Availability } from "../actions/actions.ts";
import { useCanViewSite, useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { useLiveResource } from "../item.ts";
import { PROJECT_LIST_PATH, type ProjectView, setVisibleProjects, visibleProjects } from "./projects.ts";
import { selectedProject } from "./selection.ts";
import { pointInTime } from "../point-in-time.ts";

export const useHasProjects = () => useSignal(visibleProjects, (it) => it.length > 0);

/** Follows the list of projects, and updates the project selector with it. */
export function useProjects() {
  const projects = useLiveResource<ProjectView[]>(PROJECT_LIST_PATH);
  useEffect(() => {
    if (projects.value && pointInTime === null) setVisibleProjects(projects.value);
  }, [projects.value]);
  return projects;
}

/** The name of the project that owns a VM. The ownership of a past state is not read. */
export function useProjectOfVm(vm: string | undefined): string | undefined {
  const shouldFetch = useHasProjects() && vm !== undefined && pointInTime === null;
  return useLiveResource<ProjectView[]>(shouldFetch ? `${PROJECT_LIST_PATH}&vm=${vm}` : null).value?.[0]?.name;
}

/** Whether the user can list disks, security groups, backups and events: of the site, or of their projects. */
export function useCanViewInventory(): boolean {
  const [canViewSite, hasProjects] = [useCanViewSite(), useHasProjects()];
  return canViewSite || hasProjects;
}

/** The availability of an action that needs the admin role on the site or on the current project. */
export function useManageAvailability(): Availability | undefined {
  const { purpose } = useSession();
  const selected = selectedProject();
  const isProjectAdmin = useSignal(visibleProjects, (projects) =>
    projects.some(({ name, role }) => role === "admin" && (selected ?? name) === name),
  );
  return purpose === "admin" || isProjectAdmin ? "possible" : undefined;
}

/** Whether forms offer the bridges and files of hosts, which a role on a project does not permit. */
export function useCanUseHostResources(): boolean {
  const [{ purpose }, hasProjects] = [useSession(), useHasProjects()];
  const isMember = purpose !== "admin" && hasProjects;
  // A member may also work outside projects. Only clusters on which the user has a role are listed here.
  const clusters = useLiveResource<unknown[]>(isMember && selectedProject() === null ? "/v1/quotas" : null).value ?? [];
  return !isMember || clusters.length > 0;
}
