// Entry point of the small script that runs before the portal. It is a classic script, so it always runs first.

import { prefetch } from "./prefetch.ts";

void prefetch();
