// The dialogs that create and delete a security group, and add and revoke its rules.

import { useState } from "react";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { DeleteDialog } from "./dialogs.tsx";
import {
  ACTIONS,
  type AddressSetView,
  DIRECTIONS,
  formatRules,
  groupApiPath,
  GROUPS_API_PATH,
  hasPorts,
  PROTOCOLS,
  type RuleDraft,
  rulesOf,
  rulesRequest,
  type SecurityGroupView,
  SETS_API_PATH,
} from "./security-groups.ts";
import { parseCidrs, parsePorts } from "./syntax.ts";

interface GroupProps {
  group: string;
  close: () => void;
}

export function CreateGroupDialog({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const [typedName, setName] = useState("");
  const [outbound, setOutbound] = useState<"all" | "none">("all");
  const name = typedName.trim();
  const writeRequest: WriteRequest = { method: "POST", path: GROUPS_API_PATH, body: { name, ...(outbound === "none" && { rules: [] }) } };
  const dryRun = useDryRun(name ? writeRequest : null);
  const submitLabel = catalog.actions.create;
  return (
    <Dialog
      title={texts.createGroup}
      submitLabel={submitLabel}
      isReady={name !== "" && !dryRun.error}
      command={`quorate security-group create ${shellQuote(name || "NAME")}${outbound === "none" ? " --no-outbound" : ""}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(submitLabel, name)))}
      close={close}
    >
      <p className="aside">{texts.createGroupHelp}</p>
      <div className="side-by-side">
        <Field label={catalog.columns.name} value={typedName} change={setName} autoFocus />
        <Choice
          label={texts.outbound}
          value={outbound}
          change={setOutbound}
          options={[
            ["all", texts.allowAll],
            ["none", texts.allowNone],
          ]}
        />
      </div>
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

export function DeleteGroupDialog({ group, ...props }: GroupProps & { onDeleted?: () => void }) {
  const warning = useCatalog().traffic.deleteGroupWarning;
  return (
    <DeleteDialog
      {...props}
      name={group}
      writeRequest={{ method: "DELETE", path: groupApiPath(group) }}
      command={`quorate security-group delete ${shellQuote(group)}`}
      warning={warning}
    />
  );
}

const NEW_RULE: RuleDraft = { direction: "in", protocol: "tcp", ports: "", peer: "any", cidrs: "" };

export function AddRuleDialog({ group, close }: GroupProps) {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const groups = useLiveResource<SecurityGroupView[]>(GROUPS_API_PATH).value ?? [];
  const sets = useLiveResource<AddressSetView[]>(SETS_API_PATH).value ?? [];
  const [draft, setDraft] = useState(NEW_RULE);
  const bind = <F extends keyof RuleDraft>(field: F) => ({
    value: draft[field],
    change: (value: RuleDraft[F]) => setDraft({ ...draft, [field]: value }),
  });
  const [rules, action] = [rulesOf(draft), draft.action ?? "allow"];
  const [firstRule, ...otherRules] = rules;
  const writeRequest = rulesRequest(group, "add", rules);
  const { error } = useDryRun(firstRule ? writeRequest : null);
  return (
    <Dialog
      title={texts.addRule}
      submitLabel={catalog.actions.devices.add}
      isReady={firstRule !== undefined && !error}
      command={`quorate security-group ${action} ${shellQuote(group)} ${firstRule ? formatRules([{ ...firstRule, action: "allow" }, ...otherRules]) : "RULE"}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(`${texts.addRule}: ${group}`))}
      close={close}
    >
      <p className="aside">{action === "deny" ? texts.denyHelp : texts.ruleHelp}</p>
      <Choice
        label={texts.action}
        value={action}
        change={(action) => setDraft({ ...draft, action })}
        options={ACTIONS.map((it) => [it, texts.actions[it]] as const)}
      />
      <div className="side-by-side">
        <Choice label={texts.direction} {...bind("direction")} options={DIRECTIONS.map((it) => [it, texts.directions[it]] as const)} />
        <Choice label={texts.protocol} {...bind("protocol")} options={PROTOCOLS.map((it) => [it, texts.protocols[it]] as const)} />
      </div>
      {hasPorts(draft.protocol) && (
        <Field
          label={texts.ports}
          {...bind("ports")}
          placeholder={texts.allPorts}
          help={texts.portsHelp}
          errorMessage={parsePorts(draft.ports) === null && texts.portsSyntax}
        />
      )}
      <Choice
        label={draft.direction === "in" ? texts.source : texts.destination}
        {...bind("peer")}
        options={[
          ["any", texts.anyAddress],
          ["cidrs", texts.cidrs],
          ...groups.map(({ name }) => [`group:${name}`, texts.groupOf(name)] as const),
          ...sets.map(({ name }) => [`set:${name}`, texts.setOf(name)] as const),
        ]}
      />
      {draft.peer === "cidrs" && (
        <Field
          label={texts.cidrs}
          {...bind("cidrs")}
          help={texts.cidrsHelp}
          errorMessage={parseCidrs(draft.cidrs) === null && texts.cidrsSyntax}
        />
      )}
      {draft.peer.startsWith("group:") && <p className="aside">{texts.peerGroupHelp}</p>}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}
