// Storage domains: status, capacity and creation.

import { useState } from "react";
import type { WriteRequest } from "../api.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import { useSignal } from "../signal.ts";
import { streamState, site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { type DialogBaseProps, DialogButton, RowMenu, RequestDialog } from "./dialogs.tsx";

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
  const catalog = useCatalog();
  const format = useFormat();
  const phase = (id: string, phase: string): WriteRequest => ({ method: "PATCH", path: `/v1/storage/${id}`, body: { phase } });
  const blockActions = (id: string, portals: string | undefined) => [
    {
      text: catalog.storage.grow,
      dialog: (dialogProps: DialogBaseProps) => (
        <RequestDialog {...dialogProps} writeRequest={{ method: "POST", path: `/v1/storage/${id}/grow`, body: {} }}>
          {catalog.storage.growMeans}
        </RequestDialog>
      ),
    },
    ...(portals === undefined
      ? []
      : [
          {
            text: catalog.storage.setPortals,
            dialog: (dialogProps: DialogBaseProps) => <SetPortals {...dialogProps} id={id} current={portals} />,
          },
        ]),
  ];
  return (
    <Section
      title={catalog.storage.domains}
      beside={<DialogButton text={catalog.storage.addDomain} dialog={(dialogProps) => <AddDomain {...dialogProps} />} />}
    >
      <Entries of={useItem<DomainView[]>("/v1/storage")} none={catalog.storage.noDomains} text={(it) => it.name}>
        {({ id, name, kind, location, place, status, keeper, space }) => (
          <li key={id}>
            <strong>{name}</strong>
            <span>
              {catalog.storage.status(status)}
              {keeper && ` · ${kind === "local" ? catalog.host : catalog.spm} ${keeper}`}
            </span>
            <span>
              {space && (
                <>
                  <Meter used={space.total_bytes - space.free_bytes} all={space.total_bytes} label={name} />{" "}
                  {catalog.free(format.bytes(space.free_bytes))}
                </>
              )}
            </span>
            <RowMenu
              name={name}
              rowActions={[
                {
                  text: catalog.actions.host.maintenance,
                  dialog: (dialogProps) => (
                    <RequestDialog {...dialogProps} writeRequest={phase(id, "maintenance")}>
                      {catalog.storage.maintenanceMeans}
                    </RequestDialog>
                  ),
                },
                {
                  text: catalog.actions.host.activate,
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
  const catalog = useCatalog();
  return <Field label={catalog.storage.portals} means={catalog.storage.portalsMean} placeholder="192.0.2.7, 198.51.100.7" {...props} />;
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
  const catalog = useCatalog();
  const [name, setName] = useState("");
  const [kind, setKind] = useState<"local" | "shared" | "nfs" | "block" | "iscsi">("local");
  const [path, setPath] = useState("");
  const [luns, setLuns] = useState("");
  const [portals, setPortals] = useState("");
  const [target, setTarget] = useState("");
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const here = useSignal(streamState, (it) => it.host);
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
      <Field label={catalog.columns.name} value={name} change={setName} autoFocus />
      <Choice
        label={catalog.storage.kind}
        value={kind}
        change={setKind}
        of={[
          ["local", `${catalog.storage.local} (${here})`],
          ["shared", catalog.storage.shared],
          ["nfs", "NFS"],
          ["iscsi", "iSCSI"],
          ["block", catalog.storage.block],
        ]}
      />
      {isIscsi && (
        <>
          <PortalsField value={portals} change={setPortals} />
          <Field label={catalog.storage.target} value={target} change={setTarget} placeholder="iqn.2026-01.example:vms" />
          <Field label={catalog.storage.chapUser} value={user} change={setUser} />
          <Field label={catalog.storage.chapPassword} value={password} change={setPassword} type="password" autoComplete="new-password" />
        </>
      )}
      {isBlock ? (
        <Field
          label={catalog.storage.luns}
          value={luns}
          change={setLuns}
          means={isIscsi ? catalog.storage.iscsiLunsMean : catalog.storage.lunsMean}
        />
      ) : (
        <Field label={catalog.storage.path} value={path} change={setPath} placeholder={kind === "nfs" ? "server:/export" : "/srv/vms"} />
      )}
    </RequestDialog>
  );
}

export function DomainChoice(props: { value: string; change: (name: string) => void }) {
  const catalog = useCatalog();
  const domains = useItem<DomainView[]>("/v1/storage").value ?? [];
  return (
    <Choice
      label={catalog.storage.domain}
      {...props}
      of={[["", catalog.actions.clusterChooses], ...domains.map(({ name }) => [name, name] as const)]}
    />
  );
}
