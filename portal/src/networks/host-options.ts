// The API has the bond and route options beside a host's configuration. The portal keeps them in each interface, so that an
// edit moves them together with its addresses.

import type { Schema } from "../schemas.ts";
import type { HostConfig, HostInterface } from "./host-config.ts";

type ApiConfig = Schema<"HostNetworkConfig">;

const isSet = (value: unknown) => value !== null && value !== undefined && value !== false && !isEmpty(value);
const isEmpty = (value: unknown) => typeof value === "object" && value !== null && Object.keys(value).length === 0;

/** Omits the fields that have their defaults, so that equal definitions compare equal. */
export const withoutDefaults = <T extends object>(fields: T) =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => isSet(value))) as { [F in keyof T]?: NonNullable<T[F]> };

export function mergeInterfaceOptions(config: ApiConfig, options: Schema<"HostNetworkOptions"> = { interfaces: {} }): HostConfig {
  const byName = new Map(Object.entries(options.interfaces));
  const entries = Object.entries(config.interfaces).map(([name, definition]): [string, HostInterface] => {
    const interfaceOptions = byName.get(name);
    if (!interfaceOptions) return [name, definition];
    const routes = definition.routes.map(
      (route) => interfaceOptions.route_metrics.find(({ to, via }) => to === route.to && via === route.via) ?? route,
    );
    return [
      name,
      {
        ...definition,
        routes,
        ...withoutDefaults({
          bond: withoutDefaults(interfaceOptions.bond),
          metric: interfaceOptions.metric,
          onlink: interfaceOptions.onlink,
        }),
      },
    ];
  });
  return { interfaces: Object.fromEntries(entries) };
}

export function splitInterfaceOptions({ interfaces }: HostConfig) {
  const parts = Object.entries(interfaces).map(([name, { bond, metric, onlink, routes, ...rest }]) => ({
    name,
    definition: { ...rest, routes: routes.map(({ to, via }) => ({ to, via })) },
    options: withoutDefaults({ bond, metric, onlink, route_metrics: routes.filter((route) => route.metric !== undefined) }),
  }));
  return {
    config: { interfaces: Object.fromEntries(parts.map((it) => [it.name, it.definition])) },
    options: { interfaces: Object.fromEntries(parts.filter((it) => !isEmpty(it.options)).map((it) => [it.name, it.options])) },
  };
}

/** The fields of a request that replaces `base` with `config`. */
export function networkChangeBody(base: HostConfig, config: HostConfig) {
  const [before, after] = [splitInterfaceOptions(base), splitInterfaceOptions(config)];
  return { config: after.config, expected: before.config, options: after.options, expected_options: before.options };
}
