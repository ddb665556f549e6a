// The Storage page.

import { Page } from "../parts/page.tsx";
import { useWords } from "../words/index.ts";
import { Disks } from "../storage/disks.tsx";
import { Domains } from "../storage/domains.tsx";
import { Jobs } from "../storage/jobs.tsx";
import { Templates } from "../storage/templates.tsx";

export function StoragePage() {
  const words = useWords();
  return (
    <Page title={words.storage.title}>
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
