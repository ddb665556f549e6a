// The CLI commands that are equivalent to the portal's actions.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Popover } from "@patternfly/react-core/dist/esm/components/Popover";
import { useCatalog } from "../i18n/index.ts";
import { Command } from "./command.tsx";

export function Commands({ commands }: { commands: readonly (readonly [description: string, line: string])[] }) {
  const catalog = useCatalog();
  const list = (
    <dl className="commands">
      {commands.map(([description, line]) => (
        <div key={line}>
          <dt>{description}</dt>
          <dd>
            <Command line={line} />
          </dd>
        </div>
      ))}
    </dl>
  );
  return (
    <Popover
      aria-label={catalog.commands}
      headerContent={catalog.commands}
      bodyContent={list}
      position="bottom-end"
      maxWidth="32rem"
      minWidth="0"
    >
      <Button variant="secondary" size="sm">
        {catalog.commands}
      </Button>
    </Popover>
  );
}
