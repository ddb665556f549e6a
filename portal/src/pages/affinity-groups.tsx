// The affinity groups: one card each, with its rules, its members and the VMs that violate it.

import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { NameLinks } from "../admin/name-links.tsx";
import { GroupDialog } from "../affinity/dialog.tsx";
import { type AffinityGroupView, GROUPS_PATH } from "../affinity/groups.ts";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Facts, Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { byName } from "../search.ts";

const GROUPS_SHOWN = 60;
const VIOLATIONS_SHOWN = 5;

export function AffinityGroupsPage() {
  const catalog = useCatalog();
  const texts = catalog.affinity;
  const { value: groups, error } = useItem<AffinityGroupView[]>(GROUPS_PATH);
  const [query, setQuery] = useState("");
  const [isCreating, setCreating] = useState(false);
  const term = query.trim().toLowerCase();
  const found = (groups ?? [])
    .filter(({ name, vms, hosts }) => [name, ...vms, ...hosts].some((it) => it.toLowerCase().includes(term)))
    .sort((a, b) => Number(b.broken.length > 0) - Number(a.broken.length > 0) || byName(a.name, b.name));
  const commands = [
    [texts.create, "quorate affinity create NAME --vms apart --vm VM1 --vm VM2"],
    [texts.violated, "quorate affinity status"],
  ] as const;
  const actions = (
    <>
      <Commands of={commands} />
      <ActionButton onClick={() => setCreating(true)}>{texts.create}</ActionButton>
    </>
  );
  return (
    <Page title={texts.title} actions={actions}>
      {error && <RequestError error={error} />}
      {groups?.length === 0 ? (
        <Empty title={texts.none} text={texts.lead} />
      ) : (
        <SearchBox label={texts.search} query={query} change={setQuery} />
      )}
      <div className="cards clusters">
        {found.slice(0, GROUPS_SHOWN).map((group) => (
          <Card key={group.id} group={group} />
        ))}
      </div>
      {found.length > GROUPS_SHOWN && <p className="aside">{catalog.more(found.length - GROUPS_SHOWN)}</p>}
      {found.length === 0 && term !== "" && <p className="aside">{catalog.nothingFound}</p>}
      {isCreating && <GroupDialog title={texts.create} group={null} close={() => setCreating(false)} />}
    </Page>
  );
}

function Card({ group }: { group: AffinityGroupView }) {
  const catalog = useCatalog();
  const texts = catalog.affinity;
  const { broken } = group;
  const status = (
    <span className="state">
      <StatusIcon tone={broken.length > 0 ? "bad" : "good"} />
      {broken.length > 0 ? texts.violated : texts.satisfied}
    </span>
  );
  return (
    <section className="panel" aria-label={group.name}>
      <header>
        <h2>{group.name}</h2>
        <AdminMenu
          name={group.name}
          rowActions={[
            { text: catalog.actions.change, dialog: ({ title, close }) => <GroupDialog title={title} group={group} close={close} /> },
            {
              text: catalog.actions.vm.delete,
              dialog: (props) => (
                <FormDialog {...props} isLossy request={{ method: "DELETE", path: `${GROUPS_PATH}/${group.id}` }}>
                  <p>{texts.deleteWarning}</p>
                </FormDialog>
              ),
            },
          ]}
        />
      </header>
      <Facts
        of={[
          [catalog.columns.status, status],
          [catalog.cluster, group.cluster_name],
          [texts.vmRule, texts.vmRules[group.among_vms]],
          [texts.hostRule, texts.hostRules[group.with_hosts]],
          [catalog.vms, <NameLinks key="vms" page="/vms" names={group.vms} />],
          group.hosts.length > 0 ? [catalog.hosts, <NameLinks key="hosts" page="/hosts" names={group.hosts} />] : null,
          [texts.priority, group.priority],
        ]}
      />
      {broken.length > 0 && (
        <ul className="violations">
          {broken.slice(0, VIOLATIONS_SHOWN).map(({ vm, host, why }) => (
            <li key={`${vm} ${why}`}>
              <Link href={`/vms/${encodeURIComponent(vm)}`}>{vm}</Link> {texts.violation(host, catalog.reason(why))}
            </li>
          ))}
          {broken.length > VIOLATIONS_SHOWN && <li>{catalog.more(broken.length - VIOLATIONS_SHOWN)}</li>}
        </ul>
      )}
    </section>
  );
}
