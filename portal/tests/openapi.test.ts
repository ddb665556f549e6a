// Checks the portal's types and request paths against the OpenAPI document of the built hostd.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { documentOf, findInSources, GENERATED, generateTypes, get, type JsonSchema, type OpenApiDocument } from "./openapi.ts";
import { Site } from "./site.ts";

let site: Site;
let document: OpenApiDocument;

before(async () => {
  site = await Site.create([], { single: true });
  document = await documentOf(site);
});

after(() => site.close());

test("the generated types match the API; if not, run `portal/generate-types target/debug`", async () => {
  assert.deepEqual(readFileSync(GENERATED, "utf8").split("\n"), (await generateTypes(document)).split("\n"));
});

test("every API path in the portal is a route, or the start of one", () => {
  const routes = Object.keys(document.paths).map((route) => route.split("/"));
  // The part of a path before its query, with `*` for each interpolated value.
  const paths = findInSources(/["`](\/v1\/(?:[\w/.-]|\$\{[^{}]*\})+)/g).map((path) => path.replace(/\$\{[^}]*\}/g, "*"));
  const fits = (segment: string, expected?: string) =>
    expected !== undefined && (segment === expected || expected.startsWith("{") || segment.includes("*"));
  assert.ok(paths.length > 50, `too few matches in the sources: ${paths.join(" ")}`);
  assert.deepEqual(
    paths.filter((path) => !routes.some((route) => path.split("/").every((segment, index) => fits(segment, route[index])))),
    [],
  );
});

/** Returns the paths of the required fields that `value` lacks. It does not look into alternatives, except for `T | null`. */
function missingFields(value: unknown, schema: JsonSchema | undefined, path: string): string[] {
  if (typeof value !== "object" || value === null || !schema) return [];
  const { $ref, allOf = [], oneOf = [], items, required = [], properties = {} } = schema;
  const alternatives = oneOf.filter((it) => it.$ref ?? it.properties);
  const parts = [$ref === undefined ? undefined : document.components.schemas[$ref.replace(/.*\//, "")], ...allOf];
  return [
    ...[...parts, ...(alternatives.length === 1 ? alternatives : [])].flatMap((part) => missingFields(value, part, path)),
    ...required.filter((field) => !(field in value)).map((field) => `${path}.${field}`),
    ...Object.entries(value).flatMap(([key, it]) => missingFields(it, items ?? properties[key], `${path}.${key}`)),
  ];
}

test("responses have the fields that the types require", async () => {
  const commands = [
    `vm create web1 --kernel ${site.image("kernel")} --nic id=net0,bridge=br0`,
    "disk create data --size 1MiB",
    "security-group create web",
  ];
  for (const command of commands) site.first.quorate(...command.split(" "));
  const schemas = {
    "vms/web1": "Item_VmView",
    "vms/web1/why": "Item_WhyView",
    "hosts/n1": "Item_HostView",
    "hosts/n1/network": "Item_HostNetworkView",
    clusters: "List_ClusterView",
    quotas: "List_QuotaView",
    "security-groups": "List_SecurityGroupView",
    storage: "List_DomainView",
    disks: "List_DiskView",
    jobs: "List_JobView",
  };
  for (const [path, name] of Object.entries(schemas)) {
    const response = await get<{ items?: unknown[] }>(site, `/v1/${path}`);
    assert.notEqual(response.items?.length, 0, path);
    assert.deepEqual(missingFields(response, document.components.schemas[name] ?? assert.fail(name), path), []);
  }
});
