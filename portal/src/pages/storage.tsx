// The Storage page.

import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { Disks } from "../storage/disks.tsx";
import { Domains } from "../storage/domains.tsx";
import { Jobs } from "../storage/jobs.tsx";
import { Templates } from "../storage/templates.tsx";
import { useSeesSite } from "../session.ts";

export function StoragePage() {
  const catalog = useCatalog();
  const seesSite = useSeesSite();
  return (
    <Page title={catalog.storage.title}>
      <div className="columns">
        <div>
          {seesSite && <Domains />}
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
