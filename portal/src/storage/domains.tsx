// Storage domains: status, capacity and creation.

import { useState } from "react";
import type { WriteRequest } from "../api.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../parts/entries.tsx";
import { Choice, Field } from "../parts/field.tsx";
import { Meter } from "../parts/meter.tsx";
import { Section } from "../parts/page.tsx";
import { useSignal } from "../signal.ts";
import { link, site } from "../stream.ts";
import { useWords } from "../words/index.ts";
import { type DialogBaseProps, Opener, RowMenu, RequestDialog } from "./dialogs.tsx";

interface DomainView {
  id: string;
  name: string;
  kind: string;
  location: string;
  place: { block?: { iscsi: { portal: string } | null } };
  status: string;
  keeper: string | null;
  space: { total_bytes: number; free_bytes: number } | null;
}

export function Domains() {
  const words = useWords();
  const format = useFormat();
  const phase = (id: string, phase: string): WriteRequest => ({ method: "PATCH", path: `/v1/storage/${id}`, body: { phase } });
  const blockActions = (id: string, portals: string | undefined) => [
    {
      text: words.storage.grow,
      dialog: (dialogProps: DialogBaseProps) => (
        <RequestDialog {...dialogProps} writeRequest={{ method: "POST", path: `/v1/storage/${id}/grow`, body: {} }}>
          {words.storage.growMeans}
        </RequestDialog>
      ),
    },
    ...(portals === undefined
      ? []
      : [
          {
            text: words.storage.setPortals,
            dialog: (dialogProps: DialogBaseProps) => <SetPortals {...dialogProps} id={id} current={portals} />,
          },
        ]),
  ];
  return (
    <Section
      title={words.storage.domains}
      beside={<Opener text={words.storage.addDomain} dialog={(dialogProps) => <AddDomain {...dialogProps} />} />}
    >
      <Entries of={useItem<DomainView[]>("/v1/storage")} none={words.storage.noDomains} text={(it) => it.name}>
        {({ id, name, kind, location, place, status, keeper, space }) => (
          <li key={id}>
            <strong>{name}</strong>
            <span>
              {words.storage.status(status)}
              {keeper && ` · ${kind === "local" ? words.host : words.spm} ${keeper}`}
            </span>
            <span>
              {space && (
                <>
                  <Meter used={space.total_bytes - space.free_bytes} all={space.total_bytes} label={name} />{" "}
                  {words.free(format.bytes(space.free_bytes))}
                </>
              )}
            </span>
            <RowMenu
              name={name}
              rowActions={[
                {
                  text: words.doing.host.maintenance,
                  dialog: (dialogProps) => (
                    <RequestDialog {...dialogProps} writeRequest={phase(id, "maintenance")}>
                      {words.storage.maintenanceMeans}
                    </RequestDialog>
                  ),
                },
                {
                  text: words.doing.host.activate,
                  dialog: (dialogProps) => <RequestDialog {...dialogProps} writeRequest={phase(id, "active")} />,
                },
                ...(place.block ? blockActions(id, place.block.iscsi?.portal) : []),
              ]}
            />
            <code>{location}</code>
          </li>
        )}
      </Entries>
    </Section>
  );
}

const ISCSI_PORT = 3260;

function splitList(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** The API expects `address:port`, with an IPv6 address in brackets. */
function parsePortals(text: string): string[] {
  return splitList(text).map((portal) => {
    if (/^(\[.*\]|[^:]*):\d+$/.test(portal)) return portal;
    return portal.includes(":") && !portal.startsWith("[") ? `[${portal}]:${ISCSI_PORT}` : `${portal}:${ISCSI_PORT}`;
  });
}

function PortalsField(props: { value: string; change: (value: string) => void }) {
  const words = useWords();
  return <Field label={words.storage.portals} means={words.storage.portalsMean} placeholder="192.0.2.7, 198.51.100.7" {...props} />;
}

function SetPortals({ id, current, ...dialogProps }: DialogBaseProps & { id: string; current: string }) {
  const [text, setText] = useState(splitList(current).join(", "));
  const portals = parsePortals(text);
  return (
    <RequestDialog
      {...dialogProps}
      writeRequest={portals.length > 0 ? { method: "PUT", path: `/v1/storage/${id}/portals`, body: { portals } } : null}
    >
      <PortalsField value={text} change={setText} />
    </RequestDialog>
  );
}

function AddDomain(dialogProps: DialogBaseProps) {
  const words = useWords();
  const [name, setName] = useState("");
  const [kind, setKind] = useState<"local" | "shared" | "nfs" | "block" | "iscsi">("local");
  const [path, setPath] = useState("");
  const [luns, setLuns] = useState("");
  const [portals, setPortals] = useState("");
  const [target, setTarget] = useState("");
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const here = useSignal(link, (it) => it.host);
  const host = useSignal(site, ({ hosts }) => [...hosts.values()].find((it) => it.name === here)?.id);
  const isIscsi = kind === "iscsi";
  const isBlock = isIscsi || kind === "block";
  const iscsi = isIscsi ? { portal: parsePortals(portals).join(","), target, user: user || null } : null;
  const place = isBlock
    ? { block: { luns: splitList(luns), iscsi } }
    : { [kind]: { local: { host, path }, shared: { path }, nfs: { export: path } }[kind] };
  const isComplete = name && (isBlock ? luns : path) && (!isIscsi || (portals && target && !user === !password));
  const body = { name, place, ...(isIscsi && user && { password }) };
  return (
    <RequestDialog {...dialogProps} writeRequest={isComplete ? { method: "POST", path: "/v1/storage", body } : null}>
      <Field label={words.columns.name} value={name} change={setName} autoFocus />
      <Choice
        label={words.storage.kind}
        value={kind}
        change={setKind}
        of={[
          ["local", `${words.storage.local} (${here})`],
          ["shared", words.storage.shared],
          ["nfs", "NFS"],
          ["iscsi", "iSCSI"],
          ["block", words.storage.block],
        ]}
      />
      {isIscsi && (
        <>
          <PortalsField value={portals} change={setPortals} />
          <Field label={words.storage.target} value={target} change={setTarget} placeholder="iqn.2026-01.example:vms" />
          <Field label={words.storage.chapUser} value={user} change={setUser} />
          <Field label={words.storage.chapPassword} value={password} change={setPassword} type="password" autoComplete="new-password" />
        </>
      )}
      {isBlock ? (
        <Field
          label={words.storage.luns}
          value={luns}
          change={setLuns}
          means={isIscsi ? words.storage.iscsiLunsMean : words.storage.lunsMean}
        />
      ) : (
        <Field label={words.storage.path} value={path} change={setPath} placeholder={kind === "nfs" ? "server:/export" : "/srv/vms"} />
      )}
    </RequestDialog>
  );
}

export function DomainChoice(props: { value: string; change: (name: string) => void }) {
  const words = useWords();
  const domains = useItem<DomainView[]>("/v1/storage").value ?? [];
  return (
    <Choice
      label={words.storage.domain}
      {...props}
      of={[["", words.doing.clusterChooses], ...domains.map(({ name }) => [name, name] as const)]}
    />
  );
}
