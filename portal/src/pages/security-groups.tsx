// The list of security groups.

import { AdminTable } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { AddressSets } from "../networks/address-sets.tsx";
import { AddRuleDialog, CreateGroupDialog } from "../networks/group-dialogs.tsx";
import { allRules, groupApiPath, groupPage, GROUPS_API_PATH, type SecurityGroupView } from "../networks/security-groups.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { shellQuote } from "../sanitize.ts";
import { DialogButton } from "../storage/dialogs.tsx";

const CREATE_COMMAND = "quorate security-group create NAME";

export function SecurityGroupsPage() {
  const catalog = useCatalog();
  const availability = useManageAvailability();
  const texts = catalog.traffic;
  const commands = [
    [texts.listGroups, "quorate security-group list"],
    [texts.createGroup, CREATE_COMMAND],
  ] as const;
  const actions = (
    <>
      <Commands commands={commands} />
      <DialogButton
        variant="primary"
        availability={availability}
        text={texts.createGroup}
        dialog={({ close }) => <CreateGroupDialog close={close} />}
      />
    </>
  );
  return (
    <Page title={texts.groups} actions={actions}>
      <AdminTable<SecurityGroupView>
        id="security-groups"
        label={texts.groups}
        searchLabel={texts.searchGroups}
        rows={useLiveResource<SecurityGroupView[]>(GROUPS_API_PATH)}
        availability={availability}
        empty={<Empty title={texts.noGroups} text={texts.firstGroup} command={CREATE_COMMAND} />}
        columns={[
          linkColumn(catalog.columns.name, (it) => it.name, groupPage),
          { title: texts.rules, value: (it) => allRules(it).length, format: "number" },
          { title: catalog.networks.nics, value: (it) => it.nic_count, format: "number" },
        ]}
        actions={(it) => [{ text: texts.addRule, dialog: ({ close }) => <AddRuleDialog group={it.name} close={close} /> }]}
        deletion={{
          warning: texts.deleteGroupWarning,
          request: (it) => ({ method: "DELETE", path: groupApiPath(it.name) }),
          command: (it) => `quorate security-group delete ${shellQuote(it.name)}`,
        }}
      />
      <AddressSets />
    </Page>
  );
}
