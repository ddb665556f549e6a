// Saves a response, or data that the page has produced, as a file.

/** Some browsers read the blob only after the user has confirmed the download. */
const REVOKE_DELAY_MS = 60_000;

export function downloadUrl(href: string, fileName: string): void {
  Object.assign(document.createElement("a"), { href, download: fileName }).click();
}

export function download(content: Blob, fileName: string): void {
  const url = URL.createObjectURL(content);
  downloadUrl(url, fileName);
  setTimeout(() => URL.revokeObjectURL(url), REVOKE_DELAY_MS);
}
