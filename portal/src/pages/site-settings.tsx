// The settings of the whole site. Each section has its own file in `site-settings/`.

import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { pointInTime } from "../point-in-time.ts";
import { SiteCertificate } from "../site-settings/certificate.tsx";
import { Diagnostics } from "../site-settings/diagnostics.tsx";
import { Failover } from "../site-settings/failover.tsx";
import { Fencing } from "../site-settings/fencing.tsx";
import { WarehouseHosts } from "../site-settings/history.tsx";
import { Quorum } from "../site-settings/quorum.tsx";
import { Upgrade } from "../site-settings/upgrade.tsx";
import { Webhooks } from "../site-settings/webhooks.tsx";

export function SiteSettingsPage() {
  const catalog = useCatalog();
  const texts = catalog.site;
  const commands = [
    [texts.setVoters, "quorate site set --voters 5"],
    [texts.disarm, "quorate site fencing disarm"],
    [texts.failover.set, "quorate site set --failover-profile fast"],
    [texts.startUpgrade, "quorate site upgrade"],
    [texts.webhooks.create, "quorate webhook set NAME URL"],
    [texts.history.check, "quorate site history"],
    [texts.compare, "quorate site state digest"],
    [texts.downloadBundle, "quorate support collect"],
  ] as const;
  return (
    <Page title={texts.title} actions={<Commands commands={commands} />}>
      <div className="columns">
        <div>
          <Quorum />
          <Upgrade />
          <Fencing />
          {pointInTime === null && <WarehouseHosts />}
        </div>
        <div>
          <Failover />
          <SiteCertificate />
          {pointInTime === null && <Diagnostics />}
        </div>
      </div>
      {pointInTime === null && <Webhooks />}
    </Page>
  );
}
