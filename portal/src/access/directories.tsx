// The LDAP directories and OpenID Connect providers, their filters, and the lookup of a user.

import { useState } from "react";
import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { useDraft } from "../admin/draft.ts";
import { ErrorText, reasonText } from "../admin/error-text.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { read } from "../api.ts";
import { Dialog, STAY_OPEN } from "../components/dialog.tsx";
import { Field } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { directoryPath, type DirectoryView } from "../users.ts";
import { DirectoryDialog } from "./directory-dialog.tsx";

type Props = DialogBaseProps & { directory: DirectoryView };

export function Directories() {
  const catalog = useCatalog();
  const texts = catalog.access;
  const directories = useLiveResource<DirectoryView[]>("/v1/directories");
  const existingDirectories = directories.value;
  const addButton = existingDirectories && (
    <DialogButton
      text={texts.addDirectory}
      dialog={(props) => <DirectoryDialog {...props} directory={null} existingDirectories={existingDirectories} />}
    />
  );
  return (
    <TableSection
      id="directories"
      label={catalog.users.directories}
      headerActions={addButton}
      rows={directories}
      empty={catalog.users.noDirectories}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: catalog.traffic.protocol, value: (it) => (it.protocol.ldap ? "LDAP" : "OpenID Connect") },
        { title: "URL", value: (it) => it.protocol.ldap?.urls.join(" ") ?? it.protocol.oidc?.issuer },
        { title: texts.userFilter, value: (it) => it.filters?.user_filter },
        { title: texts.groupFilter, value: (it) => it.filters?.group_filter },
      ]}
      notice={({ case_insensitive_groups: groups = [] }) => groups.length > 0 && texts.caseInsensitive(groups.join(", "))}
      edit={(it, props) => <DirectoryDialog {...props} directory={it} existingDirectories={[]} />}
      actions={(it) => [
        it.protocol.ldap && { text: texts.editFilters, dialog: (props) => <FiltersDialog {...props} directory={it} /> },
        it.protocol.ldap && { text: texts.testUser, dialog: (props) => <TestUserDialog {...props} directory={it} /> },
        confirmedAction(
          catalog.actions.vm.delete,
          texts.deleteDirectoryWarning,
          { method: "DELETE", path: directoryPath(it.name) },
          { isDestructive: true },
        ),
      ]}
    />
  );
}

function FiltersDialog({ directory, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const texts = catalog.access;
  const [draft, bind] = useDraft({ user: directory.filters?.user_filter ?? "", group: directory.filters?.group_filter ?? "" });
  const body = { user_filter: draft.user.trim() || null, group_filter: draft.group.trim() || null };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={{ method: "PUT", path: `${directoryPath(directory.name)}/filters`, body }}
      skipDryRun
      fields={{ user: ["user filter", "why:ldap-no-user-matches"], group: ["group filter", "why:ldap-no-group-matches"] }}
    >
      {(errorOf) => (
        <>
          <Field label={texts.userFilter} {...bind("user")} help={texts.userFilterHelp} errorMessage={errorOf("user")} autoFocus />
          <Field label={texts.groupFilter} {...bind("group")} help={texts.groupFilterHelp} errorMessage={errorOf("group")} />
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
      <Field label={catalog.users.userName} value={user} change={setUser} help={texts.testUserHelp} isRequired autoFocus />
      {error && <ErrorText error={error} />}
      <div className="result" aria-live="polite">
        {report && (
          <Facts
            entries={[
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
