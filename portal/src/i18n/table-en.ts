// English texts for tables and bulk actions.

export const tableInEnglish = {
  search: "Search",
  searchIn: (list: string) => `Search: ${list}`,
  filterBy: (column: string) => `Filter: ${column}`,
  anyValue: (column: string) => `${column}: all`,
  sortBy: "Sort by",
  columns: "Columns",
  detailsOf: (name: string) => `Details of ${name}`,
  range: (first: string, last: string, total: string) => `${first}–${last} of ${total}`,
  firstPage: "First page",
  previousPage: "Previous page",
  nextPage: "Next page",
  lastPage: "Last page",
  bulkTitle: (what: string, count: number) => `${what} ${count.toLocaleString("en")} ${count === 1 ? "item" : "items"}?`,
  vms: {
    tag: "Tag",
    addTags: "Tags to add",
    removeTags: "Tags to remove",
    snapshot: "Snapshot",
    backUp: "Back up",
    noRepository: "There is no backup repository. Create one on the Backups page first.",
    guestOs: "Operating system",
  },
};

export type TableCatalog = typeof tableInEnglish;
