// Dialogs in which users enable and disable two-factor authentication, and an administrator resets it.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ModalBody, ModalFooter, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { useId, useState } from "react";
import { lastCompletedAction } from "../actions/run-action.ts";
import { write } from "../api.ts";
import { Command } from "../components/command.tsx";
import { Dialog, STAY_OPEN } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { CodeField } from "./code-field.tsx";
import { QrCode } from "./qr-code.tsx";
import { totp, useResponse } from "./totp.ts";
import { Modal } from "../components/modal.tsx";

interface StepProps {
  showCodes: (response: { recovery_codes: string[] }) => typeof STAY_OPEN;
  close: () => void;
}

export function TwoFactorDialog({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const { value: status, error } = useResponse(totp.status);
  const [codes, setCodes] = useState<string[] | null>(null);
  const showCodes: StepProps["showCodes"] = ({ recovery_codes }) => {
    setCodes(recovery_codes);
    return STAY_OPEN;
  };
  if (codes) return <RecoveryCodesDialog codes={codes} close={close} />;
  if (error) {
    return (
      <Dialog title={catalog.twoFactor.title} submitLabel={catalog.twoFactor.done} submit={() => Promise.resolve()} close={close}>
        <RequestError error={error} />
      </Dialog>
    );
  }
  if (!status) return null;
  if (!status.enabled) return <EnableDialog showCodes={showCodes} close={close} />;
  return <ManageDialog codesLeft={status.recovery_codes_left} showCodes={showCodes} close={close} />;
}

function PasswordField(props: { value: string; change: (value: string) => void }) {
  return <Field label={useCatalog().users.oldPassword} type="password" autoComplete="current-password" {...props} />;
}

function EnableDialog({ showCodes, close }: StepProps) {
  const texts = useCatalog().twoFactor;
  const { value: newSecret, error } = useResponse(totp.newSecret);
  const [password, setPassword] = useState("");
  const [code, setCode] = useState("");
  return (
    <Dialog
      title={texts.title}
      submitLabel={texts.enable}
      isReady={newSecret !== undefined && password !== "" && code.trim() !== ""}
      submit={() => totp.enable({ password, code, secret: newSecret?.secret ?? "" }).then(showCodes)}
      close={close}
    >
      <p>
        {texts.scan} {texts.endsSessions}
      </p>
      {error && <RequestError error={error} />}
      {newSecret && (
        <div className="totp-secret">
          <QrCode text={newSecret.uri} label={texts.qrCode} />
          <div>
            <strong>{texts.secret}</strong>
            <Command line={newSecret.secret.replace(/.{4}(?=.)/g, "$& ")} />
          </div>
        </div>
      )}
      <PasswordField value={password} change={setPassword} />
      <CodeField value={code} change={setCode} help={texts.firstCodeHelp} />
    </Dialog>
  );
}

function ManageDialog({ codesLeft, showCodes, close }: StepProps & { codesLeft: number }) {
  const texts = useCatalog().twoFactor;
  const [action, setAction] = useState<"replace" | "disable">("replace");
  const [password, setPassword] = useState("");
  const [code, setCode] = useState("");
  const disable = () => totp.disable({ password, code }).then(() => lastCompletedAction.set({ result: texts.disabled }));
  return (
    <Dialog
      title={texts.title}
      submitLabel={action === "disable" ? texts.disable : texts.replaceCodes}
      isDestructive={action === "disable"}
      isReady={password !== "" && code.trim() !== ""}
      submit={action === "disable" ? disable : () => totp.replaceCodes({ password, code }).then(showCodes)}
      close={close}
    >
      <p>{texts.isEnabled(codesLeft)}</p>
      <Choice
        label={texts.action}
        value={action}
        change={setAction}
        options={[
          ["replace", texts.replaceCodes],
          ["disable", texts.disable],
        ]}
      />
      <PasswordField value={password} change={setPassword} />
      <CodeField value={code} change={setCode} />
    </Dialog>
  );
}

/** Only its button closes it, because the codes cannot be shown again. */
function RecoveryCodesDialog({ codes, close }: { codes: string[]; close: () => void }) {
  const texts = useCatalog().twoFactor;
  const id = useId();
  const save = () => download(new Blob([`${codes.join("\n")}\n`], { type: "text/plain" }), "quorate-recovery-codes.txt");
  return (
    <Modal isOpen variant={ModalVariant.small} aria-labelledby={id} className="dialog">
      <ModalHeader title={texts.recoveryCodes} labelId={id} />
      <ModalBody tabIndex={0} aria-label={texts.recoveryCodes}>
        <p>{texts.keepCodes}</p>
        <ul className="recovery-codes">
          {codes.map((code) => (
            <li key={code}>{code}</li>
          ))}
        </ul>
      </ModalBody>
      <ModalFooter>
        <Button onClick={close}>{texts.done}</Button>
        <Button variant="secondary" onClick={save}>
          {texts.download}
        </Button>
      </ModalFooter>
    </Modal>
  );
}

export function ResetTwoFactorDialog({ user, close }: { user: string; close: () => void }) {
  const texts = useCatalog().twoFactor;
  const title = texts.resetOf(user);
  const path = `/v1/users/${encodeURIComponent(user)}/totp`;
  return (
    <Dialog
      title={title}
      submitLabel={texts.reset}
      isDestructive
      command={`quorate user totp reset ${shellQuote(user)}`}
      submit={() => write({ method: "DELETE", path }).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      <p>{texts.resetHelp}</p>
    </Dialog>
  );
}
