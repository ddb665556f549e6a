// The position in a list of several pages, and the buttons that change it.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import FirstIcon from "@patternfly/react-icons/dist/esm/icons/angle-double-left-icon";
import LastIcon from "@patternfly/react-icons/dist/esm/icons/angle-double-right-icon";
import PreviousIcon from "@patternfly/react-icons/dist/esm/icons/angle-left-icon";
import NextIcon from "@patternfly/react-icons/dist/esm/icons/angle-right-icon";
import type { ReactNode } from "react";
import { useFormat } from "../../format.ts";
import { useCatalog } from "../../i18n/index.ts";
import { lastPageOf } from "./list-query.ts";

export function Pager({
  page,
  pageSize,
  total,
  onPageChange,
}: {
  page: number;
  pageSize: number;
  total: number;
  onPageChange: (page: number) => void;
}) {
  const texts = useCatalog().table;
  const { number } = useFormat();
  const lastPage = lastPageOf(total, pageSize);
  if (lastPage === 0) return null;
  const button = (label: string, icon: ReactNode, target: number) => (
    <Button
      variant="plain"
      size="sm"
      icon={icon}
      aria-label={label}
      isAriaDisabled={target === page}
      onClick={() => onPageChange(target)}
    />
  );
  return (
    <div className="pager">
      <span role="status">{texts.range(number(page * pageSize + 1), number(Math.min(total, (page + 1) * pageSize)), number(total))}</span>
      {button(texts.firstPage, <FirstIcon />, 0)}
      {button(texts.previousPage, <PreviousIcon />, Math.max(0, page - 1))}
      {button(texts.nextPage, <NextIcon />, Math.min(lastPage, page + 1))}
      {button(texts.lastPage, <LastIcon />, lastPage)}
    </div>
  );
}
