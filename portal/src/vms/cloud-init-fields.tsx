// The cloud-init fields of the forms that create and edit a VM.

import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { CloudInitDraft } from "./cloud-init.ts";
import { Check, type Form, Group, Slot, Text } from "./form.tsx";

interface Props {
  form: Form<CloudInitDraft>;
  nics: readonly string[];
  /** The API does not show a template's settings, so the form cannot merge its own with them. */
  isFromTemplate?: boolean;
  hasPassword?: boolean;
}

export function CloudInitFields({ form, nics, isFromTemplate = false, hasPassword = false }: Props) {
  const texts = useCatalog().vmForm;
  const { ipConfig } = form.draft;
  return (
    <Group title={texts.cloudInit}>
      {isFromTemplate && <p className="banner">{texts.replacesCloudInit}</p>}
      <Text form={form} name="hostname" label={texts.hostname} means={texts.hostnameHelp} />
      <Text form={form} name="user" label={texts.user} means={texts.userHelp} />
      <Text form={form} name="sshKeys" label={texts.sshKeys} means={texts.onePerLine} rows={2} />
      {!form.draft.removesPassword && (
        <Text
          form={form}
          name="password"
          type="password"
          autoComplete="new-password"
          label={texts.guestPassword}
          means={hasPassword ? texts.keepsGuestPassword : texts.guestPasswordHelp}
        />
      )}
      {hasPassword && <Check form={form} name="removesPassword" label={texts.removesGuestPassword} />}
      <Slot form={form} name="ipConfig">
        {[...new Set([...nics, ...Object.keys(ipConfig)])].map((nic) => {
          const config = ipConfig[nic] ?? { addresses: "", gateways: "" };
          const bind = (key: keyof typeof config) => ({
            value: config[key],
            change: (value: string) => form.change({ ipConfig: { ...ipConfig, [nic]: { ...config, [key]: value } } }),
          });
          return (
            <div key={nic} className="side-by-side">
              <Field label={texts.addresses(nic)} {...bind("addresses")} means={texts.addressesHelp} />
              <Field label={texts.gateways(nic)} {...bind("gateways")} />
            </div>
          );
        })}
      </Slot>
      <Text form={form} name="dns" label={texts.dns} />
      <Text form={form} name="dnsSearch" label={texts.dnsSearch} />
      <Text form={form} name="userData" label={texts.userData} means={texts.userDataHelp} rows={4} />
    </Group>
  );
}
