// The menu of a list entry whose actions all require the admin role on the site.

import type { ComponentProps } from "react";
import { useSession } from "../session.ts";
import { RowMenu } from "../storage/dialogs.tsx";

export function AdminMenu(props: ComponentProps<typeof RowMenu>) {
  return useSession().purpose === "admin" ? <RowMenu {...props} /> : null;
}
