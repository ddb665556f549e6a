// Types for the translations of events and messages.

import type { ReactNode } from "react";

export interface EventContext {
  /** The VM and the host that the event is about, as links. */
  vm: ReactNode;
  host: ReactNode;
  /** The name of the cluster that the event is about. */
  cluster: string;
  /** The name of the first object of this kind in the host's sentence, or empty. */
  nameOf: (noun: string) => string;
  /** Whether the event created its object; `null` if unknown. */
  isNew: boolean | null;
  /** For a failed request: its caller, and its action in English. */
  request: () => { caller: ReactNode; action: string };
  projectOf: (field: string) => string;
  clusterOf: (field: string) => string;
  hostOf: (field: string) => ReactNode;
  /** An event field as text, or a nested one such as `definition.name`. Empty if the field is absent. */
  text: (field: string) => string;
  /** A field that counts MiB, formatted in a suitable unit. */
  mib: (field: string) => string;
  /** The variant name of an enum field: `Stopped` for `{"Stopped": "shutdown"}`. */
  variantName: (field: string) => string;
  /** For a role event: the user or group, the role and its scope. */
  binding: () => string;
  /** For a host's network status: the failed networks, those without a link, and the unreachable hosts. Each may be empty. */
  overlay: () => { errors: string; noLink: string; unreachable: string };
}

export type EventFormatter = (eventContext: EventContext) => ReactNode;

/** Translations by host message code. */
export type MessageCatalog = Readonly<Record<string, ((params: Params) => string) | undefined>>;

/** The parameters of a message or an error. */
type Params = Readonly<Record<ParamName, string>>;
type ParamName =
  | "at"
  | "active"
  | "address"
  | "disks"
  | "chain"
  | "cluster"
  | "image"
  | "configured"
  | "count"
  | "critical"
  | "current"
  | "days"
  | "device"
  | "directory"
  | "disk"
  | "domains"
  | "expected"
  | "field"
  | "files"
  | "free"
  | "free_mib"
  | "heartbeat_ms"
  | "here"
  | "holder"
  | "host"
  | "labels"
  | "hosts"
  | "job"
  | "key"
  | "known"
  | "leader"
  | "limit"
  | "mac"
  | "map"
  | "name"
  | "network"
  | "nic"
  | "object"
  | "noun"
  | "outlook"
  | "path"
  | "peers"
  | "place"
  | "pool"
  | "port"
  | "recorded"
  | "repository"
  | "requested"
  | "resource"
  | "role"
  | "round_trip_ms"
  | "route"
  | "seq"
  | "storage"
  | "subject"
  | "subnet"
  | "there"
  | "available_mib"
  | "total_mib"
  | "up"
  | "used"
  | "vm"
  | "vms"
  | "objects"
  | "voters"
  | "wait_s"
  | "webhook"
  | "task"
  | "why"
  | "wrong";
