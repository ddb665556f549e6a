// Arms and disarms automatic fencing for the whole site.

import { FormDialog } from "../components/form-dialog.tsx";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";

export function Fencing() {
  const catalog = useCatalog();
  const texts = catalog.site;
  const isArmed = useSignal(site, ({ alarms }) => !alarms.some(({ message }) => message.code === "fencing-disarmed"));
  const dialog = (props: DialogBaseProps) => (
    <FormDialog {...props} isDestructive={isArmed} request={{ method: "PATCH", path: "/v1/site", body: { fencing_armed: !isArmed } }}>
      <p>{isArmed ? texts.disarmWarning : texts.armWarning}</p>
    </FormDialog>
  );
  // The key closes an open dialog when another admin switches fencing, so that its button never does the opposite.
  const button = <DialogButton key={String(isArmed)} text={isArmed ? texts.disarm : texts.arm} dialog={dialog} />;
  return (
    <Section title={catalog.ifLost} headerActions={button}>
      <p className="state">
        <StatusIcon tone={isArmed ? "good" : "waiting"} />
        {isArmed ? texts.armed : texts.disarmed}
      </p>
      <p className="aside">{isArmed ? texts.armedHelp : texts.disarmedHelp}</p>
    </Section>
  );
}
