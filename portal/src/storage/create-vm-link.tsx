// The link from a template or an image to the form for a new VM, with that source selected.

import { Link } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { pointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";

export function CreateVmLink({ source, id, name }: { source: "template" | "iso" | "image"; id: string; name: string }) {
  const text = useCatalog().actions.createVm;
  const { purpose, can_create_vms } = useSession();
  if ((purpose !== "admin" && !can_create_vms) || pointInTime !== null) return null;
  return (
    <Link href={`/new-vm?${source}=${id}`} className="row-link" aria-label={`${text}: ${name}`}>
      {text}
    </Link>
  );
}
