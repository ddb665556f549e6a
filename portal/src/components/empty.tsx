// The empty state of a page: the first step and its CLI command.

import type { ReactNode } from "react";
import { Command, TextWithCommands } from "./command.tsx";

export function Empty({ title, text, command, children }: { title: string; text: string; command?: string; children?: ReactNode }) {
  return (
    <div className="empty">
      <h2>{title}</h2>
      <p>
        <TextWithCommands text={text} />
      </p>
      {command !== undefined && <Command line={command} />}
      {children}
    </div>
  );
}
