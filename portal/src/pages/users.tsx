// The page for users, roles, directories and API tokens.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { Directories } from "../access/directories.tsx";
import { Tokens } from "../access/tokens.tsx";
import { CustomRoles } from "../access/custom-roles.tsx";
import { ActionButton } from "../actions/action-button.tsx";
import { RemoveUserDialog, UserDialog } from "../actions/user.tsx";
import { useItem } from "../item.ts";
import { Commands } from "../components/commands.tsx";
import { Entries } from "../components/entries.tsx";
import { Page, Section } from "../components/page.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { Roles } from "../components/roles.tsx";
import { TwoFactorBadge } from "../two-factor/badge.tsx";
import type { UserView } from "../users.ts";
import { useCatalog } from "../i18n/index.ts";

const GROUPS_SHOWN = 3;

export function UsersPage() {
  const catalog = useCatalog();
  const texts = catalog.users;
  const [query, setQuery] = useState("");
  const commands = [
    [texts.addUser, "quorate user create alice --password"],
    [texts.grantTitle, "quorate role grant operator --user alice --vm web1"],
    ["LDAP, Active Directory", "quorate directory set-ldap --help"],
    ["OpenID Connect", "quorate directory set-oidc --help"],
    [catalog.access.createToken, "quorate token create --purpose viewer --ttl 30d"],
  ] as const;
  return (
    <Page title={texts.title} actions={<Commands of={commands} />}>
      <SearchBox label={texts.search} query={query} change={setQuery} />
      <div className="columns">
        <div>
          <Users query={query} />
          <Roles query={query} />
          <CustomRoles query={query} />
        </div>
        <div>
          <Directories />
          <Tokens query={query} />
        </div>
      </div>
    </Page>
  );
}

function Users({ query }: { query: string }) {
  const catalog = useCatalog();
  const texts = catalog.users;
  const users = useItem<UserView[]>("/v1/users");
  const [dialogFor, setDialogFor] = useState<{ set: UserView | null } | { remove: string } | null>(null);
  const close = () => setDialogFor(null);
  const groupsOf = ({ groups }: UserView) => [
    ...groups.slice(0, GROUPS_SHOWN),
    ...(groups.length > GROUPS_SHOWN ? [catalog.more(groups.length - GROUPS_SHOWN)] : []),
  ];
  return (
    <Section
      title={texts.users}
      beside={
        <ActionButton variant="link" isInline onClick={() => setDialogFor({ set: null })}>
          {texts.addUser}
        </ActionButton>
      }
    >
      <Entries of={users} query={query} none={texts.noUsers} text={(user) => [user.name, user.full_name, ...user.groups].join(" ")}>
        {(user) => (
          <li key={user.name}>
            <Link href={`/events?by=${encodeURIComponent(user.name)}`} title={texts.eventsOf(user.name)}>
              {user.name}
            </Link>
            <span>
              {user.full_name}
              {user.has_totp && <TwoFactorBadge user={user.name} />}
            </span>
            <span className="aside">{user.disabled ? <strong>{texts.disabled}</strong> : groupsOf(user).join(", ")}</span>
            <div>
              <ActionButton
                variant="plain"
                icon={<EditIcon />}
                aria-label={catalog.actions.changeOf(user.name)}
                onClick={() => setDialogFor({ set: user })}
              />
              <ActionButton
                variant="plain"
                icon={<RemoveIcon />}
                aria-label={texts.removeUser(user.name)}
                onClick={() => setDialogFor({ remove: user.name })}
              />
            </div>
          </li>
        )}
      </Entries>
      {dialogFor &&
        ("set" in dialogFor ? (
          <UserDialog user={dialogFor.set} known={users.value ?? []} close={close} />
        ) : (
          <RemoveUserDialog name={dialogFor.remove} close={close} />
        ))}
    </Section>
  );
}
