// Machine types (`common/guest/src/machine.rs`).

export const NEWEST_VERSION = 3;

/** Returns the type that `machine` can be upgraded to. */
export const upgradeOf = (machine: string): string | undefined =>
  machine !== "q-direct-1" && NEWEST_VERSION > Number(machine.slice(-1)) ? `${machine.slice(0, -1)}${NEWEST_VERSION}` : undefined;
