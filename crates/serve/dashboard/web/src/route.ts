// Hash-based routing, so that links and browser navigation work.

import { signal } from "@preact/signals";

function read(): string[] {
  return location.hash.replace(/^#\/?/, "").split("/").filter(Boolean).map(decodeURIComponent);
}

export const route = signal<string[]>(read());

addEventListener("hashchange", () => {
  const before = route.value;
  route.value = read();
  // Keep the scroll position and focus when switching tabs.
  if (before[0] === route.value[0] && before[1] === route.value[1] && before[1]) return;
  scrollTo(0, 0);
  document.querySelector<HTMLElement>("main")?.focus({ preventScroll: true });
});

/** Returns a page's URL. */
export function to(...parts: string[]): string {
  return `#/${parts.map(encodeURIComponent).join("/")}`;
}
