// The form that explains whether a connection would pass. The site computes the result, and sends no packets.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type SubmitEvent, useState } from "react";
import { Command, TextWithCommands } from "../components/command.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import type { TrafficExplanation, Verdict } from "./networks.ts";
import { hasPorts, PROTOCOLS, type Rule } from "./security-groups.ts";
import { formatEndpoint, MAX_PORT, parseCount } from "./syntax.ts";

const TONES = { allowed: "good", unknown: "waiting", blocked: "bad" } as const;

export function ExplainConnection() {
  const catalog = useCatalog();
  const texts = catalog.traffic;
  const [typedFrom, setFrom] = useState("");
  const [typedTo, setTo] = useState("");
  const [protocol, setProtocol] = useState<Rule["protocol"]>("tcp");
  const [portText, setPortText] = useState("");
  const [submittedPath, setSubmittedPath] = useState<string | null>(null);
  const [from, to] = [typedFrom.trim(), typedTo.trim()];
  const port = hasPorts(protocol) ? parseCount(portText, MAX_PORT) : null;
  const isComplete = from !== "" && to !== "" && (port !== null || !hasPorts(protocol));
  const path = `/v1/network-explanation?${new URLSearchParams({ from, to, protocol, ...(port !== null && { port: String(port) }) })}`;
  // Editing the form hides the result, which would otherwise seem to apply to the new values.
  const { value, error } = useLiveResource<TrafficExplanation>(path === submittedPath ? path : null);
  const explanation = error ? null : value;
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (isComplete) setSubmittedPath(path);
  };
  const destination = shellQuote(formatEndpoint(to || "DESTINATION", port));
  return (
    <Section title={texts.explainTitle}>
      <form className="explain" onSubmit={submit} noValidate>
        <p className="aside">{texts.explainHelp}</p>
        <div className="side-by-side">
          <Field label={texts.source} value={typedFrom} change={setFrom} />
          <Field label={texts.destination} value={typedTo} change={setTo} />
          <Choice
            label={texts.protocol}
            value={protocol}
            change={setProtocol}
            options={PROTOCOLS.filter((it) => it !== "any").map((it) => [it, texts.protocols[it]] as const)}
          />
          {hasPorts(protocol) && (
            <Field
              label={texts.port}
              value={portText}
              change={setPortText}
              errorMessage={portText !== "" && port === null && texts.countSyntax(String(MAX_PORT))}
            />
          )}
        </div>
        <p className="beside">
          <Button type="submit" variant="secondary" size="sm" isAriaDisabled={!isComplete}>
            {texts.explain}
          </Button>
          <Command line={`quorate network explain ${shellQuote(from || "SOURCE")} ${destination} --protocol ${protocol}`} />
        </p>
      </form>
      {error && <RequestError error={error} />}
      <div className="explanation" aria-live="polite">
        {explanation && (
          <>
            <h3>{texts.conclusions[explanation.verdict]}</h3>
            <ol>
              {explanation.steps.map(({ verdict, text }, index) => (
                <li key={index}>
                  <VerdictState verdict={verdict} />
                  <span>
                    <TextWithCommands text={catalog.reason(text)} />
                  </span>
                </li>
              ))}
            </ol>
          </>
        )}
      </div>
    </Section>
  );
}

function VerdictState({ verdict }: { verdict: Verdict }) {
  const texts = useCatalog().traffic;
  return (
    <span className="state">
      <StatusIcon tone={TONES[verdict]} />
      {texts.verdicts[verdict]}
    </span>
  );
}
