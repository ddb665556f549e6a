// The ranges from which floating IP addresses are allocated, at most one for each physical network.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { DeleteDialog } from "./dialogs.tsx";
import { FLOATING_RANGES_API_PATH, type FloatingRange, floatingRangeApiPath, INBOUND_PAGE } from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { AddressUsage } from "./status.tsx";
import { parseIpv4, parseIpv4Subnet } from "./syntax.ts";

/** The range on the page of a physical network. */
export function NetworkFloatingRange({ network }: { network: string }) {
  const { value, error } = useItem<FloatingRange[]>(FLOATING_RANGES_API_PATH);
  const ranges = { value: value?.filter((range) => range.network === network) ?? null, error };
  return <FloatingRanges ranges={ranges} networks={[network]} isOnNetworkPage />;
}

interface Props {
  ranges: { value: FloatingRange[] | null; error: Error | null };
  /** The names of the physical networks. */
  networks: readonly string[];
  isOnNetworkPage?: boolean;
}

export function FloatingRanges({ ranges, networks, isOnNetworkPage = false }: Props) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [dialogFor, setDialogFor] = useState<{ set: FloatingRange | null } | { remove: string } | null>(null);
  const close = () => setDialogFor(null);
  const withoutRange = networks.filter((name) => ranges.value?.every(({ network }) => network !== name));
  return (
    <Section
      title={isOnNetworkPage ? texts.range : texts.ranges}
      beside={
        withoutRange.length > 0 && (
          <ActionButton hideIfDenied variant="link" isInline onClick={() => setDialogFor({ set: null })}>
            {texts.addRange}
          </ActionButton>
        )
      }
    >
      <div className="floating-ranges">
        <Entries of={ranges} none={texts.noRanges} text={({ network }) => network}>
          {(range) => (
            <li key={range.network}>
              {isOnNetworkPage ? (
                <Link href={INBOUND_PAGE}>{texts.floatingIps}</Link>
              ) : (
                <Link href={networkPage(range.network)}>{range.network}</Link>
              )}
              <span>
                {range.first}-{range.last}
                <small>{texts.rangeSubnet(range.subnet, range.gateway)}</small>
              </span>
              <AddressUsage of={range} />
              <div>
                <ActionButton
                  hideIfDenied
                  variant="plain"
                  icon={<EditIcon />}
                  aria-label={catalog.actions.changeOf(texts.rangeOf(range.network))}
                  onClick={() => setDialogFor({ set: range })}
                />
                <ActionButton
                  hideIfDenied
                  variant="plain"
                  icon={<RemoveIcon />}
                  aria-label={catalog.actions.did(catalog.networks.delete, texts.rangeOf(range.network))}
                  onClick={() => setDialogFor({ remove: range.network })}
                />
              </div>
            </li>
          )}
        </Entries>
      </div>
      {dialogFor &&
        ("set" in dialogFor ? (
          <RangeDialog edited={dialogFor.set} networks={withoutRange} close={close} />
        ) : (
          <DeleteDialog
            name={texts.rangeOf(dialogFor.remove)}
            writeRequest={{ method: "DELETE", path: floatingRangeApiPath(dialogFor.remove) }}
            command={`quorate network floating range delete ${shellQuote(dialogFor.remove)}`}
            warning={texts.deleteRangeWarning}
            close={close}
          />
        ))}
    </Section>
  );
}

function RangeDialog({ edited, networks, close }: { edited: FloatingRange | null; networks: readonly string[]; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [choices] = useState(networks);
  const [network, setNetwork] = useState(edited?.network ?? choices[0] ?? "");
  const initial = { subnet: edited?.subnet ?? "", gateway: edited?.gateway ?? "", first: edited?.first ?? "", last: edited?.last ?? "" };
  const [draft, setDraft] = useState(initial);
  const body = {
    subnet: parseIpv4Subnet(draft.subnet),
    gateway: parseIpv4(draft.gateway),
    first: parseIpv4(draft.first),
    last: parseIpv4(draft.last),
  };
  const isMalformed = (field: keyof typeof draft) => draft[field].trim() !== "" && body[field] === null;
  const bind = (field: keyof typeof draft) => ({
    value: draft[field],
    change: (value: string) => setDraft({ ...draft, [field]: value }),
    syntaxError: isMalformed(field) && (field === "subnet" ? texts.subnetSyntax : texts.ipSyntax),
  });
  const { subnet, gateway, first, last } = body;
  const isComplete = subnet !== null && first !== null && last !== null && !isMalformed("gateway");
  const writeRequest: WriteRequest = { method: "PUT", path: floatingRangeApiPath(network), body };
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const title = edited ? catalog.actions.changeOf(texts.rangeOf(network)) : texts.addRange;
  const command = [
    `quorate network floating range set ${shellQuote(network)} ${first ?? "FIRST"}-${last ?? "LAST"}`,
    `--subnet ${subnet ?? "CIDR"} --gateway ${gateway ?? "none"}`,
  ];
  return (
    <Dialog
      title={title}
      does={edited ? catalog.actions.save : texts.add}
      isReady={isComplete && !dryRun.error}
      command={command.join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      <p className="aside">{texts.rangeHelp}</p>
      {!edited && <Choice label={catalog.networks.network} value={network} change={setNetwork} of={choices.map((it) => [it, it])} />}
      <div className="side-by-side">
        <Field label={catalog.networks.subnet} {...bind("subnet")} autoFocus />
        <Field label={catalog.networks.gateway} {...bind("gateway")} placeholder={catalog.none} means={texts.gatewayHelp} />
      </div>
      <div className="side-by-side">
        <Field label={texts.firstAddress} {...bind("first")} />
        <Field label={texts.lastAddress} {...bind("last")} />
      </div>
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}
