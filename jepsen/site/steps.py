"""Executes the lines of a script. Any subset of a script's lines after the first is a valid script."""

import generated
import round_trips
import teardown
from session import Session
from tenants import TENANTS


def replace_host(session: Session, host: str) -> bool:
    session.faults.avoid(host)
    if session.command("root", f"host maintenance {host} --wait --timeout 5s").is_accepted:
        session.command("root", f"host delete {host}")
    if is_removed := not session.view.find("hosts", host):
        session.faults.reinstall(host)
    else:
        session.require(f"host activate {host} --no-wait")
    session.faults.wait_for_voters()
    session.view = session.settle()
    return is_removed


def execute_step(session: Session, line: str) -> bool:
    """Returns False if the step certainly had no effect."""
    if session.faults.fault and session.faults.fault.done():
        session.faults.heal()
        session.view = session.settle()
    match line.split():
        case ["site", "projects" | "clusters" as tenancy]:
            session.create_site(tenancy)
        case ["fault", kind, host, delay_s, duration_s]:
            session.faults.start(kind, host, float(delay_s), float(duration_s))
            session.statistics.count(f"fault {kind}", True)
        case ["replace", host]:
            session.statistics.count("replace", replace_host(session, host))
        case ["guest", "write" | "zero" | "discard" as kind, vm, device, sector, count]:
            outcome = session.guest_request(kind, vm, device, int(sector), int(count))
            session.statistics.count(f"guest {kind}", outcome.is_accepted)
            return not outcome.is_rejected
        case ["generated", kind, seed]:
            session.statistics.count(kind, generated.submit(session, kind, seed))
        case ["audit"]:
            session.audit()
            generated.check(session)
        case ["teardown"]:
            generated.check(session)
            teardown.run(session)
        case [actor, "round-trip", kind, *words]:
            session.statistics.count(f"round-trip {kind}", round_trips.run(session, actor, [kind, *words]))
        case [actor, _, *_] if actor.partition("@")[0] in ("root", *TENANTS):
            return not session.command(actor, line.split(maxsplit=1)[1]).is_rejected
        case _:
            raise ValueError(f"`{line}` is not a step; see jepsen/README.md")
    return True
