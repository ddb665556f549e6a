// The cloud-init fields of the forms that create and edit a VM.

import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { CloudInitDraft } from "./cloud-init.ts";
import { FormCheckbox, type Form, FieldGroup, FieldSlot, FormText } from "./form.tsx";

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
    <FieldGroup title={texts.cloudInit}>
      {isFromTemplate && <p className="banner">{texts.replacesCloudInit}</p>}
      <FormText form={form} name="hostname" label={texts.hostname} help={texts.hostnameHelp} />
      <FormText form={form} name="user" label={texts.user} help={texts.userHelp} />
      <FormText form={form} name="sshKeys" label={texts.sshKeys} help={texts.onePerLine} rows={2} />
      {!form.draft.removesPassword && (
        <FormText
          form={form}
          name="password"
          type="password"
          autoComplete="new-password"
          label={texts.guestPassword}
          help={hasPassword ? texts.keepsGuestPassword : texts.guestPasswordHelp}
        />
      )}
      {hasPassword && <FormCheckbox form={form} name="removesPassword" label={texts.removesGuestPassword} />}
      <FieldSlot form={form} name="ipConfig">
        {[...new Set([...nics, ...Object.keys(ipConfig)])].map((nic) => {
          const config = ipConfig[nic] ?? { addresses: "", gateways: "" };
          const bind = (key: keyof typeof config) => ({
            value: config[key],
            change: (value: string) => form.change({ ipConfig: { ...ipConfig, [nic]: { ...config, [key]: value } } }),
          });
          return (
            <div key={nic} className="side-by-side">
              <Field label={texts.addresses(nic)} {...bind("addresses")} help={texts.addressesHelp} />
              <Field label={texts.gateways(nic)} {...bind("gateways")} />
            </div>
          );
        })}
      </FieldSlot>
      <FormText form={form} name="dns" label={texts.dns} />
      <FormText form={form} name="dnsSearch" label={texts.dnsSearch} />
      <FormText form={form} name="userData" label={texts.userData} help={texts.userDataHelp} rows={4} />
    </FieldGroup>
  );
}
