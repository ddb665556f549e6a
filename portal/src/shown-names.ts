// The names under which the page shows objects. The user selects an object by its name, but the page writes by ID, and
// its data may come from a host that lags. So a write carries these names, and the host rejects it if one has changed.

/** The collections whose objects can be renamed. */
const OBJECT_PATH = /^\/v1\/(vms|hosts|clusters|disks|storage|projects|data-centers|affinity-groups)(?:\/([^/?]+))?(\/[^?]*)?/;
const UUID = /[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}/g;
/** Keeps the header within the limit of reverse proxies. The object of the path comes first. */
const HEADER_MAX_BYTES = 6_000;

type NamedRows = ReadonlyMap<string | number, { name: string }>;

/** The live rows, which take precedence over the responses to reads. */
let rowsByCollection: Readonly<Record<string, NamedRows | undefined>> = {};
/** By `COLLECTION/ID`. */
const namesFromResponses = new Map<string, string>();

export function recordRowNames({ vms, hosts, clusters }: Record<"vms" | "hosts" | "clusters", NamedRows>): void {
  rowsByCollection = { vms, hosts, clusters };
}

/** Records the names in the response to a read of an object or a list. */
export function recordResponseNames(path: string, response: unknown): void {
  const [, collection, , subresource] = OBJECT_PATH.exec(path) ?? [];
  if (collection === undefined || subresource !== undefined) return;
  const { item, items = [item] } = response as { item?: unknown; items?: unknown[] };
  for (const it of items) {
    const { id, name } = (it ?? {}) as { id?: string | number; name?: string };
    if (id !== undefined && name !== undefined) namesFromResponses.set(`${collection}/${id}`, name);
  }
}

/** After a rename, a name from an earlier read is no longer one that the page shows. */
export function invalidateNames(header: string): void {
  for (const entry of header.split(",")) namesFromResponses.delete(entry.split("=")[0] ?? "");
}

function nameOf(object: string): string | undefined {
  const [collection = "", id = ""] = object.split("/");
  return (rowsByCollection[collection]?.get(id) ?? rowsByCollection[collection]?.get(Number(id)))?.name ?? namesFromResponses.get(object);
}

/** The value of the header `quorate-expected-names`. `displayedName` overrides the name of the object in the path. */
export function expectedNamesHeader(path: string, body: object, displayedName?: string): string {
  const [, collection, id] = OBJECT_PATH.exec(path) ?? [];
  const pathObjects = id === undefined ? [] : [`${collection ?? ""}/${id}`];
  const { host, cluster, project } = body as Partial<Record<string, string | number>>;
  const objectsByNumber = Object.entries({ hosts: host, clusters: cluster, projects: project }).map(([kind, it]) => `${kind}/${it ?? ""}`);
  const uuids = `${path} ${JSON.stringify(body)}`.match(UUID) ?? [];
  const objectsByUuid = uuids.flatMap((uuid) => ["vms", "disks", "storage"].map((kind) => `${kind}/${uuid}`));
  let header = "";
  for (const object of new Set([...pathObjects, ...objectsByNumber, ...objectsByUuid])) {
    const name = (object === pathObjects[0] ? displayedName : undefined) ?? nameOf(object);
    if (name !== undefined && header.length < HEADER_MAX_BYTES) header += `,${object}=${encodeURIComponent(name)}`;
  }
  return header.slice(1);
}
