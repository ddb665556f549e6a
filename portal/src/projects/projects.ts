// The projects that the user can see, from `/v1/projects`.

import { readItem } from "../api.ts";
import type { Schema } from "../schemas.ts";
import { Signal } from "../signal.ts";
import { clearProject, selectedProject } from "./selection.ts";

/** The parts of the site that a project may use. */
export const GRANT_KINDS = ["clusters", "domains", "networks", "repositories"] as const;
export type GrantKind = (typeof GRANT_KINDS)[number];

export type ProjectView = Schema<"ProjectView">;
export type ProjectObject = ProjectView["objects"][number];

/** Omits the objects, of which there can be 60,000. */
export const PROJECT_LIST_PATH = "/v1/projects?objects=false";

export const projectPath = ({ id }: ProjectView) => `/v1/projects/${id}`;

/** Read at sign-in, when the user's roles change, and by the Projects page. */
export const visibleProjects = new Signal<readonly ProjectView[]>([]);

export function setVisibleProjects(projects: readonly ProjectView[]): void {
  visibleProjects.set(projects);
  const selected = selectedProject();
  if (selected === null || projects.some(({ name }) => name === selected)) return;
  clearProject();
  location.reload();
}

/** A failure keeps the previous list; the next connection of the stream reads it again. */
export const loadProjects = () => readItem<ProjectView[]>(PROJECT_LIST_PATH).then(setVisibleProjects, () => undefined);
