// Banners on every page: stale data, or a read-only site. Also announces new alarms to screen readers.

import { useEffect, useRef, useState } from "react";
import { useLocation } from "wouter";
import { Refusal } from "../api.ts";
import { done } from "../doing/deeds.ts";
import { useFormat } from "../format.ts";
import { inWords } from "../parts/message.tsx";
import { Shape } from "../parts/status.tsx";
import { useSignal } from "../signal.ts";
import { link, site } from "../stream.ts";
import { Past } from "./clock.tsx";
import { isOutdated } from "../version.ts";
import { useWords } from "../words/index.ts";

export function Banners() {
  const words = useWords();
  const freshness = useSignal(link, (it) => it.freshness);
  const isOld = useSignal(isOutdated);
  const canWrite = useSignal(site, (it) => it.site.can_write);
  return (
    <>
      <div role="status">
        {freshness === "old" && <Old />}
        {freshness === "past" && <Past />}
        {(freshness === "live" || freshness === "paused") && !canWrite && (
          <p className="banner">
            <Shape tone="bad" />
            <span>
              <strong>{words.noMajority}</strong> {words.noMajorityMeans}
            </span>
          </p>
        )}
        {isOld && (
          <p className="banner">
            <span>
              {words.outdated}{" "}
              <button type="button" className="plain-link" onClick={() => location.reload()}>
                {words.reload}
              </button>
            </span>
          </p>
        )}
      </div>
      <NewAlarms />
      <Done />
    </>
  );
}

function Old() {
  const words = useWords();
  const format = useFormat();
  const [path] = useLocation();
  const { heard, host, error } = useSignal(link);
  const hosts = useSignal(site, (it) => it.hosts);
  // On a workstation, `quorate web` fails over to another host automatically.
  const others = location.protocol === "http:" ? [] : [...hosts.values()].filter((other) => other.name !== host && other.status === "Up");
  return (
    <p className="banner">
      <Shape tone="bad" />
      <span>
        <strong>{words.oldSince(format.clock(heard))}</strong> {error instanceof Refusal ? error.problem.detail : words.silent(host)}{" "}
        {others.length > 0 && (
          <>
            {words.elsewhere}{" "}
            {others.slice(0, 3).map((other) => (
              <a key={other.id} href={`https://${other.address}${path}${location.search}`}>
                {other.name}
              </a>
            ))}
          </>
        )}
      </span>
    </p>
  );
}

/** Announces a completed action to screen readers. Sighted users see the row change. */
function Done() {
  return (
    <div className="pf-v6-screen-reader" aria-live="polite">
      {useSignal(done)}
    </div>
  );
}

function NewAlarms() {
  const alarms = useSignal(site, (it) => it.alarms);
  const words = useWords();
  const known = useRef<Set<string> | null>(null);
  const [news, setNews] = useState("");
  useEffect(() => {
    const fresh = alarms.filter(({ id }) => known.current && !known.current.has(id));
    known.current = new Set(alarms.map(({ id }) => id));
    if (fresh.length > 0) setNews(fresh.map(({ message }) => inWords(message, words)).join(" "));
  }, [alarms, words]);
  return (
    <div className="pf-v6-screen-reader" aria-live="polite">
      {news}
    </div>
  );
}
