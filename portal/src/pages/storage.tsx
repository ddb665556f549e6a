// The Storage page.

import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { Disks } from "../storage/disks.tsx";
import { Domains } from "../storage/domains.tsx";
import { Jobs } from "../storage/jobs.tsx";
import { Templates } from "../storage/templates.tsx";

export function StoragePage() {
  const catalog = useCatalog();
  return (
    <Page title={catalog.storage.title}>
      <div className="columns">
        <div>
          <Domains />
          <Disks />
        </div>
        <div>
          <Jobs />
          <Templates />
        </div>
      </div>
    </Page>
  );
}
