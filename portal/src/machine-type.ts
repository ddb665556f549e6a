// Machine types (`common/guest/src/machine.rs`).

export const NEWEST_MACHINE_VERSION = 3;
export const HOT_PLUG_MACHINE_VERSION = "3";
export const DIRECT_BOOT_MACHINE = "q-direct-1";

/** Returns the type that `machine` can be upgraded to. */
export const upgradedMachineType = (machine: string): string | undefined =>
  machine !== DIRECT_BOOT_MACHINE && NEWEST_MACHINE_VERSION > Number(machine.slice(-1))
    ? `${machine.slice(0, -1)}${NEWEST_MACHINE_VERSION}`
    : undefined;
