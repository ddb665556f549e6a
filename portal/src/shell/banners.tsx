// Banners on every page: stale data, or a read-only site. Also announces new alarms to screen readers.

import { useEffect, useRef, useState } from "react";
import { useLocation } from "wouter";
import { ApiError } from "../api.ts";
import { lastCompletedAction } from "../actions/run-action.ts";
import { useFormat } from "../format.ts";
import { localizeMessage } from "../components/message.tsx";
import { StatusIcon } from "../components/status.tsx";
import { acceptsSignIn } from "../hosts/sign-in-hosts.ts";
import { useSignal } from "../signal.ts";
import { streamState, site } from "../stream.ts";
import { PointInTimeBanner } from "./time-picker.tsx";
import { hasNewPortalVersion } from "../version.ts";
import { useCatalog } from "../i18n/index.ts";

const MAX_HOST_LINKS = 3;

export function Banners() {
  const catalog = useCatalog();
  const freshness = useSignal(streamState, (it) => it.freshness);
  const isPortalOutdated = useSignal(hasNewPortalVersion);
  const canWrite = useSignal(site, (it) => it.site.can_write);
  return (
    <>
      <div role="status">
        {freshness === "stale" && <StaleBanner />}
        {freshness === "point-in-time" && <PointInTimeBanner />}
        {(freshness === "live" || freshness === "paused") && !canWrite && (
          <p className="banner">
            <StatusIcon tone="bad" />
            <span>
              <strong>{catalog.noQuorum}</strong> {catalog.noQuorumHelp}
            </span>
          </p>
        )}
        {isPortalOutdated && (
          <p className="banner">
            <span>
              {catalog.outdated}{" "}
              <button type="button" className="plain-link" onClick={() => location.reload()}>
                {catalog.reload}
              </button>
            </span>
          </p>
        )}
      </div>
      <NewAlarms />
      <ActionAnnouncer />
    </>
  );
}

function StaleBanner() {
  const catalog = useCatalog();
  const format = useFormat();
  const [path] = useLocation();
  const { lastMessageAt, host, error } = useSignal(streamState);
  const hosts = useSignal(site, (it) => it.hosts);
  // On a workstation, `quorate web` fails over to another host automatically.
  const otherHosts =
    location.protocol === "http:" ? [] : [...hosts.values()].filter((otherHost) => otherHost.name !== host && acceptsSignIn(otherHost));
  return (
    <p className="banner">
      <StatusIcon tone="bad" />
      <span>
        <strong>{catalog.oldSince(format.timeOfDay(lastMessageAt))}</strong>{" "}
        {error instanceof ApiError ? error.problem.detail : catalog.silent(host)}{" "}
        {otherHosts.length > 0 && (
          <>
            {catalog.otherHosts}{" "}
            {otherHosts.slice(0, MAX_HOST_LINKS).map((otherHost) => (
              <a key={otherHost.id} href={`https://${otherHost.address}${path}${location.search}`}>
                {otherHost.name}
              </a>
            ))}
          </>
        )}
      </span>
    </p>
  );
}

/** Announces a completed action to screen readers. Sighted users see the row change. */
function ActionAnnouncer() {
  const catalog = useCatalog();
  const action = useSignal(lastCompletedAction);
  return (
    <div className="pf-v6-screen-reader" aria-live="polite">
      {typeof action === "string" ? catalog.actions.accepted(action) : action.result}
    </div>
  );
}

function NewAlarms() {
  const alarms = useSignal(site, (it) => it.alarms);
  const catalog = useCatalog();
  const seenIds = useRef<Set<string> | null>(null);
  const [announcement, setAnnouncement] = useState("");
  useEffect(() => {
    const newAlarms = alarms.filter(({ id }) => seenIds.current && !seenIds.current.has(id));
    seenIds.current = new Set(alarms.map(({ id }) => id));
    if (newAlarms.length > 0) setAnnouncement(newAlarms.map(({ message }) => localizeMessage(message, catalog)).join(" "));
  }, [alarms, catalog]);
  return (
    <div className="pf-v6-screen-reader" aria-live="polite">
      {announcement}
    </div>
  );
}
