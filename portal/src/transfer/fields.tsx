// Form parts that the transfer dialogs share.

import { FormGroup } from "@patternfly/react-core/dist/esm/components/Form";
import { useId } from "react";
import { sanitizeJson } from "../sanitize.ts";

/** Messages may quote a file from anywhere, so they are shown as plain text. */
export function Notices({ title, notices }: { title: string; notices: readonly string[] }) {
  if (notices.length === 0) return null;
  return (
    <section>
      <h3>{title}</h3>
      <ul className="transfer-notices">
        {notices.map((notice, index) => (
          <li key={index}>{sanitizeJson(notice)}</li>
        ))}
      </ul>
    </section>
  );
}

interface FileFieldProps {
  label: string;
  help: string;
  isMultiple?: boolean;
  change: (files: File[]) => void;
}

export function FileField({ label, help, isMultiple = false, change }: FileFieldProps) {
  const id = useId();
  return (
    <FormGroup label={label} fieldId={id}>
      <input
        id={id}
        type="file"
        multiple={isMultiple}
        aria-describedby={`${id}-help`}
        onChange={(event) => change([...(event.target.files ?? [])])}
      />
      <p id={`${id}-help`} className="aside">
        {help}
      </p>
    </FormGroup>
  );
}
