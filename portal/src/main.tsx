// The portal: signs in, connects, and shows the page that the address names. `stream.ts` has the rows, `pages/` a file a page.

import "@patternfly/react-core/dist/styles/base.css";
import "./styles/shell.css";
import "./styles/parts.css";
import "./styles/pages.css";
import "./styles/tables.css";
import "./styles/doing.css";
import "./styles/people.css";
import { createRoot } from "react-dom/client";
import { Portal } from "./portal.tsx";
import { apply } from "./settings.ts";
import { watchVersion } from "./version.ts";

apply();
watchVersion();
const place = document.getElementById("portal");
if (place) createRoot(place).render(<Portal />);
