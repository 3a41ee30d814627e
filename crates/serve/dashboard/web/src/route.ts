// Which page is shown. The address after # names it, so links and the browser's buttons work.

import { signal } from "@preact/signals";

function read(): string[] {
  return location.hash.replace(/^#\/?/, "").split("/").filter(Boolean).map(decodeURIComponent);
}

export const route = signal<string[]>(read());

addEventListener("hashchange", () => {
  const before = route.value;
  route.value = read();
  // Tabs stay where they are.
  if (before[0] === route.value[0] && before[1] === route.value[1] && before[1]) return;
  scrollTo(0, 0);
  document.querySelector<HTMLElement>("main")?.focus({ preventScroll: true });
});

/** The address of a page. */
export function to(...parts: string[]): string {
  return `#/${parts.map(encodeURIComponent).join("/")}`;
}
