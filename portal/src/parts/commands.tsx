// The CLI commands that are equivalent to the portal's actions.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Popover } from "@patternfly/react-core/dist/esm/components/Popover";
import { useWords } from "../words/index.ts";
import { Command } from "./command.tsx";

export function Commands({ of }: { of: readonly (readonly [what: string, line: string])[] }) {
  const words = useWords();
  const list = (
    <dl className="commands">
      {of.map(([what, line]) => (
        <div key={line}>
          <dt>{what}</dt>
          <dd>
            <Command line={line} />
          </dd>
        </div>
      ))}
    </dl>
  );
  return (
    <Popover
      aria-label={words.commands}
      headerContent={words.commands}
      bodyContent={list}
      position="bottom-end"
      maxWidth="32rem"
      minWidth="0"
    >
      <Button variant="secondary" size="sm">
        {words.commands}
      </Button>
    </Popover>
  );
}
