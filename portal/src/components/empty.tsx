// The empty state of a page: the first step and its CLI command.

import { Command, Sentence } from "./command.tsx";

export function Empty({ title, text, command }: { title: string; text: string; command?: string }) {
  return (
    <div className="empty">
      <h2>{title}</h2>
      <p>
        <Sentence text={text} />
      </p>
      {command !== undefined && <Command line={command} />}
    </div>
  );
}
