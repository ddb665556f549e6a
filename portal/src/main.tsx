// Entry point: signs in, connects and renders the page for the URL. `stream.ts` supplies the rows; `pages/` has one
// file per page.

import "@patternfly/react-core/dist/styles/base.css";
import "./styles/shell.css";
import "./styles/components.css";
import "./styles/charts.css";
import "./styles/overview.css";
import "./styles/pages.css";
import "./styles/data-table.css";
import "./styles/actions.css";
import "./styles/tasks.css";
import "./styles/users.css";
import "./styles/auth.css";
import "./styles/networks.css";
import "./styles/clusters.css";
import "./styles/admin.css";
import "./styles/vms.css";
import "./styles/transfer.css";
import "./styles/site-import.css";
import "./styles/backups.css";
import { createRoot } from "react-dom/client";
import { guardBrowserNavigation } from "./components/unsaved-input.tsx";
import { Portal } from "./portal.tsx";
import { applySettings } from "./settings.ts";
import { recoverLostFocus } from "./shell/focus.ts";
import { watchVersion } from "./version.ts";

applySettings();
watchVersion();
guardBrowserNavigation();
recoverLostFocus();
const rootElement = document.getElementById("portal");
if (rootElement) createRoot(rootElement).render(<Portal />);
