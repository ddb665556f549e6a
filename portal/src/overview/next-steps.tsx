// The setup checklist of a new site. It stays until every step is done, or the admin hides it in this browser.

import { useState } from "react";
import { Link } from "wouter";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { SiteHealth } from "./health.ts";

const STORAGE_KEY = "quorate-next-steps-hidden";
/** The smallest site that keeps its quorum after the loss of a host. */
const RECOMMENDED_HOSTS = 3;

function readDismissedSiteId(): string | null {
  try {
    return localStorage.getItem(STORAGE_KEY);
  } catch {
    return null;
  }
}

export function NextSteps({ health }: { health: SiteHealth }) {
  const texts = useCatalog().health;
  const {
    hosts,
    vms,
    site: { id },
  } = useSignal(site);
  const [dismissedSiteId, setDismissedSiteId] = useState(readDismissedSiteId);
  const steps = [
    { ...texts.steps.hosts, to: "/hosts", isDone: hosts.size >= RECOMMENDED_HOSTS },
    { ...texts.steps.storage, to: "/storage", isDone: health.domains.some(({ shared }) => shared) },
    { ...texts.steps.network, to: "/networks", isDone: health.networks > 0 },
    { ...texts.steps.vm, to: "/new-vm", isDone: vms.size > 0 },
    { ...texts.steps.backups, to: "/backups/schedules", isDone: health.backups.schedules > 0 },
  ];
  if (dismissedSiteId === id || steps.every(({ isDone }) => isDone)) return null;
  const hide = () => {
    setDismissedSiteId(id);
    localStorage.setItem(STORAGE_KEY, id);
  };
  return (
    <Section
      title={texts.nextSteps}
      headerActions={
        <button type="button" className="plain-link" onClick={hide}>
          {texts.hide}
        </button>
      }
    >
      <ol className="next-steps">
        {steps.map(({ title, why, to, isDone }) => (
          <li key={to}>
            <span className="state">
              <StatusIcon tone={isDone ? "good" : "idle"} />
              {isDone ? title : <Link href={to}>{title}</Link>}
            </span>
            <p className="aside">{isDone ? texts.done : why}</p>
          </li>
        ))}
      </ol>
    </Section>
  );
}
