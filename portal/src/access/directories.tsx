// The LDAP directories and OpenID Connect providers, their filters, and the lookup of a user.

import { useState } from "react";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { useDraft } from "../admin/draft.ts";
import { ErrorText, reasonText } from "../admin/error-text.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { read } from "../api.ts";
import { Dialog, STAY_OPEN } from "../components/dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Field } from "../components/field.tsx";
import { Facts, Section } from "../components/page.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { directoryPath, type DirectoryView } from "../users.ts";
import { DirectoryDialog } from "./directory-dialog.tsx";

type Props = DialogBaseProps & { directory: DirectoryView };

export function Directories() {
  const catalog = useCatalog();
  const texts = catalog.access;
  const directories = useItem<DirectoryView[]>("/v1/directories");
  const known = directories.value;
  const add = known && (
    <DialogButton text={texts.addDirectory} dialog={(props) => <DirectoryDialog {...props} directory={null} known={known} />} />
  );
  return (
    <Section title={catalog.users.directories} beside={add}>
      <Entries of={directories} none={catalog.users.noDirectories} text={({ name }) => name}>
        {(directory) => {
          const { name, protocol, filters, case_insensitive_groups: oldGroups = [] } = directory;
          return (
            <li key={name} className="record directory">
              <p>
                <strong>{name}</strong>
                <span className="aside">{protocol.ldap ? "LDAP" : "OpenID Connect"}</span>
              </p>
              <AdminMenu name={name} rowActions={actionsOf(directory, catalog)} />
              <code>{protocol.ldap?.urls.join(" ") ?? protocol.oidc?.issuer}</code>
              {filters?.user_filter && <p className="aside">{`${texts.userFilter}: ${filters.user_filter}`}</p>}
              {filters?.group_filter && <p className="aside">{`${texts.groupFilter}: ${filters.group_filter}`}</p>}
              {oldGroups.length > 0 && <p className="aside">{texts.caseInsensitive(oldGroups.join(", "))}</p>}
            </li>
          );
        }}
      </Entries>
    </Section>
  );
}

function actionsOf(directory: DirectoryView, catalog: Catalog): RowAction[] {
  const texts = catalog.access;
  const ldapActions: RowAction[] = [
    { text: texts.editFilters, dialog: (props) => <FiltersDialog {...props} directory={directory} /> },
    { text: texts.testUser, dialog: (props) => <TestUserDialog {...props} directory={directory} /> },
  ];
  return [
    { text: catalog.actions.change, dialog: (props) => <DirectoryDialog {...props} directory={directory} known={[]} /> },
    ...(directory.protocol.ldap ? ldapActions : []),
    {
      text: catalog.actions.vm.delete,
      dialog: (props) => (
        <FormDialog {...props} isLossy request={{ method: "DELETE", path: directoryPath(directory.name) }}>
          <p>{texts.deleteDirectoryWarning}</p>
        </FormDialog>
      ),
    },
  ];
}

function FiltersDialog({ directory, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.access;
  const [draft, bind] = useDraft({ user: directory.filters?.user_filter ?? "", group: directory.filters?.group_filter ?? "" });
  const body = { user_filter: draft.user.trim() || null, group_filter: draft.group.trim() || null };
  return (
    <FormDialog
      {...dialogProps}
      does={catalog.actions.save}
      request={{ method: "PUT", path: `${directoryPath(directory.name)}/filters`, body }}
      skipDryRun
      fields={{ user: ["user filter", "why:ldap-no-user-matches"], group: ["group filter", "why:ldap-no-group-matches"] }}
    >
      {(errorOf) => (
        <>
          <Field label={texts.userFilter} {...bind("user")} means={texts.userFilterHelp} syntaxError={errorOf("user")} autoFocus />
          <Field label={texts.groupFilter} {...bind("group")} means={texts.groupFilterHelp} syntaxError={errorOf("group")} />
        </>
      )}
    </FormDialog>
  );
}

type UserReport = Schema<"DirectoryUserReport">;

function TestUserDialog({ directory, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.access;
  const [user, setUser] = useState("");
  const [report, setReport] = useState<UserReport | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const lookUp = async () => {
    setReport(null);
    setError(null);
    const path = `${directoryPath(directory.name)}/users/${encodeURIComponent(user.trim())}`;
    await read<UserReport>(path).then(setReport, (error: unknown) => setError(error as Error));
    return STAY_OPEN;
  };
  const groups = report?.groups.map(({ name, has_role }) => <p key={name}>{has_role ? texts.groupWithRole(name) : name}</p>);
  return (
    <Dialog {...dialogProps} isReady={user.trim() !== ""} submit={lookUp}>
      <Field label={catalog.users.userName} value={user} change={setUser} means={texts.testUserHelp} isRequired autoFocus />
      {error && <ErrorText error={error} />}
      <div className="result" aria-live="polite">
        {report && (
          <Facts
            of={[
              [catalog.users.user, report.user],
              [catalog.users.fullName, report.full_name],
              ["DN", report.dn],
              [texts.groups, groups?.length ? groups : catalog.none],
              [texts.siteRole, report.site_role ? catalog.users.roleNames[report.site_role] : catalog.none],
            ]}
          />
        )}
        {report?.problems.map((problem) => (
          <p key={problem} className="refused">
            {reasonText(problem, catalog)}
          </p>
        ))}
      </div>
    </Dialog>
  );
}
