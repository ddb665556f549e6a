// API tokens, join tokens and browser sessions.

import { useState } from "react";
import { TableSection } from "../admin/admin-table.tsx";
import { statusColumn } from "../admin/columns.tsx";
import { useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { SecretDialog } from "../admin/result-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { type Role, ROLES, type UserView } from "../users.ts";

/** The schema has no `created_by` or `limited`, and types `purpose` as any string. */
type TokenView = Schema<"TokenView"> & {
  purpose: Role | "join" | "user";
  created_by?: string;
  limited?: { by: string[]; to: Role | "user" | null };
};

const DAY_MS = 86_400_000;
const LIFETIME_DAYS = [1, 7, 30, 90, 365, 1095];

export function Tokens() {
  const catalog = useCatalog();
  const texts = catalog.access;
  const { value, error } = useLiveResource<TokenView[]>("/v1/tokens");
  const [showsAll, setShowsAll] = useState(false);
  const tokens = value?.filter((it) => showsAll || (it.status === "valid" && it.signed_in_by === undefined)).sort((a, b) => b.id - a.id);
  const nameOf = ({ id, signed_in_by }: TokenView) => (signed_in_by === undefined ? texts.token(id) : texts.session(id));
  const rightsOf = ({ purpose, user }: TokenView) =>
    purpose === "user" ? texts.actsAs(user ?? "") : purpose === "join" ? texts.joinToken : catalog.users.roleNames[purpose];
  const statusOf = ({ status, limited }: TokenView) => {
    if (!limited) return [status === "valid" ? "good" : "idle", texts.statuses[status]] as const;
    const { by, to } = limited;
    const text = to === null ? texts.suspended : to === "user" ? texts.limited : texts.limitedTo(catalog.users.roleNames[to]);
    return ["warning", `${text}: ${texts.lacksRights(by.join(", "))}`] as const;
  };
  return (
    <TableSection<TokenView>
      id="tokens"
      label={texts.tokens}
      headerActions={<DialogButton text={texts.createToken} dialog={(props) => <TokenDialog {...props} />} />}
      toolbar={<Checkbox label={texts.showAll} value={showsAll} change={setShowsAll} />}
      rows={{ value: tokens ?? null, error }}
      empty={texts.noTokens}
      sort="none"
      nameOf={(it) => (it.note ? `${nameOf(it)} (${it.note})` : nameOf(it))}
      columns={[
        { title: catalog.columns.name, value: nameOf, noWrap: true },
        { title: catalog.metadata.description, value: (it) => it.note },
        { title: catalog.users.role, value: rightsOf, filter: true },
        (showsAll || tokens?.some((it) => it.limited) === true) && statusColumn(catalog.columns.status, statusOf),
        { title: texts.expires, value: (it) => it.expires, format: "time" },
        { title: texts.createdBy, value: (it) => it.created_by },
      ]}
      deletion={{
        text: texts.revoke,
        warning: texts.revokeWarning,
        disabledReason: (it) => it.status !== "valid" && texts.alreadyInvalid,
        request: (it) => ({ method: "DELETE", path: `/v1/tokens/${it.id}` }),
      }}
    />
  );
}

function TokenDialog(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.access;
  const [draft, bind] = useDraft({ note: "", purpose: "viewer", user: "", days: "30" });
  const isForUser = draft.purpose === "user";
  const users = useLiveResource<UserView[]>(isForUser ? "/v1/users" : null).value ?? [];
  const [secret, setSecret] = useState<string | null>(null);
  if (secret !== null) return <SecretDialog title={texts.newToken} secret={secret} help={texts.newTokenHelp} close={dialogProps.close} />;

  const body = { ttl_ms: Number(draft.days) * DAY_MS, note: draft.note.trim() };
  const request: WriteRequest = isForUser
    ? { method: "POST", path: `/v1/users/${encodeURIComponent(draft.user)}/tokens`, body }
    : { method: "POST", path: "/v1/tokens", body: { ...body, purpose: draft.purpose } };
  const send = async (request: WriteRequest) => {
    setSecret((await write<{ token: string }>(request)).token);
    return STAY_OPEN;
  };
  const roles = ROLES.map((role) => [role, `${catalog.users.roleNames[role]}: ${catalog.users.roleMeans[role]}`] as const);
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.create}
      request={isForUser && draft.user === "" ? null : request}
      skipDryRun
      fields={{ note: ["note"] }}
      send={send}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.metadata.description} {...bind("note")} help={texts.noteHelp} errorMessage={errorOf("note")} autoFocus />
          <Choice label={catalog.users.role} {...bind("purpose")} options={[...roles, ["user", texts.rolesOfUser]]} />
          {isForUser && (
            <Choice
              label={catalog.users.user}
              {...bind("user")}
              options={[["", texts.selectUser], ...users.filter((it) => !it.disabled).map(({ name }) => [name, name] as const)]}
            />
          )}
          <Choice label={texts.lifetime} {...bind("days")} options={LIFETIME_DAYS.map((it) => [String(it), catalog.admin.days(it)])} />
          <p className="aside">{texts.creatorHelp}</p>
        </>
      )}
    </FormDialog>
  );
}
