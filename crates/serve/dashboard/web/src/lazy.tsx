// Lazy-loaded components.

import type { ComponentType } from "preact";
import { useEffect, useState } from "preact/hooks";

export function lazy<P extends object>(load: () => Promise<{ default: ComponentType<P> }>): ComponentType<P> {
  return (props: P) => {
    const [Part, setPart] = useState<ComponentType<P>>();
    const [error, setError] = useState("");
    useEffect(() => {
      load().then((part) => setPart(() => part.default), (reason) => setError(String(reason)));
    }, []);
    if (error) return <p class="error" role="alert">Failed to load this page. Reload it to try again. {error}</p>;
    return Part ? <Part {...props} /> : <p class="quiet">Loading…</p>;
  };
}
