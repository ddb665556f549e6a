// Machine types (`guest/src/machine.rs`), and whether the site supports version 2.

import { useEffect, useState } from "react";
import { read } from "./api.ts";
import { useSeesSite } from "./session.ts";

const VERSION_2_LEVEL = 12;
const VERSION_2: Readonly<Record<string, string>> = { "q-uefi-1": "q-uefi-2", "q-bios-1": "q-bios-2" };

/** Returns the type that `machine` can be upgraded to on this site. Without access to the site's status, there is none. */
export function useUpgrade(machine: string): string | undefined {
  const [level, setLevel] = useState(0);
  const isRead = useSeesSite();
  useEffect(() => {
    const stop = new AbortController();
    // If the request fails, version 1 still works.
    if (isRead)
      read<{ member: { feature_level: number } | null }>("/v1/status", stop.signal).then(
        ({ member }) => setLevel(member?.feature_level ?? 0),
        () => undefined,
      );
    return () => stop.abort();
  }, [isRead]);
  return level >= VERSION_2_LEVEL ? VERSION_2[machine] : undefined;
}
