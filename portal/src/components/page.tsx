// The common page layout: a heading that receives the focus for screen readers, and the tab title.

import { type ReactNode, useEffect, useRef } from "react";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";

interface Props {
  title: string;
  /** Actions shown beside the heading. */
  actions?: ReactNode;
  /** A one-sentence summary below the heading. */
  subtitle?: ReactNode;
  children: ReactNode;
}

/** The first page keeps the browser's default focus; each later page focuses its heading. */
let isFirstPage = true;

export function Page({ title, actions, subtitle, children }: Props) {
  const siteName = useSignal(site, (it) => it.site.name);
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = [title, siteName, "Quorate"].filter(Boolean).join(" · ");
  }, [title, siteName]);
  useEffect(() => {
    if (!isFirstPage) heading.current?.focus({ preventScroll: true });
    isFirstPage = false;
  }, []);
  return (
    <main>
      <header className="page-head">
        <div>
          <h1 ref={heading} tabIndex={-1}>
            {title}
          </h1>
          {subtitle !== undefined && <p className="lead">{subtitle}</p>}
        </div>
        {actions && <div className="actions">{actions}</div>}
      </header>
      {children}
    </main>
  );
}

export function Section({ title, headerActions, children }: { title: string; headerActions?: ReactNode; children: ReactNode }) {
  return (
    <section className="panel">
      <header>
        <h2>{title}</h2>
        {headerActions}
      </header>
      {children}
    </section>
  );
}

/** An aligned list of labels and values. */
export function Facts({ entries }: { entries: readonly (readonly [name: string, value: ReactNode] | null)[] }) {
  const visibleFacts = entries.filter((fact) => fact !== null);
  return (
    <dl className="facts">
      {visibleFacts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
