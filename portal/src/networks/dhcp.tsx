// The DHCP options of an overlay network.

import { useState } from "react";
import { splitList } from "../admin/draft.ts";
import { Choice, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { useOnOffOptions } from "./dialogs.tsx";
import { networkApiPath, type OverlayNetwork } from "./networks.ts";

type Options = Schema<"DhcpOptions">;

function draftOf(options: Options) {
  return {
    dnsServers: options.dns_servers?.join(", ") ?? "",
    searchDomains: options.search_domains?.join(", ") ?? "",
    ntpServers: options.ntp_servers?.join(", ") ?? "",
    routes: options.routes?.join(", ") ?? "",
    bootServer: options.boot_server ?? "",
    bootFile: options.boot_file ?? "",
    uefiBootFile: options.uefi_boot_file ?? "",
  };
}

type Draft = ReturnType<typeof draftOf>;

export function DhcpOptions({ network }: { network: OverlayNetwork }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const path = `${networkApiPath(network.name)}/dhcp`;
  const { value } = useLiveResource<Options>(path);
  if (!value) return null;
  const { dnsServers, ...otherOptions } = draftOf(value);
  const specified = (Object.entries(otherOptions) as [keyof typeof otherOptions, string][]).filter(([, text]) => text !== "");
  return (
    <Section
      title={texts.dhcp}
      headerActions={<DialogButton text={texts.editDhcp} dialog={(props) => <DhcpDialog {...props} path={path} current={value} />} />}
    >
      <Facts
        entries={[
          [texts.dnsServers, dnsServers || network.gateway],
          [texts.defaultRoute, network.nat && value.default_route ? texts.on : texts.off],
          ...specified.map(([field, text]): [string, string] => [texts[field], text]),
        ]}
      />
    </Section>
  );
}

function DhcpDialog({ path, current, ...dialogProps }: DialogBaseProps & { path: string; current: Options }) {
  const texts = useCatalog().networks;
  const [draft, setDraft] = useState(draftOf(current));
  const [defaultRoute, setDefaultRoute] = useState<"on" | "off">(current.default_route ? "on" : "off");
  const body: Options = {
    dns_servers: splitList(draft.dnsServers),
    search_domains: splitList(draft.searchDomains),
    ntp_servers: splitList(draft.ntpServers),
    default_route: defaultRoute === "on",
    routes: splitList(draft.routes).map((route) => (route.includes("/") ? route : `${route}/32`)),
    boot_server: draft.bootServer.trim() || null,
    boot_file: draft.bootFile.trim() || null,
    uefi_boot_file: draft.uefiBootFile.trim() || null,
  };
  const field = (name: keyof Draft) => (
    <Field label={texts[name]} value={draft[name]} change={(text) => setDraft({ ...draft, [name]: text })} />
  );
  return (
    <FormDialog {...dialogProps} request={{ method: "PUT", path, body }}>
      <p className="aside">{texts.dhcpHelp}</p>
      <div className="side-by-side">
        {field("dnsServers")}
        {field("ntpServers")}
      </div>
      {field("searchDomains")}
      <div className="side-by-side">
        <Choice label={texts.defaultRoute} value={defaultRoute} change={setDefaultRoute} options={useOnOffOptions()} />
        {field("routes")}
      </div>
      <p className="aside">{texts.defaultRouteHelp}</p>
      {field("bootFile")}
      <div className="side-by-side">
        {field("uefiBootFile")}
        {field("bootServer")}
      </div>
    </FormDialog>
  );
}
