// The site's API address, which moves to another host when its host fails, and the dialogs that set and delete it.

import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { Dialog } from "../components/dialog.tsx";
import { Field } from "../components/field.tsx";
import { Facts, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { acceptsSignIn } from "../hosts/sign-in-hosts.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { DeleteDialog } from "./dialogs.tsx";
import { API_ADDRESS_API_PATH, type ApiAddress, INBOUND_PAGE } from "./inbound.ts";
import { formatEndpoint, MAX_PORT, parseCount, parseIps } from "./syntax.ts";

const TONES = { active: "good", moving: "busy", failed: "bad", unassigned: "bad" } as const;
const MAX_ELIGIBLE_HOSTS = 10;
const MAX_HOST_LINKS = 3;

export function SiteApiAddress() {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const { value: address, error, isLoaded } = useLiveResource<ApiAddress | null>(API_ADDRESS_API_PATH);
  const [dialog, setDialog] = useState<"set" | "delete" | null>(null);
  const close = () => setDialog(null);
  const button = (dialogKind: "set" | "delete", text: string, label: string) => (
    <ActionButton variant="link" isInline aria-label={label} onClick={() => setDialog(dialogKind)}>
      {text}
    </ActionButton>
  );
  const buttons = (
    <span className="beside">
      {address
        ? button("set", catalog.actions.change, texts.editApiAddress)
        : isLoaded && button("set", texts.setApiAddress, texts.setApiAddress)}
      {address && button("delete", catalog.networks.delete, catalog.actions.did(catalog.networks.delete, texts.apiAddress))}
    </span>
  );
  return (
    <Section title={texts.apiAddress} headerActions={buttons}>
      {error && <RequestError error={error} />}
      {address ? <Details address={address} /> : isLoaded && <p className="aside">{texts.noApiAddress}</p>}
      {dialog === "set" && <ApiAddressDialog current={address} close={close} />}
      {dialog === "delete" && address && (
        <DeleteDialog
          name={texts.apiAddress}
          writeRequest={{ method: "DELETE", path: API_ADDRESS_API_PATH }}
          command="quorate site address delete"
          warning={texts.apiAddressWarning(address.url)}
          close={close}
        >
          <DisconnectWarning address={address} />
        </DeleteDialog>
      )}
    </Section>
  );
}

function Details({ address: { url, status, host_name, problem, eligible_hosts } }: { address: ApiAddress }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const omitted = eligible_hosts.length - MAX_ELIGIBLE_HOSTS;
  const eligible = [...eligible_hosts.slice(0, MAX_ELIGIBLE_HOSTS), ...(omitted > 0 ? [catalog.more(omitted)] : [])];
  const state = (
    <span className="state" role="status">
      <StatusIcon tone={TONES[status]} />
      {texts.apiAddressStatus[status]}
    </span>
  );
  return (
    <>
      {problem !== null && (
        <p className="banner network-problem">
          <StatusIcon tone="bad" />
          <span>
            <TextWithCommands text={capitalize(catalog.reason(problem))} />
          </span>
        </p>
      )}
      <Facts
        entries={[
          [
            "URL",
            <a key="url" href={url}>
              {url}
            </a>,
          ],
          [catalog.columns.status, state],
          [catalog.host, host_name === null ? catalog.none : <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link>],
          [texts.eligibleHosts, eligible.join(", ") || catalog.none],
        ]}
      />
    </>
  );
}

/** Warns if the page was loaded through the address, and links to the same page on the hosts' own addresses. */
function DisconnectWarning({ address }: { address: ApiAddress }) {
  const texts = useCatalog().inbound;
  const hosts = useSignal(site, (it) => it.hosts);
  if (location.hostname !== new URL(address.url).hostname) return null;
  const hostsUp = [...hosts.values()].filter(acceptsSignIn);
  return (
    <p className="banner" role="alert">
      <StatusIcon tone="bad" />
      <span>
        <strong>{texts.pageDisconnects}</strong> {texts.continueOnHost}{" "}
        {hostsUp.slice(0, MAX_HOST_LINKS).map((host) => (
          <a key={host.id} href={`https://${host.address}${INBOUND_PAGE}`}>
            {host.name}
          </a>
        ))}
      </span>
    </p>
  );
}

function ApiAddressDialog({ current, close }: { current: ApiAddress | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [ipText, setIpText] = useState(current?.ip ?? "");
  const [portText, setPortText] = useState(String(current?.port ?? ""));
  const ips = parseIps(ipText);
  const ip = ips?.length === 1 ? ips[0] : undefined;
  const port = parseCount(portText, MAX_PORT);
  const isPortMalformed = portText.trim() !== "" && port === null;
  const isComplete = ip !== undefined && !isPortMalformed && (ip !== current?.ip || port !== current.port);
  const writeRequest: WriteRequest = { method: "PUT", path: API_ADDRESS_API_PATH, body: { ip, ...(port !== null && { port }) } };
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const argument = formatEndpoint(ip ?? "IP", port);
  const title = current ? texts.editApiAddress : texts.setApiAddress;
  return (
    <Dialog
      title={title}
      submitLabel={catalog.actions.save}
      isReady={isComplete && !dryRun.error}
      command={`quorate site address set ${ip?.includes(":") ? shellQuote(argument) : argument}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      {current && <p>{texts.apiAddressWarning(current.url)}</p>}
      {current && <DisconnectWarning address={current} />}
      <div className="side-by-side">
        <Field
          label={catalog.networks.ip}
          value={ipText}
          change={setIpText}
          help={texts.apiAddressHelp}
          errorMessage={ipText.trim() !== "" && ip === undefined && texts.ipSyntax}
          autoFocus
        />
        <Field
          label={catalog.traffic.port}
          value={portText}
          change={setPortText}
          placeholder={catalog.networks.automatic}
          errorMessage={isPortMalformed && catalog.traffic.countSyntax(String(MAX_PORT))}
        />
      </div>
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}
