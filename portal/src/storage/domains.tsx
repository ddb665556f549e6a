// Storage domains: their state and space, and a new one.

import { useState } from "react";
import type { Wish } from "../api.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../parts/entries.tsx";
import { Choice, Field } from "../parts/field.tsx";
import { Meter } from "../parts/meter.tsx";
import { Section } from "../parts/page.tsx";
import { useSignal } from "../signal.ts";
import { link, site } from "../stream.ts";
import { useWords } from "../words/index.ts";
import { type Asked, Opener, RowMenu, WishDialog } from "./asking.tsx";

interface DomainView {
  id: string;
  name: string;
  kind: string;
  location: string;
  status: string;
  keeper: string | null;
  space: { total_bytes: number; free_bytes: number } | null;
}

export function Domains() {
  const words = useWords();
  const format = useFormat();
  const phase = (id: string, phase: string): Wish => ({ method: "PATCH", path: `/v1/storage/${id}`, body: { phase } });
  return (
    <Section title={words.storage.domains} beside={<Opener text={words.storage.addDomain} dialog={(asked) => <AddDomain {...asked} />} />}>
      <Entries of={useItem<DomainView[]>("/v1/storage")} none={words.storage.noDomains} text={(it) => it.name}>
        {({ id, name, kind, location, status, keeper, space }) => (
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
              deeds={[
                {
                  text: words.doing.host.maintenance,
                  dialog: (asked) => (
                    <WishDialog {...asked} wish={phase(id, "maintenance")}>
                      {words.storage.maintenanceMeans}
                    </WishDialog>
                  ),
                },
                { text: words.doing.host.activate, dialog: (asked) => <WishDialog {...asked} wish={phase(id, "active")} /> },
              ]}
            />
            <code>{location}</code>
          </li>
        )}
      </Entries>
    </Section>
  );
}

function AddDomain(asked: Asked) {
  const words = useWords();
  const [name, setName] = useState("");
  const [kind, setKind] = useState<"local" | "shared" | "nfs">("local");
  const [path, setPath] = useState("");
  const here = useSignal(link, (it) => it.host);
  const host = useSignal(site, ({ hosts }) => [...hosts.values()].find((it) => it.name === here)?.id);
  const place = { [kind]: { local: { host, path }, shared: { path }, nfs: { export: path } }[kind] };
  return (
    <WishDialog {...asked} wish={name && path ? { method: "POST", path: "/v1/storage", body: { name, place } } : null}>
      <Field label={words.columns.name} value={name} change={setName} autoFocus />
      <Choice
        label={words.storage.kind}
        value={kind}
        change={setKind}
        of={[
          ["local", `${words.storage.local} (${here})`],
          ["shared", words.storage.shared],
          ["nfs", "NFS"],
        ]}
      />
      <Field label={words.storage.path} value={path} change={setPath} placeholder={kind === "nfs" ? "server:/export" : "/srv/vms"} />
    </WishDialog>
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
