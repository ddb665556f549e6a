// The security group page: rules, member NICs and history.

import { useState } from "react";
import { useLocation } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { TableSection } from "../admin/admin-table.tsx";
import { Commands } from "../components/commands.tsx";
import { EventHistory } from "../components/log.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { DetailsPage } from "../networks/details-page.tsx";
import { AddRuleDialog, DeleteGroupDialog } from "../networks/group-dialogs.tsx";
import {
  allRules,
  formatRules,
  groupApiPath,
  groupPage,
  GROUPS_PAGE,
  hasPorts,
  type Rule,
  rulesRequest,
  type SecurityGroupDetails,
} from "../networks/security-groups.ts";
import { formatRanges } from "../networks/syntax.ts";
import { GroupMembers } from "../networks/tables.tsx";
import { shellQuote } from "../sanitize.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { DialogButton } from "../storage/dialogs.tsx";

export function SecurityGroupPage({ name }: { name: string }) {
  const texts = useCatalog().traffic;
  return (
    <DetailsPage
      name={name}
      resource={useLiveResource<SecurityGroupDetails>(groupApiPath(name))}
      notFound={texts.groupNotFound}
      list={[GROUPS_PAGE, texts.groups]}
      actions={() => <Actions group={name} />}
    >
      {(details) => (
        <div className="columns">
          <div>
            <Rules group={name} rules={allRules(details)} />
            <EventHistory entity={`security_group/${name}`} />
          </div>
          <div>
            <GroupMembers nics={details.nics} />
          </div>
        </div>
      )}
    </DetailsPage>
  );
}

function Actions({ group }: { group: string }) {
  const catalog = useCatalog();
  const availability = useManageAvailability();
  const [, navigate] = useLocation();
  const [isDeleting, setDeleting] = useState(false);
  const name = shellQuote(group);
  const commands = [
    [catalog.networks.show, `quorate security-group show ${name}`],
    [catalog.traffic.addRule, `quorate security-group allow ${name} in tcp 443`],
    [catalog.traffic.actions.deny, `quorate security-group deny ${name} out tcp 25`],
    [catalog.traffic.setGroups, `quorate vm nic VM NIC --groups ${name}`],
  ] as const;
  return (
    <>
      <ActionButton availability={availability} variant="secondary" onClick={() => setDeleting(true)}>
        {catalog.networks.delete}
      </ActionButton>
      <Commands commands={commands} />
      {isDeleting && <DeleteGroupDialog group={group} onDeleted={() => navigate(GROUPS_PAGE)} close={() => setDeleting(false)} />}
    </>
  );
}

function Rules({ group, rules }: { group: string; rules: readonly Rule[] }) {
  const catalog = useCatalog();
  const availability = useManageAvailability();
  const texts = catalog.traffic;
  const peerOf = ({ cidr, group, address_set }: Rule) =>
    address_set ? texts.setOf(address_set) : group === null ? (cidr ?? texts.anyAddress) : texts.groupOf(group);
  return (
    <TableSection
      id="security-rules"
      label={texts.rules}
      headerActions={
        <DialogButton
          availability={availability}
          text={texts.addRule}
          dialog={({ close }) => <AddRuleDialog group={group} close={close} />}
        />
      }
      rows={rules}
      empty={texts.noRules}
      sort="none"
      availability={availability}
      nameOf={(it) => formatRules([it])}
      columns={[
        rules.some((it) => it.action === "deny") && {
          title: texts.action,
          value: (it) => texts.actions[it.action ?? "allow"],
          filter: true,
        },
        { title: texts.direction, value: (it) => texts.directions[it.direction], filter: true },
        { title: texts.protocol, value: (it) => texts.protocols[it.protocol], filter: true },
        { title: texts.ports, value: (it) => (it.ports ? formatRanges([it.ports]) : hasPorts(it.protocol) && texts.allPorts) },
        { title: texts.peer, value: peerOf, href: (it) => it.group && groupPage(it.group) },
      ]}
      deletion={{
        text: texts.revoke,
        warning: rules.some((it) => it.action === "deny")
          ? (it) => (it.action === "deny" ? texts.revokeDenyWarning : texts.revokeWarning)
          : texts.revokeWarning,
        request: (it) => rulesRequest(group, "remove", [it]),
        command: (it) => `quorate security-group revoke ${shellQuote(group)} ${formatRules([it])}`,
      }}
    />
  );
}
