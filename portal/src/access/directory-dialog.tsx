// The dialog that adds or replaces a directory. The leader tests the directory before it is saved.

import { isNameTaken, splitList, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { Command } from "../components/command.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { directoryPath, type DirectoryView } from "../users.ts";
import { CaField } from "./ca-field.tsx";

const FIELDS = {
  name: ["directory name"],
  ca: ["CA certificate", "why:directory-too-large"],
  password: ["why:ldap-bind-rejected"],
  attribute: ["why:ldap-attribute-unused"],
  base: ["why:ldap-base-hidden"],
  bindDn: ["why:ldap-bind-failed", "why:ldap-bind-needs-password"],
  address: ["directory-failed"],
};

function draftOf(directory: DirectoryView | null) {
  const { ldap, oidc } = directory?.protocol ?? {};
  return {
    name: directory?.name ?? "",
    type: oidc ? "oidc" : "ldap",
    ca: "",
    urls: ldap?.urls.join(", ") ?? "",
    base: ldap?.base_dn ?? "",
    groupBase: ldap?.group_base_dn ?? "",
    bindDn: ldap?.bind_dn ?? "",
    password: "",
    attribute: ldap?.user_attribute ?? "",
    issuer: oidc?.issuer ?? "",
    clientId: oidc?.client_id ?? "",
    clientSecret: "",
    isPublic: false,
    scopes: oidc?.scopes ?? "",
    userClaim: oidc?.user_claim ?? "",
    groupsClaim: oidc?.groups_claim ?? "",
  };
}

/** Returns `null` while a required field is empty. The secret is one of them, because a request replaces the stored one. */
function bodyOf(draft: ReturnType<typeof draftOf>): object | null {
  const optional = (text: string) => text.trim() || null;
  const ca = draft.ca.trim();
  if (draft.type === "ldap") {
    const ldap = {
      urls: splitList(draft.urls),
      base_dn: draft.base.trim(),
      group_base_dn: optional(draft.groupBase),
      bind_dn: optional(draft.bindDn),
      user_attribute: optional(draft.attribute),
    };
    const isComplete = ldap.urls.length > 0 && ldap.base_dn && !ldap.bind_dn === !draft.password;
    return isComplete ? { protocol: { ldap }, ca, secret: draft.password || null } : null;
  }
  const oidc = {
    issuer: draft.issuer.trim(),
    client_id: draft.clientId.trim(),
    scopes: optional(draft.scopes),
    user_claim: optional(draft.userClaim),
    groups_claim: optional(draft.groupsClaim),
  };
  const isComplete = oidc.issuer && oidc.client_id && (draft.isPublic || draft.clientSecret);
  return isComplete ? { protocol: { oidc }, ca, secret: draft.isPublic ? null : draft.clientSecret } : null;
}

export function DirectoryDialog({
  directory,
  existingDirectories,
  ...dialogProps
}: DialogBaseProps & { directory: DirectoryView | null; existingDirectories: readonly DirectoryView[] }) {
  const catalog = useCatalog();
  const texts = catalog.access;
  const [draft, bind] = useDraft(draftOf(directory));
  const name = draft.name.trim();
  const isTaken = isNameTaken(name, existingDirectories);
  const body = name && !isTaken ? bodyOf(draft) : null;
  const secretInputProps = { type: "password", autoComplete: "new-password" } as const;
  // A dry run contacts the servers, and would try each half-typed password on the search account.
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={texts.testAndSave}
      request={body && { method: "PUT", path: directoryPath(name), body }}
      skipDryRun
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          {directory ? (
            <p>{texts.replaceHelp}</p>
          ) : (
            <>
              <Field
                label={catalog.columns.name}
                {...bind("name")}
                help={texts.directoryNameHelp}
                errorMessage={isTaken ? catalog.admin.nameTaken : errorOf("name")}
                isRequired
                autoFocus
              />
              <Choice
                label={catalog.storage.kind}
                {...bind("type")}
                options={[
                  ["ldap", texts.ldap],
                  ["oidc", "OpenID Connect"],
                ]}
              />
            </>
          )}
          {draft.type === "ldap" ? (
            <>
              <Field label={texts.servers} {...bind("urls")} help={texts.serversHelp} errorMessage={errorOf("address")} isRequired />
              <div className="side-by-side">
                <Field label={texts.baseDn} {...bind("base")} help={texts.baseDnHelp} errorMessage={errorOf("base")} isRequired />
                <Field label={texts.groupBaseDn} {...bind("groupBase")} help={texts.groupBaseDnHelp} />
              </div>
              <div className="side-by-side">
                <Field
                  label={texts.bindDn}
                  {...bind("bindDn")}
                  help={texts.bindDnHelp}
                  errorMessage={errorOf("bindDn")}
                  isRequired={draft.password !== ""}
                />
                <Field
                  label={catalog.users.password}
                  {...secretInputProps}
                  {...bind("password")}
                  errorMessage={errorOf("password")}
                  isRequired={draft.bindDn !== ""}
                />
              </div>
              <Field
                label={texts.userAttribute}
                {...bind("attribute")}
                help={texts.userAttributeHelp}
                errorMessage={errorOf("attribute")}
              />
            </>
          ) : (
            <>
              <Field label={texts.issuer} {...bind("issuer")} errorMessage={errorOf("address")} isRequired />
              <div className="side-by-side">
                <Field label={texts.clientId} {...bind("clientId")} isRequired />
                {!draft.isPublic && (
                  <Field
                    label={texts.clientSecret}
                    {...secretInputProps}
                    {...bind("clientSecret")}
                    help={texts.clientSecretHelp}
                    isRequired
                  />
                )}
              </div>
              <Checkbox label={texts.publicClient} {...bind("isPublic")} />
              <Field label={texts.scopes} {...bind("scopes")} placeholder="openid profile email" />
              <div className="side-by-side">
                <Field label={texts.userClaim} {...bind("userClaim")} placeholder="preferred_username" />
                <Field label={texts.groupsClaim} {...bind("groupsClaim")} placeholder="groups" />
              </div>
              <p>
                {texts.redirectHelp} <Command line={`${location.origin}/signed-in`} />
              </p>
            </>
          )}
          <CaField {...bind("ca")} errorMessage={errorOf("ca")} />
        </>
      )}
    </FormDialog>
  );
}
