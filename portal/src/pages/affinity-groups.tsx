// The affinity groups, with their rules, their members and the VMs that violate them.

import { Link } from "wouter";
import { AdminTable } from "../admin/admin-table.tsx";
import { linkColumn, statusColumn } from "../admin/columns.tsx";
import { NameLinks } from "../admin/name-links.tsx";
import { GroupDialog } from "../affinity/dialog.tsx";
import { type AffinityGroupView, GROUPS_PATH } from "../affinity/groups.ts";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { clusterPage } from "../page-paths.ts";
import { compareNames } from "../search.ts";
import { DialogButton } from "../storage/dialogs.tsx";

const MAX_VIOLATIONS = 5;

export function AffinityGroupsPage() {
  const catalog = useCatalog();
  const texts = catalog.affinity;
  const { value: groups, error } = useLiveResource<AffinityGroupView[]>(GROUPS_PATH);
  const violatedFirst = groups?.toSorted(
    (a, b) => Number(b.broken.length > 0) - Number(a.broken.length > 0) || compareNames(a.name, b.name),
  );
  const commands = [
    [texts.create, "quorate affinity create NAME --vms apart --vm VM1 --vm VM2"],
    [texts.violated, "quorate affinity violations"],
  ] as const;
  const actions = (
    <>
      <Commands commands={commands} />
      <DialogButton
        variant="primary"
        text={texts.create}
        dialog={({ title, close }) => <GroupDialog title={title} group={null} close={close} />}
      />
    </>
  );
  return (
    <Page title={texts.title} actions={actions}>
      <AdminTable<AffinityGroupView>
        id="affinity-groups"
        label={texts.title}
        searchLabel={texts.search}
        rows={{ value: violatedFirst ?? null, error }}
        empty={<Empty title={texts.none} text={texts.lead} />}
        sort="none"
        columns={[
          { title: catalog.columns.name, value: (it) => it.name },
          statusColumn(catalog.columns.status, (it) => (it.broken.length > 0 ? ["bad", texts.violated] : ["good", texts.satisfied])),
          linkColumn(catalog.cluster, (it) => it.cluster_name, clusterPage),
          { title: texts.vmRule, value: (it) => texts.vmRules[it.among_vms] },
          { title: catalog.vms, value: (it) => it.vms.join(" "), cell: (it) => <NameLinks page="/vms" names={it.vms} /> },
          { title: texts.hostRule, value: (it) => texts.hostRules[it.with_hosts] },
          { title: catalog.hosts, value: (it) => it.hosts.join(" "), cell: (it) => <NameLinks page="/hosts" names={it.hosts} /> },
          { title: texts.priority, value: (it) => it.priority, format: "number" },
        ]}
        notice={(it) => it.broken.length > 0 && <Violations broken={it.broken} />}
        edit={(it, { title, close }) => <GroupDialog title={title} group={it} close={close} />}
        deletion={{ warning: texts.deleteWarning, request: (it) => ({ method: "DELETE", path: `${GROUPS_PATH}/${it.id}` }) }}
      />
    </Page>
  );
}

function Violations({ broken: violations }: Pick<AffinityGroupView, "broken">) {
  const catalog = useCatalog();
  const texts = catalog.affinity;
  return (
    <ul className="violations">
      {violations.slice(0, MAX_VIOLATIONS).map(({ vm, host, why }) => (
        <li key={`${vm} ${why}`}>
          <Link href={`/vms/${encodeURIComponent(vm)}`}>{vm}</Link> {texts.violation(host, catalog.reason(why))}
        </li>
      ))}
      {violations.length > MAX_VIOLATIONS && <li>{catalog.more(violations.length - MAX_VIOLATIONS)}</li>}
    </ul>
  );
}
