// Dialogs for creating and editing a user, and for changing the current user's password.

import { useState } from "react";
import { session, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { CodeField } from "../two-factor/code-field.tsx";
import { totp, useResponse } from "../two-factor/totp.ts";
import { isLocalAccount, LOCAL_DIRECTORY, type UserView } from "../users.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";

export const userPath = (name: string) => `/v1/users/${encodeURIComponent(name.trim())}`;

/** Without `user`, creates a user whose name must not be in `existingUsers`. */
export function UserDialog({
  user,
  existingUsers,
  close,
}: {
  user: UserView | null;
  existingUsers: readonly UserView[];
  close: () => void;
}) {
  const catalog = useCatalog();
  const texts = catalog.users;
  const [name, setName] = useState(user?.name ?? "");
  const [fullName, setFullName] = useState(user?.full_name ?? "");
  const initialGroups = user?.groups.filter(isLocalAccount).join(", ") ?? "";
  const [groups, setGroups] = useState(initialGroups);
  const [password, setPassword] = useState("");
  const [maySignIn, setMaySignIn] = useState(user?.disabled ? "no" : "yes");
  const normalizedName = name.trim().toLowerCase();
  const isTaken = !user && existingUsers.some((other) => [normalizedName, `${normalizedName}@${LOCAL_DIRECTORY}`].includes(other.name));
  const title = user ? catalog.actions.changeOf(name) : texts.addUser;
  // Send only the edited fields, because another admin may have disabled the user meanwhile.
  const body = {
    ...(fullName !== user?.full_name && { full_name: fullName }),
    ...(groups !== initialGroups && { groups: groups.split(",").filter((it) => it.trim()) }),
    ...(user?.disabled === (maySignIn === "yes") && { disabled: !user.disabled }),
    ...(password && { password }),
  };
  return (
    <Dialog
      title={title}
      submitLabel={user ? catalog.actions.save : catalog.actions.create}
      isReady={normalizedName !== "" && !isTaken}
      submit={() => write({ method: "PATCH", path: userPath(name), body }).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      {!user && <Field label={texts.userName} value={name} change={setName} {...(isTaken && { help: texts.nameTaken })} autoFocus />}
      {(!user || isLocalAccount(name)) && (
        <>
          <Field label={texts.fullName} value={fullName} change={setFullName} />
          <Field
            label={user ? texts.newPassword : texts.password}
            type="password"
            value={password}
            change={setPassword}
            help={texts.passwordMeans}
            autoComplete="new-password"
          />
        </>
      )}
      <Field label={texts.localGroups} value={groups} change={setGroups} help={texts.groupsMean} />
      {user && (
        <Choice
          label={texts.maySignIn}
          value={maySignIn}
          change={setMaySignIn}
          options={[
            ["yes", catalog.yes],
            ["no", texts.mayNotSignIn],
          ]}
        />
      )}
    </Dialog>
  );
}

export function PasswordDialog({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.users;
  const [oldPassword, setOldPassword] = useState("");
  const [newPassword, setNewPassword] = useState("");
  const [confirmation, setConfirmation] = useState("");
  const [code, setCode] = useState("");
  const needsCode = useResponse(totp.status).value?.enabled === true;
  return (
    <Dialog
      title={texts.changePassword}
      submitLabel={catalog.actions.save}
      isReady={newPassword !== "" && newPassword === confirmation}
      submit={() =>
        session
          .changePassword({ old: oldPassword, new: newPassword, ...(needsCode && { code }) })
          .then(() => lastCompletedAction.set(texts.changePassword))
      }
      close={close}
    >
      <Field
        label={texts.oldPassword}
        type="password"
        value={oldPassword}
        change={setOldPassword}
        autoComplete="current-password"
        autoFocus
      />
      <Field
        label={texts.newPassword}
        type="password"
        value={newPassword}
        change={setNewPassword}
        help={texts.passwordMeans}
        autoComplete="new-password"
      />
      <Field
        label={texts.confirmPassword}
        type="password"
        value={confirmation}
        change={setConfirmation}
        {...(!newPassword.startsWith(confirmation) && { help: texts.differ })}
        autoComplete="new-password"
      />
      {needsCode && <CodeField value={code} change={setCode} />}
    </Dialog>
  );
}
