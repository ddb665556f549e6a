// The dialog that creates or replaces a fence device.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { isNameTaken, parseIntegerInRange, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import type { FenceDeviceView, HostView } from "../views.ts";
import { joinOptions, splitOptions } from "./fence-options.ts";

const KDUMP = "fence_kdump";
/** Common agents of the fence-agents package. Any other can be typed. */
const AGENT_LABELS: Readonly<Record<string, string>> = {
  fence_ipmilan: "IPMI",
  fence_redfish: "Redfish",
  fence_idrac: "Dell iDRAC",
  fence_ilo4: "HPE iLO 4",
  fence_ilo5: "HPE iLO 5",
  fence_cisco_ucs: "Cisco UCS",
  fence_apc: "APC PDU (SSH)",
  fence_apc_snmp: "APC PDU (SNMP)",
  fence_eaton_snmp: "Eaton PDU (SNMP)",
  fence_virsh: "libvirt (SSH)",
  [KDUMP]: "kdump",
};
const OTHER_AGENT = "";
const ORDER_MAX = 255;

/** Current BMCs accept only IPMI 2.0, which the agent does not use by default. */
const defaultOptions = (agent: string) => (agent === "fence_ipmilan" ? "lanplus=1" : "");

const FIELDS = {
  agent: ["agent", "why:fence-agent-misspelled", "why:kdump-device-exists"],
  ip: ["why:fence-device-duplicate", "why:fence-device-of-other-host", "why:fence-device-shares-plug"],
  password: ["secret password"],
  other: ["options", "why:fence-option-unknown", "why:fence-option-is-flag", "why:kdump-with-secrets"],
  name: ["why:name-invalid"],
};

export function FenceDeviceDialog({ host, device, ...dialogProps }: DialogBaseProps & { host: HostView; device: FenceDeviceView | null }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  const initialAgent = device?.agent ?? "fence_ipmilan";
  const [draft, bind, update] = useDraft({
    name: device?.name ?? "",
    type: initialAgent in AGENT_LABELS ? initialAgent : OTHER_AGENT,
    otherAgent: initialAgent in AGENT_LABELS ? "" : initialAgent,
    ...splitOptions(device?.options ?? {}),
    ...(!device && { other: defaultOptions(initialAgent) }),
    password: "",
    secrets: (device?.secrets ?? []).filter((key) => key !== "password").map((key) => ({ key, value: "" })),
    order: String(device?.order ?? 1),
  });
  const agent = draft.type || draft.otherAgent.trim();
  const hasLogin = agent !== KDUMP;
  const parsedOptions = joinOptions(hasLogin ? draft : { ...draft, ip: "", username: "", plug: "" }, draft.other);
  const order = parseIntegerInRange(draft.order, 0, ORDER_MAX);
  const isTaken = !device && isNameTaken(draft.name, host.fence_devices);

  // A request replaces the whole device, so a password that is not typed again would be lost.
  const needsPassword = hasLogin && device?.secrets.includes("password") === true;
  const password = draft.password ? [{ key: "password", value: draft.password }] : [];
  const secrets = hasLogin ? [...password, ...draft.secrets.filter(({ key }) => key.trim())] : [];
  const isRepeated = (key: string) => secrets.filter((it) => it.key.trim() === key.trim()).length > 1;
  const hasSecrets = (!needsPassword || draft.password !== "") && secrets.every(({ key, value }) => value && !isRepeated(key));
  const isComplete = draft.name.trim() && !isTaken && agent && order !== null && hasSecrets && "options" in parsedOptions;
  const body = isComplete && {
    name: draft.name.trim(),
    agent,
    options: parsedOptions.options,
    secrets: Object.fromEntries(secrets.map(({ key, value }) => [key.trim(), value])),
    order,
  };
  const changeSecret = (index: number, changes: object) =>
    update({ secrets: draft.secrets.map((secret, at) => (at === index ? { ...secret, ...changes } : secret)) });
  const changeType = (type: string) =>
    update({
      type,
      ...(draft.other === defaultOptions(agent) && { other: defaultOptions(type) }),
      ...(type.endsWith("_snmp") && draft.secrets.length === 0 && { secrets: [{ key: "community", value: "" }] }),
    });
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={body ? { method: "POST", path: `/v1/hosts/${host.id}/fence-devices`, body } : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          {!device && (
            <Field
              label={catalog.columns.name}
              {...bind("name")}
              errorMessage={isTaken ? catalog.admin.nameTaken : errorOf("name")}
              isRequired
              autoFocus
            />
          )}
          <Choice
            label={catalog.storage.kind}
            value={draft.type}
            change={changeType}
            options={[...Object.entries(AGENT_LABELS), [OTHER_AGENT, texts.otherAgent]]}
          />
          {draft.type === OTHER_AGENT && (
            <Field label={texts.agent} {...bind("otherAgent")} help={texts.agentHelp} errorMessage={errorOf("agent")} isRequired />
          )}
          {hasLogin && (
            <Field label={catalog.columns.address} {...bind("ip")} help={texts.deviceAddressHelp} errorMessage={errorOf("ip")} />
          )}
          <div className="side-by-side">
            <Field label={texts.port} {...bind("ipport")} placeholder={catalog.admin.default} />
            {hasLogin && <Field label={texts.plug} {...bind("plug")} help={texts.plugHelp} />}
          </div>
          {hasLogin && (
            <div className="side-by-side">
              <Field label={catalog.users.userName} {...bind("username")} />
              <Field
                label={catalog.users.password}
                type="password"
                autoComplete="new-password"
                {...bind("password")}
                {...(needsPassword && { isRequired: true, help: catalog.admin.retypeSecret })}
                errorMessage={errorOf("password")}
              />
            </div>
          )}
          <Field
            label={texts.otherOptions}
            rows={2}
            {...bind("other")}
            help={texts.otherOptionsHelp}
            errorMessage={"badLine" in parsedOptions ? texts.badOption(parsedOptions.badLine) : errorOf("other")}
          />
          {hasLogin &&
            draft.secrets.map(({ key, value }, index) => (
              <div key={index} className="side-by-side">
                <Field
                  label={texts.secretName}
                  value={key}
                  change={(key) => changeSecret(index, { key })}
                  help={texts.secretNameHelp}
                  errorMessage={isRepeated(key) && catalog.admin.nameTaken}
                />
                <Field
                  label={texts.secretValue}
                  type="password"
                  autoComplete="new-password"
                  value={value}
                  change={(value) => changeSecret(index, { value })}
                  {...(device?.secrets.includes(key) && { help: catalog.admin.retypeSecret })}
                  isRequired={key !== ""}
                />
              </div>
            ))}
          {hasLogin && (
            <Button
              variant="link"
              isInline
              className="own-width"
              onClick={() => update({ secrets: [...draft.secrets, { key: "", value: "" }] })}
            >
              {texts.addSecret}
            </Button>
          )}
          <Field
            label={texts.order}
            type="number"
            {...bind("order")}
            help={texts.orderHelp}
            errorMessage={order === null && catalog.admin.wholeNumber(0, ORDER_MAX)}
          />
        </>
      )}
    </FormDialog>
  );
}
