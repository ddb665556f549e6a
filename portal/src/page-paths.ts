// The URLs of the pages of single objects.

const pageBelow = (list: string) => (name: string) => `${list}/${encodeURIComponent(name)}`;

export const vmPage = pageBelow("/vms");
export const hostPage = pageBelow("/hosts");
export const clusterPage = pageBelow("/clusters");
export const domainPage = pageBelow("/storage");
export const projectPage = pageBelow("/projects");
