// The CodeMirror editor for Compose files, and the diff between two versions.

import { autocompletion, type CompletionContext } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { linter, lintGutter } from "@codemirror/lint";
import { unifiedMergeView } from "@codemirror/merge";
import { searchKeymap } from "@codemirror/search";
import { EditorState } from "@codemirror/state";
import { EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffect, useRef } from "preact/hooks";
import { diagnose, keysAfter, type Schema } from "./schema";

const EXAMPLE = `services:
  web:
    image: nginx
    x-gantry:
      host: shop.example.org`;

const COMMON = [
  lineNumbers(),
  yaml(),
  EditorView.lineWrapping,
  syntaxHighlighting(HighlightStyle.define([
    { tag: tags.propertyName, color: "var(--main)" },
    { tag: tags.comment, color: "var(--quiet)", fontStyle: "italic" },
    { tag: [tags.string, tags.labelName], color: "var(--busy)" },
  ])),
  // CodeMirror's own colors assume a light background.
  EditorView.theme({
    "&": { border: "1px solid var(--edge)", borderRadius: "6px", fontSize: "0.87rem", maxHeight: "70vh", overflow: "hidden" },
    "&.cm-focused": { outline: "2px solid var(--main)" },
    ".cm-scroller": { fontFamily: 'ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace', lineHeight: "1.5" },
    ".cm-content": { caretColor: "var(--text)" },
    ".cm-gutters, .cm-panels, .cm-tooltip": { background: "var(--back)", color: "var(--quiet)", borderColor: "var(--edge)" },
    ".cm-placeholder": { color: "var(--quiet)" },
    ".cm-button": { background: "var(--card)" },
    "&.cm-merge-b .cm-changedLine": { background: "var(--good-back)" },
    ".cm-deletedChunk": { background: "var(--bad-back)" },
    "& .cm-collapsedLines": { background: "var(--back)", color: "var(--quiet)" },
    "& .cm-collapsedLines::before, & .cm-collapsedLines::after": { content: "none" },
  }),
];

function complete(context: CompletionContext, schema: Schema) {
  const line = context.state.doc.lineAt(context.pos);
  const word = /^ *(?:- +)?([\w-]*)$/.exec(line.text.slice(0, context.pos - line.from))?.[1];
  if (word === undefined || (!word && !context.explicit)) return null;
  const options = keysAfter(context.state.sliceDoc(0, context.pos), schema).map(([label, { description }]) => ({ label, apply: `${label}: `, info: description }));
  return { from: context.pos - word.length, options };
}

/** Edits `text`. A change that comes from outside can be undone like any other. */
export function Editor({ text, schema, onChange }: { text: string; schema: Schema; onChange: (text: string) => void }) {
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  /** The texts that were passed to `onChange` and have not come back yet. They are older than the editor's. */
  const reported = useRef(new Set<string>());
  useEffect(() => {
    view.current = new EditorView({
      doc: text,
      parent: parent.current ?? undefined,
      extensions: [
        COMMON, history(), lintGutter(), placeholder(EXAMPLE),
        keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap, indentWithTab]),
        linter(({ state }) => diagnose(state.doc.toString(), schema), { delay: 300 }),
        autocompletion({ override: [(context) => complete(context, schema)], icons: false }),
        EditorView.theme({ ".cm-content, .cm-gutter": { minHeight: "20rem" } }),
        EditorView.contentAttributes.of({ "aria-label": "Compose file", tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (!docChanged) return;
          reported.current.add(state.doc.toString());
          onChange(state.doc.toString());
        }),
      ],
    });
    return () => view.current?.destroy();
  }, []);
  useEffect(() => {
    const shown = view.current?.state.doc;
    if (text === shown?.toString()) reported.current.clear();
    else if (!reported.current.has(text)) view.current?.dispatch({ changes: { from: 0, to: shown?.length, insert: text } });
  }, [text]);
  return <div ref={parent} />;
}

export function Diff({ old, text }: { old: string; text: string }) {
  const parent = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const view = new EditorView({
      doc: text,
      parent: parent.current ?? undefined,
      extensions: [
        COMMON, EditorState.readOnly.of(true), EditorView.contentAttributes.of({ "aria-label": "Differences", tabindex: "0" }),
        unifiedMergeView({ original: old, mergeControls: false, highlightChanges: false, collapseUnchanged: { margin: 2 } }),
      ],
    });
    return () => view.destroy();
  }, [old, text]);
  return <div ref={parent} />;
}
