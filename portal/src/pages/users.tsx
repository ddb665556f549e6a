// The page for users, roles, directories and API tokens.

import { Directories } from "../access/directories.tsx";
import { Tokens } from "../access/tokens.tsx";
import { CustomRoles } from "../access/custom-roles.tsx";
import { UserDialog, userPath } from "../actions/user.tsx";
import { TableSection } from "../admin/admin-table.tsx";
import { linkColumn, statusColumn } from "../admin/columns.tsx";
import { useLiveResource } from "../item.ts";
import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { Roles } from "../components/roles.tsx";
import { shellQuote } from "../sanitize.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { TwoFactorBadge } from "../two-factor/badge.tsx";
import { isLocalAccount, type UserView } from "../users.ts";
import { useCatalog } from "../i18n/index.ts";

const MAX_GROUPS = 3;

export function UsersPage() {
  const catalog = useCatalog();
  const texts = catalog.users;
  const commands = [
    [texts.addUser, "quorate user create alice --password"],
    [texts.grantTitle, "quorate role grant operator --user alice --vm web1"],
    ["LDAP, Active Directory", "quorate directory set-ldap --help"],
    ["OpenID Connect", "quorate directory set-oidc --help"],
    [catalog.access.createToken, "quorate token create --purpose viewer --ttl 30d"],
  ] as const;
  return (
    <Page title={texts.title} actions={<Commands commands={commands} />}>
      <Users />
      <Roles />
      <Tokens />
      <CustomRoles />
      <Directories />
    </Page>
  );
}

function Users() {
  const catalog = useCatalog();
  const texts = catalog.users;
  const users = useLiveResource<UserView[]>("/v1/users");
  const groupsOf = ({ groups }: UserView) => [
    ...groups.slice(0, MAX_GROUPS),
    ...(groups.length > MAX_GROUPS ? [catalog.more(groups.length - MAX_GROUPS)] : []),
  ];
  return (
    <TableSection<UserView>
      id="users"
      label={texts.users}
      headerActions={
        <DialogButton
          text={texts.addUser}
          dialog={({ close }) => <UserDialog user={null} existingUsers={users.value ?? []} close={close} />}
        />
      }
      rows={users}
      empty={texts.noUsers}
      columns={[
        linkColumn(
          texts.user,
          (it) => it.name,
          (name) => `/events?by=${encodeURIComponent(name)}`,
        ),
        { title: texts.fullName, value: (it) => it.full_name },
        { title: catalog.access.groups, value: (it) => it.groups.join(", "), cell: (it) => groupsOf(it).join(", ") },
        statusColumn(catalog.columns.status, (it) => (it.disabled ? ["idle", texts.disabled] : ["good", texts.maySignIn])),
        {
          title: catalog.twoFactor.title,
          value: (it) => it.has_totp && catalog.twoFactor.badge,
          cell: (it) => it.has_totp && <TwoFactorBadge user={it.name} />,
        },
      ]}
      edit={(it, { close }) => <UserDialog user={it} existingUsers={[]} close={close} />}
      deletion={{
        warning: users.value?.every((it) => isLocalAccount(it.name)) ? texts.removeMeans : `${texts.removeMeans} ${texts.mayComeBack}`,
        request: (it) => ({ method: "DELETE", path: userPath(it.name) }),
        command: (it) => `quorate user delete ${shellQuote(it.name)}`,
      }}
    />
  );
}
