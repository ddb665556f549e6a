// The first step of a site import: the engine's address and credentials.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type SubmitEvent, useState } from "react";
import { useLocation } from "wouter";
import { CaField } from "../access/ca-field.tsx";
import { Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import {
  updateEngineConnection,
  isConnectionComplete,
  type Plan,
  SITE_IMPORT_PAGE,
  engineConnection,
  type EngineConnection,
  startRun,
} from "./runs.ts";

/** The new plan keeps the edits of `plan`. */
export function EngineConnectionForm({ plan }: { plan: Plan | null }) {
  const texts = useCatalog().siteImport;
  const draft = useSignal(engineConnection);
  const [, navigate] = useLocation();
  const [error, setError] = useState<Error | null>(null);
  const [isBusy, setBusy] = useState(false);
  const bind = (key: keyof EngineConnection) => ({
    value: draft[key],
    change: (value: string) => updateEngineConnection({ [key]: value }),
  });
  const isReady = isConnectionComplete(draft) && !isBusy;
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (!isReady) return;
    setBusy(true);
    const isSameEngine = plan !== null && URL.parse(plan.source)?.host === URL.parse(draft.url.trim())?.host;
    startRun("plan", { plan: isSameEngine ? plan : undefined })
      .then(() => navigate(`${SITE_IMPORT_PAGE}/plan`), setError)
      .finally(() => setBusy(false));
  };
  return (
    <Section title={texts.engine}>
      <form className="site-import-form" onSubmit={submit} noValidate>
        <p>{texts.connectHelp}</p>
        <Field label={texts.url} {...bind("url")} placeholder="https://engine.example.com" isRequired />
        <Field label={texts.user} {...bind("user")} help={texts.userHelp} isRequired />
        <Field label={texts.password} {...bind("password")} type="password" help={texts.passwordHelp} isRequired />
        <CaField {...bind("ca")} errorMessage={false} help={texts.caHelp} />
        {error && <RequestError error={error} />}
        <div className="beside">
          <Button type="submit" isLoading={isBusy} isAriaDisabled={!isReady}>
            {texts.createPlan}
          </Button>
          <Button variant="secondary" isAriaDisabled={!isReady} onClick={() => navigate(`${SITE_IMPORT_PAGE}/vms`)}>
            {texts.continueImport}
          </Button>
        </div>
      </form>
    </Section>
  );
}
