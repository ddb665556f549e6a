// The event log with one line per command: the actor and the resulting events. A line expands to show the details.

import AngleIcon from "@patternfly/react-icons/dist/esm/icons/angle-right-icon";
import { Fragment, type ReactNode, useState } from "react";
import { Link } from "wouter";
import { overlayProblems, severityOf } from "../event-filter.ts";
import { type CommandEvents, type EventView, useLog } from "../events.ts";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { Section } from "./page.tsx";
import { RequestError } from "./request-error.tsx";
import { useCanViewSite } from "../session.ts";
import { visibleProjects } from "../projects/projects.ts";

/** The number of events shown after the first one in a collapsed line. */
const MAX_INLINE_EVENTS = 2;
const HISTORY_INITIAL_COUNT = 12;
const HISTORY_PAGE_SIZE = 100;

export function Log({ commands }: { commands: readonly CommandEvents[] | undefined }) {
  const catalog = useCatalog();
  const formatter = useLogFormatter(catalog);
  if (!commands) return null;
  if (commands.length === 0) return <p className="aside">{catalog.noRecentEvents}</p>;
  return (
    <ol className="log" aria-label={catalog.events}>
      {commands.map((command) => (
        <LogEntry key={command.seq} command={command} formatter={formatter} />
      ))}
    </ol>
  );
}

/**
 * A start is three events. The summary shows only "VM web1 started on n3"; the details list all three. It also omits the
 * shutdown that begins a reboot, and the settings that a new cluster gets.
 */
function summarize(events: readonly EventView[]): EventView[] {
  const dataOf = (...kinds: string[]) => events.find(({ kind }) => kinds.includes(kind))?.data;
  const [startedVm, createdCluster] = [dataOf("VmPermitGranted", "VmRebootRequested")?.vm, dataOf("ClusterCreated")?.cluster];
  return events.filter(({ kind, data }) =>
    kind === "ClusterChanged"
      ? data.cluster !== createdCluster
      : !(["VmDesiredChanged", "VmPlaced"].includes(kind) && data.vm === startedVm),
  );
}

function LogEntry({ command, formatter }: { command: CommandEvents; formatter: LogFormatter }) {
  const catalog = useCatalog();
  const format = useFormat();
  const [isOpen, setOpen] = useState(false);
  const [mainEvent, ...otherEvents] = summarize(command.events);
  const severity = severityOf(command);
  return (
    <li className={isOpen ? "open" : ""}>
      <button type="button" aria-expanded={isOpen} aria-label={catalog.allOf(command.seq)} onClick={() => setOpen(!isOpen)}>
        <AngleIcon />
      </button>
      <time dateTime={new Date(command.at).toISOString()} title={format.fullDateTime(command.at)}>
        {format.shortDateTime(command.at)}
      </time>
      <span className="who">{formatter.actor(command.actor)}</span>
      <span className="what">
        {severity !== "normal" && <strong>{catalog.severity[severity]}: </strong>}
        {mainEvent && formatter.event(mainEvent)}
        {!isOpen && otherEvents.length > 0 && (
          <span className="followed">
            {otherEvents.slice(0, MAX_INLINE_EVENTS).map((event, index) => (
              <Fragment key={index}> · {formatter.event(event)}</Fragment>
            ))}
            {otherEvents.length > MAX_INLINE_EVENTS && ` · ${catalog.more(otherEvents.length - MAX_INLINE_EVENTS)}`}
          </span>
        )}
      </span>
      {isOpen && <Details command={command} formatter={formatter} />}
    </li>
  );
}

function Details({ command, formatter }: { command: CommandEvents; formatter: LogFormatter }) {
  const catalog = useCatalog();
  const format = useFormat();
  const canViewSite = useCanViewSite();
  return (
    <div className="details">
      <p>
        {catalog.batch(command.seq, format.fullDateTime(command.at), command.address)}
        {canViewSite && (
          <>
            {" · "}
            <a href={`/at/${command.seq}/`}>{catalog.past.siteThen}</a> ·{" "}
            <Link href={`/changes?from=${command.seq}`}>{catalog.tasks.changes.since}</Link>
          </>
        )}
      </p>
      <ul>
        {command.events.map((event, index) => (
          <li key={index}>
            {formatter.event(event)}
            <code>{`${event.kind} ${JSON.stringify(event.data)}`}</code>
          </li>
        ))}
      </ul>
    </div>
  );
}

/** The events that a command produced or would produce. */
export function EventList({ events }: { events: readonly EventView[] }) {
  const formatter = useLogFormatter(useCatalog());
  return (
    <ul className="followed">
      {events.map((event, index) => (
        <li key={index}>{formatter.event(event)}</li>
      ))}
    </ul>
  );
}

export interface LogFormatter {
  /** `label` is the name at the time, which also stands for a deleted VM. */
  vm: (id: string, label?: string) => ReactNode;
  host: (id: unknown, name?: string) => ReactNode;
  actor: (actor: string) => ReactNode;
  event: (event: EventView) => ReactNode;
}

export function useLogFormatter(catalog: Catalog): LogFormatter {
  const { vms, hosts, clusters } = useSignal(site);
  const format = useFormat();
  const projects = useSignal(visibleProjects);
  const link = (page: string, name: string | undefined, label: string | undefined) =>
    name === undefined ? label : <Link href={`/${page}/${encodeURIComponent(name)}`}>{label ?? name}</Link>;
  const host = (id: unknown, label?: string) => link("hosts", hosts.get(Number(id))?.name, label) ?? String(id);
  const vm = (id: string, label?: string) => link("vms", vms.get(id)?.name, label) ?? id.slice(0, 8);
  const actor = (actor: string) => {
    // A user's name may contain slashes.
    const [kind = "", ...rest] = actor.split("/");
    const id = rest.join("/");
    return catalog.actor(kind.replace("@host", ""), host(id), id);
  };
  return {
    vm,
    host,
    actor,
    event: ({ kind, data, description }) => {
      const parts = description?.parts ?? [{ text: kind }];
      const translate = catalog.event[kind];
      if (!translate) {
        return parts.map(({ text, entity = "" }, index) => {
          const [noun, id = ""] = entity.split("/");
          return <Fragment key={index}>{noun === "vm" ? vm(id, text) : noun === "host" ? host(id, text) : text}</Fragment>;
        });
      }
      const nameAtEvent = (noun: string, id: unknown) => parts.find(({ entity }) => entity === `${noun}/${textOf(id)}`)?.text;
      const clusterName = (id: unknown) => nameAtEvent("cluster", id) ?? clusters.get(Number(id))?.name ?? textOf(id);
      const projectName = (id: unknown) => nameAtEvent("project", id) ?? projects.find((it) => it.id === id)?.name ?? textOf(id);
      const hostOf = (field: string) => host(valueAtPath(data, field), nameAtEvent("host", valueAtPath(data, field)));
      const text = (field: string) => textOf(valueAtPath(data, field));
      const variantName = (field: string) => {
        const value = data[field];
        return typeof value === "object" && value !== null ? (Object.keys(value)[0] ?? "") : textOf(value);
      };
      const binding = () => {
        type Scope =
          | "site"
          | {
              vm?: string;
              cluster?: number;
              pool?: string;
              domain?: string;
              template?: string;
              data_center?: number;
              network?: string;
              project?: number;
            };
        const { principal, scope, role } = data as { principal: object; scope: Scope; role: string };
        const { vm, cluster, pool, domain, template, data_center, network, project } = scope === "site" ? {} : scope;
        const name = (noun: string, id: string | number | undefined) => (id === undefined ? null : (nameAtEvent(noun, id) ?? String(id)));
        const objectScopes = {
          pool: name("key", pool),
          storage: name("domain", domain),
          template: name("key", template),
          network: name("key", network),
          project: projectName(project),
          data_center: name("data_center", data_center),
        };
        return catalog.users.binding({ role, ...principal, vm: name("vm", vm), cluster: clusterName(cluster), ...objectScopes });
      };
      const overlay = () => {
        const { errors, noLink, unreachable } = overlayProblems(data);
        return {
          errors: errors.join(", "),
          noLink: noLink.join(", "),
          unreachable: unreachable.map((id) => hosts.get(id)?.name ?? id).join(", "),
        };
      };
      const vmId = text("vm") || text("object.vm");
      return translate({
        vm: vm(vmId, nameAtEvent("vm", vmId)),
        host: hostOf("host"),
        nameOf: (noun) => parts.find(({ entity }) => entity?.startsWith(`${noun}/`))?.text ?? "",
        isNew: description?.is_new ?? null,
        request: () => ({
          caller: text("caller").includes("/") ? actor(text("caller")) : text("caller"),
          action: description?.action ?? text("operation"),
        }),
        cluster: clusterName(data.cluster),
        projectOf: (field: string) => projectName(data[field]),
        clusterOf: (field: string) => clusterName(data[field]),
        hostOf,
        text,
        mib: (field: string) => format.mib(Number(text(field))),
        variantName,
        binding,
        overlay,
      });
    },
  };
}

function valueAtPath(data: unknown, path: string): unknown {
  return path.split(".").reduce((value, field) => (value as Record<string, unknown> | null | undefined)?.[field], data);
}

function textOf(value: unknown): string {
  return typeof value === "string" ? value : value === undefined || value === null ? "" : JSON.stringify(value);
}

/** The event history on an entity's page. */
export function EventHistory({ entity }: { entity: string }) {
  const catalog = useCatalog();
  const { commands, error } = useLog(entity);
  const [visibleCount, setVisibleCount] = useState(HISTORY_INITIAL_COUNT);
  return (
    <Section title={catalog.history}>
      {error && <RequestError error={error} />}
      <Log commands={commands?.slice(0, visibleCount)} />
      {commands && commands.length > visibleCount && (
        <button type="button" className="plain-link" onClick={() => setVisibleCount(visibleCount + HISTORY_PAGE_SIZE)}>
          {catalog.older}
        </button>
      )}
    </Section>
  );
}
