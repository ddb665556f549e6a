// The failover profile of the site, and the hosts on which it is not in effect yet.

import { useState } from "react";
import { Choice } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { Facts, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";

type SiteFailoverView = Schema<"SiteFailoverView">;

const PATH = "/v1/site/failover";

export function Failover() {
  const texts = useCatalog().site.failover;
  const { value, error } = useLiveResource<SiteFailoverView>(PATH);
  const pendingHosts = value?.hosts.filter(({ obstacle: pendingReason }) => pendingReason !== null).map(({ name }) => name) ?? [];
  const button = value && <DialogButton text={texts.set} dialog={(props) => <ProfileDialog {...props} current={value.profile} />} />;
  return (
    <Section title={texts.title} headerActions={button}>
      {error && <RequestError error={error} />}
      {value && <Facts entries={[[texts.profile, texts.profiles[value.profile]]]} />}
      {pendingHosts.length > 0 && <p className="aside">{texts.pending(pendingHosts.join(", "))}</p>}
    </Section>
  );
}

function ProfileDialog({ current, ...dialogProps }: DialogBaseProps & { current: string }) {
  const catalog = useCatalog();
  const texts = catalog.site.failover;
  const [profile, setProfile] = useState(current);
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      request={profile === current ? null : { method: "PUT", path: PATH, body: { profile } }}
    >
      <Choice label={texts.profile} value={profile} change={setProfile} options={Object.entries(texts.profiles)} />
      <p className="aside">{texts.cost}</p>
    </FormDialog>
  );
}
