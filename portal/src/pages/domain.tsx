// The page of a storage domain.

import { splitList } from "../admin/draft.ts";
import { reasonText } from "../admin/error-text.tsx";
import { NameLinks } from "../admin/name-links.tsx";
import { ObjectPage } from "../components/object-page.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { DiskTable } from "../storage/disks.tsx";
import { type DomainView, iscsiOf } from "../storage/domain-view.ts";
import { domainActions, DomainState, DomainUsage } from "../storage/domains.tsx";
import { pointInTime } from "../point-in-time.ts";
import { usePoll } from "../poll.ts";
import type { Report } from "../reports/reports.ts";
import { ReportChart, ReportNotice } from "../reports/report-chart.tsx";

export function DomainPage({ name }: { name: string }) {
  const catalog = useCatalog();
  return (
    <ObjectPage
      name={name}
      list={useLiveResource<DomainView[]>("/v1/storage")}
      listPage={{ to: "/storage", text: catalog.storage.domains }}
      actions={(domain) => domainActions(domain, catalog)}
      tabs={(domain) => [
        { text: catalog.objects.summary, content: <Summary domain={domain} /> },
        { id: "disks", text: catalog.storage.disks, content: <DiskTable kind="disk" domain={domain.name} /> },
        { id: "images", text: catalog.objects.isoImages, content: <DiskTable kind="iso" domain={domain.name} /> },
      ]}
    />
  );
}

function Summary({ domain }: { domain: DomainView }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.domains;
  const { space, critical_bytes, keeper: metadataOwner } = domain;
  const trend = usePoll<Report>(pointInTime === null ? "/v1/reports/storage" : null);
  const iscsi = iscsiOf(domain);
  return (
    <div className="columns">
      <Section title={catalog.objects.settings}>
        <Facts
          entries={[
            [catalog.columns.status, <DomainState key="status" status={domain.status} />],
            [texts.location, domain.location],
            iscsi && [catalog.storage.portals, splitList(iscsi.portal).join(", ")],
            metadataOwner === null
              ? null
              : [domain.kind === "local" ? catalog.host : catalog.spm, <NameLinks key="host" page="/hosts" names={[metadataOwner]} />],
            [texts.required, domain.required ? catalog.yes : catalog.no],
            ["ID", <code key="id">{domain.id}</code>],
          ]}
        />
        {Object.entries(domain.troubles).map(([host, reason]) => (
          <p key={host} className="refused">
            {host}: {reasonText(reason, catalog)}
          </p>
        ))}
      </Section>
      <Section title={catalog.objects.capacity}>
        <Facts
          entries={[
            space && [catalog.objects.used, <DomainUsage key="used" domain={domain} />],
            space && [catalog.objects.free, format.bytes(space.free_bytes)],
            [catalog.storage.disks, format.number(domain.disks)],
            [texts.warning, format.percent(domain.warning_percent)],
            critical_bytes === null ? null : [texts.critical, format.bytes(critical_bytes)],
          ]}
        />
        {trend.value && <ReportChart report={trend.value} metric="used_percent" objects={[domain.name]} />}
        <ReportNotice {...trend} />
      </Section>
    </div>
  );
}
