/** Whether the portal may link to this host. A witness, which has no vCPUs, must not receive a user's credentials. */
export function acceptsSignIn(host: { status: string; vcpus: number }): boolean {
  const isWitness = host.vcpus === 0;
  return host.status === "Up" && !isWitness;
}
