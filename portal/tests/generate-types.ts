// The program behind `portal/generate-types`.

import { writeFileSync } from "node:fs";
import { documentOf, GENERATED, generateTypes } from "./openapi.ts";
import { Site } from "./site.ts";

const site = await Site.create([], { single: true });
try {
  writeFileSync(GENERATED, await generateTypes(await documentOf(site)));
} finally {
  await site.close();
}
console.log(`wrote portal/${GENERATED}; run portal/lint to find the code that must follow`);
