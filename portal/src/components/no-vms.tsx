// The empty state of a site without VMs, with links to the first steps.

import { Link } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { pointInTime } from "../point-in-time.ts";
import { useCanViewSite, useSession } from "../session.ts";
import { Empty } from "./empty.tsx";

export function NoVms() {
  const catalog = useCatalog();
  const { purpose, can_create_vms } = useSession();
  const mayCreate = (purpose === "admin" || can_create_vms === true) && pointInTime === null;
  const canViewSite = useCanViewSite();
  return (
    <Empty title={catalog.noVms} text={catalog.firstVm}>
      <p className="first-steps">
        {mayCreate && <Link href="/new-vm">{catalog.actions.createVm}</Link>}
        {canViewSite && <Link href="/images">{catalog.goToImages}</Link>}
      </p>
    </Empty>
  );
}
