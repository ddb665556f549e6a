// A copyable command line.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import CheckIcon from "@patternfly/react-icons/dist/esm/icons/check-icon";
import CopyIcon from "@patternfly/react-icons/dist/esm/icons/copy-icon";
import { Fragment, useEffect, useState } from "react";
import { useCatalog } from "../i18n/index.ts";

const COPIED_FEEDBACK_MS = 1_500;

export function Command({ line }: { line: string }) {
  const catalog = useCatalog();
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    if (!isCopied) return undefined;
    const timer = setTimeout(() => setCopied(false), COPIED_FEEDBACK_MS);
    return () => clearTimeout(timer);
  }, [isCopied]);
  const copy = () => void navigator.clipboard.writeText(line).then(() => setCopied(true));
  return (
    <span className="command">
      <code>{line}</code>
      <Button
        variant="plain"
        size="sm"
        icon={isCopied ? <CheckIcon /> : <CopyIcon />}
        aria-label={isCopied ? catalog.copied : catalog.copy(line)}
        onClick={copy}
      />
    </span>
  );
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Renders a host message in which commands are enclosed in backticks. */
export function TextWithCommands({ text }: { text: string }) {
  const parts = text.split("`");
  return parts.map((part, index) => {
    const isCommand = index % 2 === 1 && index < parts.length - 1;
    return <Fragment key={index}>{isCommand ? <Command line={part} /> : part}</Fragment>;
  });
}
