// A role is given, or taken away.

import { useState } from "react";
import { type Wish, write } from "../api.ts";
import { shellWord } from "../clean.ts";
import { useItem } from "../item.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Choice, Field } from "../parts/field.tsx";
import { Refused } from "../parts/refused.tsx";
import { type Role, type RoleBinding, ROLES, type UserView } from "../people.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";
import { done } from "./deeds.ts";
import { useOutlook } from "./outlook.tsx";

const wishOf = (body: object): Wish => ({ method: "PUT", path: "/v1/roles", body });

function optionsOf(binding: RoleBinding): string {
  return (["user", "group", "cluster", "vm"] as const)
    .flatMap((key) => (binding[key] ? `--${key} ${shellWord(binding[key])}` : []))
    .join(" ");
}

/** `vm`: on this one, and nothing else can be chosen. */
export function GrantDialog({ vm, close }: { vm: string | undefined; close: () => void }) {
  const words = useWords();
  const texts = words.people;
  const { vms, clusters } = useSignal(site);
  const users = useItem<UserView[]>("/v1/users").value ?? [];
  const [kind, setKind] = useState<"user" | "group">("user");
  const [who, setWho] = useState("");
  const [role, setRole] = useState<Role>("operator");
  const [scope, setScope] = useState<"vm" | "cluster" | "site">("vm");
  const [what, setWhat] = useState(vm ?? "");
  const binding: RoleBinding = { role, [kind]: who.trim(), ...(scope !== "site" && { [scope]: what.trim() }) };
  const isWhole = Object.values(binding).every(Boolean);
  const { error } = useOutlook(isWhole ? wishOf(binding) : null);
  const things: { name: string }[] = [...(scope === "vm" ? vms : clusters).values()];
  return (
    <Dialog
      title={texts.giveRole}
      does={texts.give}
      isReady={isWhole}
      {...(isWhole && { command: `quorate role grant ${role} ${optionsOf(binding)}` })}
      submit={() => write(wishOf(binding)).then(() => done.set(texts.binding(binding)))}
      close={close}
    >
      <Choice
        label={texts.to}
        value={kind}
        change={setKind}
        of={[
          ["user", texts.user],
          ["group", texts.group],
        ]}
      />
      <Field
        label={words.columns.name}
        value={who}
        change={setWho}
        means={texts.nameMeans}
        known={users.flatMap((user) => (kind === "user" ? user.name : user.groups))}
        autoFocus
      />
      <Choice
        label={texts.role}
        value={role}
        change={setRole}
        of={ROLES.map((it) => [it, `${texts.roleNames[it]}: ${texts.roleMeans[it]}`])}
      />
      {vm === undefined && (
        <Choice
          label={texts.on}
          value={scope}
          change={setScope}
          of={[
            ["vm", texts.oneVm],
            ["cluster", texts.oneCluster],
            ["site", texts.site],
          ]}
        />
      )}
      {vm === undefined && scope !== "site" && (
        <Field label={words[scope]} value={what} change={setWhat} known={things.map(({ name }) => name)} />
      )}
      {error && <Refused error={error} />}
    </Dialog>
  );
}

export function RevokeDialog({ binding, close }: { binding: RoleBinding; close: () => void }) {
  const texts = useWords().people;
  return (
    <Dialog
      title={texts.takeRoleAway}
      does={texts.takeAway}
      isLossy
      command={`quorate role revoke ${optionsOf(binding)}`}
      submit={() => write(wishOf({ ...binding, role: null })).then(() => done.set(`${texts.takeAway}: ${texts.binding(binding)}`))}
      close={close}
    >
      <p>
        <strong>{texts.binding(binding)}</strong>
      </p>
      <p>{texts.takeAwayMeans}</p>
    </Dialog>
  );
}
