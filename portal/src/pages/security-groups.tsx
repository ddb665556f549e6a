// The list of security groups.

import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Entries } from "../components/entries.tsx";
import { Page } from "../components/page.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { CreateGroupDialog, DeleteGroupDialog } from "../networks/group-dialogs.tsx";
import { groupPage, GROUPS_API_PATH, type SecurityGroupView } from "../networks/security-groups.ts";
import { useMayManage } from "../projects/membership.ts";

const CREATE_COMMAND = "quorate security-group create NAME";

export function SecurityGroupsPage() {
  const catalog = useCatalog();
  const may = useMayManage();
  const texts = catalog.traffic;
  const groups = useItem<SecurityGroupView[]>(GROUPS_API_PATH);
  const [query, setQuery] = useState("");
  const [isCreating, setCreating] = useState(false);
  const [deleted, setDeleted] = useState<string | null>(null);
  const commands = [
    [texts.listGroups, "quorate security-group list"],
    [texts.createGroup, CREATE_COMMAND],
  ] as const;
  const actions = (
    <>
      <Commands of={commands} />
      <ActionButton may={may} onClick={() => setCreating(true)}>
        {texts.createGroup}
      </ActionButton>
    </>
  );
  return (
    <Page title={texts.groups} actions={actions}>
      {groups.value?.length === 0 ? (
        <Empty title={texts.noGroups} text={texts.firstGroup} command={CREATE_COMMAND} />
      ) : (
        <>
          <SearchBox label={texts.searchGroups} query={query} change={setQuery} />
          <div className="panel">
            <Entries of={groups} query={query} none={texts.noGroups} text={({ name }) => name}>
              {({ name, rules, nic_count }) => (
                <li key={name}>
                  <Link href={groupPage(name)}>{name}</Link>
                  <span>{texts.ruleCount(rules.length)}</span>
                  <span>{texts.nicCount(nic_count)}</span>
                  <div>
                    <ActionButton
                      may={may}
                      variant="plain"
                      icon={<RemoveIcon />}
                      aria-label={catalog.actions.did(catalog.networks.delete, name)}
                      onClick={() => setDeleted(name)}
                    />
                  </div>
                </li>
              )}
            </Entries>
          </div>
        </>
      )}
      {isCreating && <CreateGroupDialog close={() => setCreating(false)} />}
      {deleted !== null && <DeleteGroupDialog group={deleted} close={() => setDeleted(null)} />}
    </Page>
  );
}
