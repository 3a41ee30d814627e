// Container terminal for any node. Loaded on demand.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Screen } from "@xterm/xterm";
import { useEffect, useRef, useState } from "preact/hooks";
import { act, at, connect } from "./api";
import { Trouble } from "./ui";

/** Prefers bash if it is installed. */
const SHELL = ["/bin/sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"];

export default function Terminal({ way, container }: { way: string; container: string }) {
  const place = useRef<HTMLDivElement>(null);
  const [error, setError] = useState("");
  const [turn, setTurn] = useState(0);
  const [isOver, setOver] = useState(false);
  useEffect(() => {
    const box = place.current;
    if (!box) return;
    const screen = new Screen({ fontSize: 13, cursorBlink: true, theme: { background: "#0d1117" }, screenReaderMode: true });
    const fit = new FitAddon();
    screen.loadAddon(fit);
    screen.open(box);
    fit.fit();
    let socket: WebSocket | undefined;
    let isGone = false;
    const start = async () => {
      const body = { AttachStdin: true, AttachStdout: true, AttachStderr: true, Tty: true, Cmd: SHELL, Env: ["TERM=xterm-256color"], ConsoleSize: [screen.rows, screen.cols] };
      const { Id } = await act(way, `/containers/${container}/exec`, body);
      if (isGone) return;
      socket = connect(at(way, `/gantry/exec/${Id}/terminal?h=${screen.rows}&w=${screen.cols}`));
      socket.onopen = () => screen.focus();
      socket.onmessage = (message) => screen.write(new Uint8Array(message.data as ArrayBuffer));
      socket.onclose = () => isGone || setOver(true);
      screen.onData((text) => socket?.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(text)));
      screen.onResize(({ rows, cols }) => void act(way, `/exec/${Id}/resize?h=${rows}&w=${cols}`).catch(() => {}));
    };
    setOver(false);
    setError("");
    start().catch((reason) => setError(reason instanceof Error ? reason.message : String(reason)));
    const watch = new ResizeObserver(() => fit.fit());
    watch.observe(box);
    return () => {
      isGone = true;
      watch.disconnect();
      socket?.close();
      screen.dispose();
    };
  }, [way, container, turn]);
  return (
    <>
      <Trouble text={error} />
      {(isOver || error) && <p><button type="button" onClick={() => setTurn(turn + 1)}>Start new session</button></p>}
      <div class="terminal" ref={place} />
    </>
  );
}
