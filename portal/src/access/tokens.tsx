// API tokens, join tokens and browser sessions.

import { useState } from "react";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { useDraft } from "../admin/draft.ts";
import { FormDialog } from "../admin/form-dialog.tsx";
import { SecretDialog } from "../admin/result-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { type Role, ROLES, type UserView } from "../users.ts";

/** The schema has no `created_by`, and types `purpose` as any string. */
type TokenView = Schema<"TokenView"> & { purpose: Role | "join" | "user"; created_by?: string };

const DAY_MS = 86_400_000;
const LIFETIME_DAYS = [1, 7, 30, 90, 365, 1095];

export function Tokens({ query }: { query: string }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.access;
  const { value, error } = useItem<TokenView[]>("/v1/tokens");
  const [showsAll, setShowsAll] = useState(false);
  const tokens = value?.filter((it) => showsAll || (it.status === "valid" && it.signed_in_by === undefined)).sort((a, b) => b.id - a.id);
  const nameOf = ({ id, signed_in_by }: TokenView) => (signed_in_by === undefined ? texts.token(id) : texts.session(id));
  const rightsOf = ({ purpose, user }: TokenView) =>
    purpose === "user" ? texts.actsAs(user ?? "") : purpose === "join" ? texts.joinToken : catalog.users.roleNames[purpose];
  const detailsOf = (token: TokenView) => [
    rightsOf(token),
    token.status === "valid" ? texts.expires(format.moment(Date.parse(token.expires))) : texts.statuses[token.status],
    ...(token.created_by === undefined ? [] : [texts.createdBy(token.created_by)]),
  ];
  const revoke = (token: TokenView) => (props: DialogBaseProps) => (
    <FormDialog {...props} isLossy request={{ method: "DELETE", path: `/v1/tokens/${token.id}` }}>
      <p>{[token.note, rightsOf(token)].filter(Boolean).join(" · ")}</p>
      <p>{texts.revokeWarning}</p>
    </FormDialog>
  );
  return (
    <Section title={texts.tokens} beside={<DialogButton text={texts.createToken} dialog={(props) => <TokenDialog {...props} />} />}>
      <Entries
        of={{ value: tokens ?? null, error }}
        query={query}
        none={texts.noTokens}
        text={(it) => [nameOf(it), it.note, ...detailsOf(it)].join(" ")}
      >
        {(token) => (
          <li key={token.id} className="record">
            <p>
              <strong>{token.note || nameOf(token)}</strong>
              {token.note && <span className="aside">{nameOf(token)}</span>}
            </p>
            {token.status === "valid" && <AdminMenu name={nameOf(token)} rowActions={[{ text: texts.revoke, dialog: revoke(token) }]} />}
            <p className="aside">{detailsOf(token).join(" · ")}</p>
          </li>
        )}
      </Entries>
      <Checkbox label={texts.showAll} value={showsAll} change={setShowsAll} />
    </Section>
  );
}

function TokenDialog(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.access;
  const [draft, bind] = useDraft({ note: "", purpose: "viewer", user: "", days: "30" });
  const isForUser = draft.purpose === "user";
  const users = useItem<UserView[]>(isForUser ? "/v1/users" : null).value ?? [];
  const [secret, setSecret] = useState<string | null>(null);
  if (secret !== null) return <SecretDialog title={texts.newToken} secret={secret} means={texts.newTokenHelp} close={dialogProps.close} />;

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
      does={catalog.actions.create}
      request={isForUser && draft.user === "" ? null : request}
      skipDryRun
      fields={{ note: ["note"] }}
      send={send}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.metadata.description} {...bind("note")} means={texts.noteHelp} syntaxError={errorOf("note")} autoFocus />
          <Choice label={catalog.users.role} {...bind("purpose")} of={[...roles, ["user", texts.rolesOfUser]]} />
          {isForUser && (
            <Choice
              label={catalog.users.user}
              {...bind("user")}
              of={[["", texts.selectUser], ...users.filter((it) => !it.disabled).map(({ name }) => [name, name] as const)]}
            />
          )}
          <Choice label={texts.lifetime} {...bind("days")} of={LIFETIME_DAYS.map((it) => [String(it), catalog.admin.days(it)])} />
          <p className="aside">{texts.creatorHelp}</p>
        </>
      )}
    </FormDialog>
  );
}
