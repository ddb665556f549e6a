// Saves data that the page has produced as a file.

/** Some browsers read the blob only after the user has confirmed the download. */
const REVOKE_DELAY_MS = 60_000;

export function download(content: Blob, fileName: string): void {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(content), download: fileName });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), REVOKE_DELAY_MS);
}
