// Korean texts for tables and bulk actions.

import type { TableCatalog } from "./table-en.ts";

export const tableInKorean: TableCatalog = {
  search: "검색",
  searchIn: (list) => `검색: ${list}`,
  filterBy: (column) => `필터: ${column}`,
  anyValue: (column) => `${column}: 전체`,
  sortBy: "정렬 기준",
  columns: "열",
  detailsOf: (name) => `${name} 세부 정보`,
  range: (first, last, total) => `${total}개 중 ${first}–${last}`,
  firstPage: "첫 페이지",
  previousPage: "이전 페이지",
  nextPage: "다음 페이지",
  lastPage: "마지막 페이지",
  bulkTitle: (what, count) => `항목 ${count.toLocaleString("ko")}개를 ${what}하시겠습니까?`,
  vms: {
    tag: "태그 지정",
    addTags: "추가할 태그",
    removeTags: "제거할 태그",
    snapshot: "스냅샷 생성",
    backUp: "백업",
    noRepository: "백업 저장소가 없습니다. 먼저 백업 페이지에서 저장소를 만드세요.",
    guestOs: "운영 체제",
  },
};
