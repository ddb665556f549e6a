// A form field: label, input, and an error or help text.

import { FormGroup, FormHelperText } from "@patternfly/react-core/dist/esm/components/Form";
import { FormSelect, FormSelectOption } from "@patternfly/react-core/dist/esm/components/FormSelect";
import { HelperText, HelperTextItem } from "@patternfly/react-core/dist/esm/components/HelperText";
import { TextArea } from "@patternfly/react-core/dist/esm/components/TextArea";
import { TextInput } from "@patternfly/react-core/dist/esm/components/TextInput";
import { type ReactNode, useId } from "react";
import { ApiError } from "../api.ts";
import { useCatalog } from "../i18n/index.ts";
import { validationReason } from "../i18n/reason.ts";
import { capitalize, TextWithCommands } from "./command.tsx";
import { localizeProblem } from "./message.tsx";

const MAX_SUGGESTIONS = 20;

interface Props {
  label: string;
  value: string;
  change: (value: string) => void;
  /** The help text; an error replaces it. */
  help?: string;
  error?: Error | null;
  /** An error that the form detects without a request. */
  errorMessage?: string | false;
  type?: "text" | "number" | "password";
  /** The unit of a numeric value. */
  unit?: ReactNode;
  isRequired?: boolean;
  placeholder?: string;
  autoFocus?: boolean;
  autoComplete?: "off" | "username" | "current-password" | "new-password" | "one-time-code";
  /** Autocomplete suggestions. */
  suggestions?: readonly string[];
  /** Makes the field a text area of this many lines. */
  rows?: number;
}

export function Field({
  label,
  value,
  change,
  help,
  error = null,
  errorMessage = false,
  type = "text",
  unit,
  isRequired = false,
  placeholder,
  autoFocus,
  autoComplete = "off",
  suggestions,
  rows,
}: Props) {
  const id = useId();
  const catalog = useCatalog();
  // The validation error also names the field, which the label already shows.
  const reason = validationReason(error);
  const requestError =
    reason !== undefined
      ? capitalize(catalog.reason(reason))
      : error instanceof ApiError
        ? localizeProblem(error.problem, error.code, catalog)
        : null;
  const errorText = errorMessage === false ? requestError : errorMessage;
  const helperText = errorText ?? help;
  const inputProps = {
    id,
    value,
    onChange: (_: unknown, value: string) => change(value),
    validated: errorText ? ("error" as const) : ("default" as const),
    isRequired,
    autoFocus: autoFocus === true,
    ...(placeholder !== undefined && { placeholder }),
    ...(helperText !== undefined && { "aria-describedby": `${id}-help` }),
  };
  return (
    <FormGroup label={label} fieldId={id} isRequired={isRequired} className={type}>
      {rows === undefined ? (
        <TextInput
          {...inputProps}
          type={type}
          {...(type === "number" && { min: 0, step: "any", inputMode: "decimal" as const })}
          autoComplete={autoComplete}
          autoCapitalize="none"
          {...(suggestions && { list: `${id}-known` })}
          spellCheck={false}
        />
      ) : (
        <TextArea {...inputProps} rows={rows} resizeOrientation="vertical" />
      )}
      {suggestions && (
        <datalist id={`${id}-known`}>
          {[...new Set(suggestions.filter((it) => it.includes(value)))].slice(0, MAX_SUGGESTIONS).map((it) => (
            <option key={it} value={it} />
          ))}
        </datalist>
      )}
      {unit !== undefined && <span className="unit">{unit}</span>}
      {helperText !== undefined && (
        <FormHelperText>
          <HelperText>
            <HelperTextItem id={`${id}-help`} variant={errorText ? "error" : "default"}>
              <TextWithCommands text={helperText} />
            </HelperTextItem>
          </HelperText>
        </FormHelperText>
      )}
    </FormGroup>
  );
}

interface ChoiceProps<T extends string> {
  label: string;
  value: T;
  change: (value: T) => void;
  options: readonly (readonly [value: T, text: string])[];
}

export function Choice<T extends string>({ label, value, change, options }: ChoiceProps<T>) {
  const id = useId();
  return (
    <FormGroup label={label} fieldId={id}>
      <FormSelect id={id} value={value} onChange={(_, value) => change(value as T)}>
        {options.map(([value, text]) => (
          <FormSelectOption key={value} value={value} label={text} />
        ))}
      </FormSelect>
    </FormGroup>
  );
}

interface CheckboxProps {
  label: string;
  value: boolean;
  change: (value: boolean) => void;
  /** The help text. */
  help?: string;
}

export function Checkbox({ label, value, change, help }: CheckboxProps) {
  const id = useId();
  return (
    <div className="checkbox">
      <label>
        <input type="checkbox" checked={value} onChange={() => change(!value)} aria-describedby={help && id} />
        {label}
      </label>
      {help && (
        <p id={id} className="aside">
          {help}
        </p>
      )}
    </div>
  );
}
