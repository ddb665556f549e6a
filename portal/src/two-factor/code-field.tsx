// The field for a TOTP code or a recovery code.

import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";

interface Props {
  value: string;
  change: (value: string) => void;
  help?: string;
  autoFocus?: boolean;
}

export function CodeField({ help, ...props }: Props) {
  const texts = useCatalog().twoFactor;
  return <Field label={texts.code} help={help ?? texts.codeHelp} autoComplete="one-time-code" {...props} />;
}
