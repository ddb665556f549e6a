// The fields of an iSCSI target, with the discovery of the targets behind its portals.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { splitList } from "../admin/draft.ts";
import { ErrorText } from "../admin/error-text.tsx";
import { postJson } from "../api.ts";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";

const ISCSI_PORT = 3260;

interface FieldProps {
  value: string;
  change: (value: string) => void;
  errorMessage: string | false;
}

/** The API expects `address:port`, with an IPv6 address in brackets. */
export function parsePortals(text: string, defaultPort = ISCSI_PORT): string[] {
  return splitList(text).map((portal) => {
    if (/^(\[.*\]|[^:]*):\d+$/.test(portal)) return portal;
    return portal.includes(":") && !portal.startsWith("[") ? `[${portal}]:${defaultPort}` : `${portal}:${defaultPort}`;
  });
}

export function PortalsField(props: FieldProps) {
  const catalog = useCatalog();
  return <Field label={catalog.storage.portals} help={catalog.storage.portalsMean} isRequired {...props} />;
}

/** A text field until a discovery at `portal` has found targets, and then a list of them. */
export function TargetField({ portal, ...props }: FieldProps & { portal: string | undefined }) {
  const catalog = useCatalog();
  const [lastDiscovery, setLastDiscovery] = useState<{ portal: string | undefined; targets?: string[]; error?: Error } | null>(null);
  const [isRunning, setRunning] = useState(false);
  const { targets, error } = lastDiscovery?.portal === portal && lastDiscovery ? lastDiscovery : {};
  const discover = () => {
    setRunning(true);
    postJson<{ targets: string[] }>("/v1/iscsi-discoveries", { portal })
      .then(({ targets }) => {
        setLastDiscovery({ portal, targets });
        if (targets.length > 0 && !targets.includes(props.value)) props.change(targets.length === 1 ? (targets[0] ?? "") : "");
      })
      .catch((error: unknown) => setLastDiscovery({ portal, error: error as Error }))
      .finally(() => setRunning(false));
  };
  return (
    <>
      <Button
        variant="secondary"
        size="sm"
        className="own-width"
        isLoading={isRunning}
        isAriaDisabled={isRunning || !portal}
        onClick={discover}
      >
        {catalog.domains.discover}
      </Button>
      {error && <ErrorText error={error} />}
      {targets?.length === 0 && <p role="status">{catalog.domains.noTargets}</p>}
      {targets?.length ? (
        <>
          <Choice
            label={catalog.storage.target}
            value={props.value}
            change={props.change}
            options={[["", catalog.domains.selectTarget], ...targets.map((it) => [it, it] as const)]}
          />
          {props.errorMessage && <p className="refused">{props.errorMessage}</p>}
        </>
      ) : (
        <Field label={catalog.storage.target} isRequired {...props} />
      )}
    </>
  );
}
