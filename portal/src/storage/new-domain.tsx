// The dialogs that create and import a storage domain. Both ask for its name and location.

import { useEffect, useRef, useState } from "react";
import { splitList, useDraft } from "../admin/draft.ts";
import { reasonText } from "../admin/error-text.tsx";
import { type ErrorOf, FormDialog } from "../components/form-dialog.tsx";
import { refreshLists } from "../admin/seq.ts";
import { postJson, type WriteRequest } from "../api.ts";
import { STAY_OPEN } from "../components/dialog.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import { useSignal } from "../signal.ts";
import { site, streamState } from "../stream.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import { parsePortals, PortalsField, TargetField } from "./iscsi.tsx";
import { NfsVersion } from "./nfs-version.tsx";

type StorageType = "local" | "shared" | "nfs" | "iscsi" | "block" | "cephfs" | "rbd";
const MAX_NAMES = 20;
const CEPH_MONITOR_PORT = 6789;

const FIELDS = {
  name: ["storage domain name", "name-taken:Domain"],
  portals: ["portal", "address"],
  target: ["iSCSI target", "why:iscsi-login-failed"],
  user: ["CHAP user"],
  luns: ["lun"],
  path: ["directory", "nfs", "NFS server", "NFS path", "Ceph path"],
  monitors: ["monitor"],
  client: ["ceph client"],
  fileSystem: ["ceph file system"],
  pool: ["rbd pool"],
  image: ["rbd image"],
};

/** Returns the definition of the domain, which is `null` while it is incomplete, and a function that renders its fields. */
function useDomainForm(isImport: boolean) {
  const catalog = useCatalog();
  const texts = catalog.domains;
  const empty = { name: "", path: "", version: "", luns: "", portals: "", target: "", user: "", password: "" };
  const emptyCeph = { monitors: "", client: "", cephKey: "", fileSystem: "", pool: "", image: "" };
  const [draft, bind] = useDraft<typeof empty & typeof emptyCeph & { kind: StorageType }>({
    ...empty,
    ...emptyCeph,
    kind: isImport ? "nfs" : "local",
  });
  const connectedHostName = useSignal(streamState, (it) => it.host);
  const host = useSignal(site, ({ hosts }) => [...hosts.values()].find((it) => it.name === connectedHostName)?.id);
  const { kind, password } = draft;
  const [name, target, user] = [draft.name.trim(), draft.target.trim(), draft.user.trim()];
  // A trailing slash is dropped, except that of an NFS server's root export.
  const path = draft.path.trim().replace(/(?<=[^:/])\/+$/, "");
  const [luns, portals] = [splitList(draft.luns), parsePortals(draft.portals)];
  const isIscsi = kind === "iscsi";
  const isBlock = isIscsi || kind === "block";
  const isCeph = kind === "cephfs" || kind === "rbd";
  const ceph = { monitors: parsePortals(draft.monitors, CEPH_MONITOR_PORT), client: draft.client.trim().replace(/^client\./, "") };
  const [fileSystem, pool, image, cephKey] = [draft.fileSystem.trim(), draft.pool.trim(), draft.image.trim(), draft.cephKey.trim()];
  const place = {
    local: { local: { host, path } },
    shared: { shared: { path } },
    nfs: { nfs: { export: path, version: draft.version || null } },
    block: { block: { luns, iscsi: null } },
    iscsi: { block: { luns, iscsi: { portal: portals.join(","), target, user: user || null } } },
    cephfs: { cephfs: { ceph, file_system: fileSystem, path: path || "/" } },
    rbd: { rbd: { ceph, pool, image } },
  }[kind];
  const hasLocation = isCeph
    ? ceph.monitors.length > 0 && ceph.client && cephKey && (kind === "rbd" ? pool && image : fileSystem)
    : (isBlock ? luns.length > 0 : path) && (!isIscsi || (portals.length > 0 && target && !user === !password));
  const isComplete = name && hasLocation;
  const newLunsHelp = isIscsi ? catalog.storage.iscsiLunsMean : catalog.storage.lunsMean;
  const fields = (errorOf: ErrorOf<keyof typeof FIELDS>) => (
    <>
      <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />
      <Choice
        label={catalog.storage.kind}
        {...bind("kind")}
        options={[
          ["local", `${catalog.storage.local} (${connectedHostName})`],
          ["shared", catalog.storage.shared],
          ["nfs", "NFS"],
          ["iscsi", "iSCSI"],
          ["block", catalog.storage.block],
          ["cephfs", "CephFS"],
          ["rbd", "Ceph RBD"],
        ]}
      />
      {isIscsi && (
        <>
          <PortalsField {...bind("portals")} errorMessage={errorOf("portals")} />
          <TargetField portal={portals[0]} {...bind("target")} errorMessage={errorOf("target")} />
          <div className="side-by-side">
            <Field label={catalog.storage.chapUser} {...bind("user")} errorMessage={errorOf("user")} />
            <Field
              label={catalog.storage.chapPassword}
              {...bind("password")}
              type="password"
              autoComplete="new-password"
              isRequired={user !== ""}
            />
          </div>
        </>
      )}
      {isCeph && (
        <>
          <Field label={texts.monitors} {...bind("monitors")} help={texts.monitorsHelp} errorMessage={errorOf("monitors")} isRequired />
          <div className="side-by-side">
            <Field label={texts.cephClient} {...bind("client")} errorMessage={errorOf("client")} isRequired />
            <Field label={texts.cephKey} {...bind("cephKey")} type="password" autoComplete="new-password" isRequired />
          </div>
        </>
      )}
      {kind === "cephfs" && <Field label={texts.fileSystem} {...bind("fileSystem")} errorMessage={errorOf("fileSystem")} isRequired />}
      {kind === "rbd" ? (
        <>
          <Field label={texts.rbdPool} {...bind("pool")} errorMessage={errorOf("pool")} isRequired />
          <Field label={texts.rbdImage} {...bind("image")} help={texts.rbdImageHelp} errorMessage={errorOf("image")} isRequired />
        </>
      ) : isBlock ? (
        <Field
          label={catalog.storage.luns}
          {...bind("luns")}
          help={isImport ? texts.importLunsHelp : newLunsHelp}
          errorMessage={errorOf("luns")}
          isRequired
        />
      ) : (
        <Field
          label={catalog.storage.path}
          {...bind("path")}
          help={texts.pathHelp[kind]}
          errorMessage={errorOf("path")}
          isRequired={!isCeph}
        />
      )}
      {kind === "nfs" && <NfsVersion {...bind("version")} />}
    </>
  );
  const secret = isCeph ? { password: cephKey } : isIscsi && user ? { password } : {};
  return { domain: isComplete ? { name, place, ...secret } : null, fields };
}

export function CreateDomainDialog(dialogProps: DialogBaseProps) {
  const { domain, fields } = useDomainForm(false);
  return (
    <FormDialog {...dialogProps} request={domain && { method: "POST", path: "/v1/storage", body: domain }} fields={FIELDS}>
      {fields}
    </FormDialog>
  );
}

type DomainContents = Schema<"DomainFound">;

/** The dry run mounts the storage or logs in to it, so it is a step of its own, and does not run while the user types. */
export function ImportDomainDialog(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.domains;
  const { domain, fields } = useDomainForm(true);
  const [scan, setScan] = useState<{ domainJson: string; contents: DomainContents; force: boolean } | null>(null);
  const currentScan = scan?.domainJson === JSON.stringify(domain) ? scan : null;
  const send = async ({ path, body }: WriteRequest) => {
    const contents = await postJson<DomainContents>(path, { ...body, dry_run: currentScan === null });
    if (currentScan) refreshLists();
    else setScan({ domainJson: JSON.stringify(domain), contents, force: false });
    return currentScan ? null : STAY_OPEN;
  };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={currentScan ? texts.importNow : texts.scan}
      isDestructive={currentScan?.force === true}
      request={domain && { method: "POST", path: "/v1/storage-imports", body: { domain, force: currentScan?.force === true } }}
      skipDryRun
      fields={FIELDS}
      send={send}
    >
      {(errorOf) => (
        <>
          {fields(errorOf)}
          {currentScan ? (
            <ScanResult {...currentScan} setForce={(force) => setScan({ ...currentScan, force })} />
          ) : (
            <p className="aside">{texts.scanHelp}</p>
          )}
        </>
      )}
    </FormDialog>
  );
}

function ScanResult({ contents, force, setForce }: { contents: DomainContents; force: boolean; setForce: (force: boolean) => void }) {
  const catalog = useCatalog();
  const texts = catalog.domains;
  const container = useRef<HTMLDivElement>(null);
  useEffect(() => container.current?.focus(), []);
  const truncatedList = (names: string[]) =>
    [...names.slice(0, MAX_NAMES), ...(names.length > MAX_NAMES ? [catalog.more(names.length - MAX_NAMES)] : [])].join(", ") ||
    catalog.none;
  return (
    <div ref={container} className="result" role="group" aria-label={texts.contents} tabIndex={-1}>
      <h3>{texts.contents}</h3>
      <Facts
        entries={[
          [texts.formerName, `${contents.name}${contents.of_ovirt ? " (oVirt)" : ""}`],
          [catalog.vms, truncatedList(contents.vms)],
          [catalog.storage.templates, truncatedList(contents.templates)],
          [catalog.storage.disks, contents.disks],
          [catalog.storage.snapshots, contents.snapshots],
        ]}
      />
      {contents.notes.map((note, index) => (
        <p key={index}>{reasonText(note, catalog)}</p>
      ))}
      <p className="aside">
        {texts.importHelp} {contents.of_ovirt && texts.ovirtHelp}
      </p>
      {contents.attached_elsewhere && <p className="banner">{texts.stillAttached}</p>}
      {(contents.attached_elsewhere || contents.of_ovirt) && (
        <Checkbox
          label={texts.force}
          value={force}
          change={setForce}
          help={`${texts.forceImportHelp} ${contents.of_ovirt ? texts.forceOvirtHelp : ""}`}
        />
      )}
    </div>
  );
}
