// The security group page: rules, member NICs and history.

import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link, useLocation } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { History } from "../components/log.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DetailsPage } from "../networks/details-page.tsx";
import { AddRuleDialog, DeleteGroupDialog, RevokeRuleDialog } from "../networks/group-dialogs.tsx";
import {
  formatRules,
  groupApiPath,
  groupPage,
  GROUPS_PAGE,
  hasPorts,
  type Rule,
  type SecurityGroupDetails,
} from "../networks/security-groups.ts";
import { formatRanges } from "../networks/syntax.ts";
import { DetailsTable, GroupMembers } from "../networks/tables.tsx";
import { shellQuote } from "../sanitize.ts";
import { useMayManage } from "../projects/membership.ts";

export function SecurityGroupPage({ name }: { name: string }) {
  const texts = useCatalog().traffic;
  return (
    <DetailsPage
      name={name}
      of={useItem<SecurityGroupDetails>(groupApiPath(name))}
      notFound={texts.groupNotFound}
      list={[GROUPS_PAGE, texts.groups]}
      actions={() => <Actions group={name} />}
    >
      {({ rules, nics }) => (
        <div className="columns">
          <div>
            <Rules group={name} rules={rules} />
            <History entity={`security_group/${name}`} />
          </div>
          <div>
            <GroupMembers nics={nics} />
          </div>
        </div>
      )}
    </DetailsPage>
  );
}

function Actions({ group }: { group: string }) {
  const catalog = useCatalog();
  const may = useMayManage();
  const [, go] = useLocation();
  const [isDeleting, setDeleting] = useState(false);
  const name = shellQuote(group);
  const commands = [
    [catalog.networks.show, `quorate security-group show ${name}`],
    [catalog.traffic.addRule, `quorate security-group allow ${name} in tcp 443`],
    [catalog.traffic.setGroups, `quorate vm nic VM NIC --groups ${name}`],
  ] as const;
  return (
    <>
      <ActionButton may={may} variant="secondary" onClick={() => setDeleting(true)}>
        {catalog.networks.delete}
      </ActionButton>
      <Commands of={commands} />
      {isDeleting && <DeleteGroupDialog group={group} onDeleted={() => go(GROUPS_PAGE)} close={() => setDeleting(false)} />}
    </>
  );
}

function Rules({ group, rules }: { group: string; rules: readonly Rule[] }) {
  const catalog = useCatalog();
  const may = useMayManage();
  const texts = catalog.traffic;
  const [isAdding, setAdding] = useState(false);
  const [revoked, setRevoked] = useState<Rule | null>(null);
  const peerCell = ({ cidr, group }: Rule) =>
    group === null ? (cidr ?? texts.anyAddress) : <Link href={groupPage(group)}>{texts.groupOf(group)}</Link>;
  const revokeCell = (rule: Rule) => (
    <ActionButton
      may={may}
      hideIfDenied
      variant="plain"
      icon={<RemoveIcon />}
      aria-label={catalog.actions.did(texts.revoke, formatRules([rule]))}
      onClick={() => setRevoked(rule)}
    />
  );
  return (
    <Section
      title={texts.rules}
      beside={
        <ActionButton may={may} hideIfDenied variant="link" isInline onClick={() => setAdding(true)}>
          {texts.addRule}
        </ActionButton>
      }
    >
      {rules.length === 0 ? (
        <p className="aside">{texts.noRules}</p>
      ) : (
        <DetailsTable
          label={texts.rules}
          rows={rules}
          keyOf={(rule) => formatRules([rule])}
          columns={[
            ["col-name", texts.direction, ({ direction }) => texts.directions[direction]],
            ["col-protocol", texts.protocol, ({ protocol }) => texts.protocols[protocol]],
            ["col-ports", texts.ports, ({ protocol, ports }) => (ports ? formatRanges([ports]) : hasPorts(protocol) && texts.allPorts)],
            ["col-peer", texts.peer, peerCell],
            ["col-actions", catalog.actions.actions, revokeCell],
          ]}
        />
      )}
      {isAdding && <AddRuleDialog group={group} close={() => setAdding(false)} />}
      {revoked && <RevokeRuleDialog group={group} rule={revoked} close={() => setRevoked(null)} />}
    </Section>
  );
}
