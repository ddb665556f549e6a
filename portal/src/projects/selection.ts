// The project that this browser tab works in. It owns what requests create, and filters their lists.

export const PROJECTS_PAGE = "/projects";

const STORAGE_KEY = "quorate-project";
/**
 * These routes must work even if the selected project was deleted. The jobs are unfiltered because `waitForJobs` takes
 * a missing one as done.
 */
const UNSCOPED_PATHS = /^\/v1\/(session|projects|rows|jobs)\b/;

/** The project that this page shows, once another one is stored for the next load. */
let projectUntilReload: string | null | undefined;

/** `null` means all that the user can see. */
export function selectedProject(): string | null {
  if (projectUntilReload !== undefined) return projectUntilReload;
  try {
    return sessionStorage.getItem(STORAGE_KEY);
  } catch {
    return null;
  }
}

export function clearProject(): void {
  projectUntilReload = undefined;
  if (selectedProject() !== null) sessionStorage.removeItem(STORAGE_KEY);
}

/** Reloads the page, so that no list or form keeps data of the previous project. */
export function selectProject(name: string | null): void {
  // The user can cancel the reload to keep a form, which must not then write to another project.
  projectUntilReload = selectedProject();
  if (name === null) sessionStorage.removeItem(STORAGE_KEY);
  else sessionStorage.setItem(STORAGE_KEY, name);
  location.reload();
}

/** Adds the selected project to an API path. */
export function withProjectParam(path: string): string {
  const name = selectedProject();
  // The forms of the project pages offer what a project does not have yet. The navigation counts VMs with a search.
  const isProjectForm = () => location.pathname.startsWith(PROJECTS_PAGE) && !path.startsWith("/v1/search/vms");
  if (name === null || UNSCOPED_PATHS.test(path) || isProjectForm()) return path;
  return `${path}${path.includes("?") ? "&" : "?"}project=${encodeURIComponent(name)}`;
}
