// Animates tasks that move between nodes on the cluster map.

import type { RefObject } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { tasks } from "./live";

/** Maximum number of simultaneous animations, to avoid clutter. */
const MOST = 40;
const DURATION = 900;

/** Maps each slot with a desired state of running to its node. */
function places(): Map<string, string> {
  const found = new Map<string, string>();
  for (const task of tasks.value.values()) {
    if (task.ServiceID && task.Slot && task.NodeID && task.Desired === "running") found.set(`${task.ServiceID} ${task.Slot}`, task.NodeID);
  }
  return found;
}

function fly(map: HTMLElement, service: string, from: string, to: string): void {
  const start = map.querySelector(`[data-node="${CSS.escape(from)}"] .chips, [data-node="${CSS.escape(from)}"] h2`);
  const end = map.querySelector<HTMLElement>(`[data-node="${CSS.escape(to)}"] [data-service="${CSS.escape(service)}"]`);
  if (!start || !end) return;
  const [a, b] = [start.getBoundingClientRect(), end.getBoundingClientRect()];
  const chip = end.cloneNode(true) as HTMLElement;
  chip.className += " flying";
  chip.ariaHidden = "true";
  chip.tabIndex = -1;
  chip.style.left = `${b.left}px`;
  chip.style.top = `${b.top}px`;
  document.body.append(chip);
  const away = `translate(${a.left - b.left}px, ${a.top - b.top}px)`;
  chip.animate([{ transform: away }, { transform: "none", opacity: 1, offset: 0.85 }, { opacity: 0 }], { duration: DURATION, easing: "ease-in-out" }).onfinish = () => chip.remove();
}

/** Animates a chip for each task whose node changed. */
export function useFlights(map: RefObject<HTMLElement | null>): void {
  const before = useRef(new Map<string, string>());
  const now = tasks.value;
  useEffect(() => {
    const [old, fresh] = [before.current, places()];
    before.current = fresh;
    const moved = [...fresh].filter(([slot, node]) => old.has(slot) && old.get(slot) !== node);
    if (!map.current || moved.length > MOST || matchMedia("(prefers-reduced-motion: reduce)").matches) return;
    for (const [slot, node] of moved) fly(map.current, slot.split(" ")[0] ?? "", old.get(slot) ?? "", node);
  }, [now]);
}
