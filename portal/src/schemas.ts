// The types of the API. After naming another schema or event kind, or after a change of the API, run
// `portal/generate-types target/debug`.

import type { components } from "./schemas.gen.ts";

type Schemas = components["schemas"];

/** A schema of `GET /v1/openapi.json`, by its name there. */
export type Schema<Name extends keyof Schemas> = Schemas[Name];

type EventKind<Name = keyof Schemas> = Name extends `${infer Kind}Event` ? Kind : never;

/** The `data` of an event of this kind. */
export type EventData<Kind extends EventKind> = Schemas[`${Kind}Event`];
