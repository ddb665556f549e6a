// The NIC profiles of a physical network, and the dialog that creates and edits them.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { DeleteDialog } from "./dialogs.tsx";
import { DEFAULT_PROFILE, networkApiPath, NIC_FILTERS, type NicProfile, type PhysicalNetwork } from "./networks.ts";
import { formatRanges, parseTrunk } from "./syntax.ts";

/** The API's defaults. */
const NEW_PROFILE: NicProfile = { filter: "mac", trunk: [] };

const profileApiPath = (network: string, profile: string) => `${networkApiPath(network)}/profiles/${encodeURIComponent(profile)}`;

export function Profiles({ network }: { network: PhysicalNetwork }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [dialogFor, setDialogFor] = useState<{ set: string | null } | { remove: string } | null>(null);
  const close = () => setDialogFor(null);
  return (
    <Section
      title={texts.profiles}
      beside={
        <ActionButton hideIfDenied variant="link" isInline onClick={() => setDialogFor({ set: null })}>
          {texts.createProfile}
        </ActionButton>
      }
    >
      <ul className="entries profiles">
        {Object.entries(network.profiles).map(([name, { filter, trunk }]) => (
          <li key={name}>
            <strong>{name}</strong>
            <span>{texts.filters[filter]}</span>
            <span>{trunk.length > 0 && `${texts.trunk}: ${formatRanges(trunk)}`}</span>
            <div>
              <ActionButton
                hideIfDenied
                variant="plain"
                icon={<EditIcon />}
                aria-label={catalog.actions.changeOf(name)}
                onClick={() => setDialogFor({ set: name })}
              />
              {name !== DEFAULT_PROFILE && (
                <ActionButton
                  hideIfDenied
                  variant="plain"
                  icon={<RemoveIcon />}
                  aria-label={catalog.actions.did(texts.delete, name)}
                  onClick={() => setDialogFor({ remove: name })}
                />
              )}
            </div>
          </li>
        ))}
      </ul>
      {dialogFor &&
        ("set" in dialogFor ? (
          <ProfileDialog network={network} profile={dialogFor.set} close={close} />
        ) : (
          <DeleteDialog
            name={dialogFor.remove}
            writeRequest={{ method: "DELETE", path: profileApiPath(network.name, dialogFor.remove) }}
            command={`quorate network profile delete ${shellQuote(network.name)} ${shellQuote(dialogFor.remove)}`}
            warning={texts.deleteProfileWarning}
            close={close}
          />
        ))}
    </Section>
  );
}

/** Creates a profile if `profile` is `null`. */
function ProfileDialog({ network, profile, close }: { network: PhysicalNetwork; profile: string | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [profiles] = useState(new Map(Object.entries(network.profiles)));
  const initial = profiles.get(profile ?? "") ?? NEW_PROFILE;
  const [typedName, setName] = useState("");
  const [filter, setFilter] = useState(initial.filter);
  const [trunkText, setTrunkText] = useState(formatRanges(initial.trunk));
  const name = profile ?? typedName.trim();
  // The request also edits, so creating a profile with an existing name would change the filter of running guests.
  const isNameTaken = profile === null && profiles.has(name);
  const trunk = parseTrunk(trunkText);
  const body = {
    ...(filter !== initial.filter && { filter }),
    ...(trunk && formatRanges(trunk) !== formatRanges(initial.trunk) && { trunk }),
  };
  const writeRequest: WriteRequest = { method: "PUT", path: profileApiPath(network.name, name), body };
  const isComplete = trunk !== null && (profile === null ? name !== "" && !isNameTaken : Object.keys(body).length > 0);
  const { error } = useDryRun(isComplete ? writeRequest : null);
  const does = profile === null ? catalog.actions.create : catalog.actions.save;
  const command = [
    `quorate network profile set ${shellQuote(network.name)} ${shellQuote(name || "NAME")}`,
    ...(body.filter ? [`--filter ${body.filter}`] : []),
    ...(body.trunk ? [`--trunk ${formatRanges(body.trunk, ",") || "none"}`] : []),
  ];
  return (
    <Dialog
      title={profile === null ? texts.createProfile : catalog.actions.changeOf(name)}
      does={does}
      isReady={isComplete && !error}
      command={command.join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(does, name)))}
      close={close}
    >
      {profile === null ? (
        <Field label={catalog.columns.name} value={typedName} change={setName} syntaxError={isNameTaken && texts.profileExists} autoFocus />
      ) : (
        <p className="aside">{texts.appliesImmediately}</p>
      )}
      <Choice label={texts.filter} value={filter} change={setFilter} of={NIC_FILTERS.map((it) => [it, texts.filters[it]] as const)} />
      <p className="aside">{texts.filterHelp[filter]}</p>
      {network.vlan === null && (
        <Field
          label={texts.trunk}
          value={trunkText}
          change={setTrunkText}
          means={texts.trunkHelp}
          syntaxError={trunk === null && texts.trunkSyntax}
        />
      )}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}
