// The buttons that change a project, service, node or volume. Each asks before it acts.

import { messageOf, post } from "./stream.js";
import { html, useLayoutEffect, useRef, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Record } from "./record.js" */

/**
 * The label of each action, and its question for the name of an object.
 * @type {{[action: string]: [string, (name: string) => string]}}
 */
const ACTIONS = {
  restart: ["Restart", (name) => `Replace all tasks of ${name} in a rolling update?`],
  scale: ["Scale", (name) => `Scale ${name} to this number of tasks?`],
  promote: ["Promote canary", (name) => `Update all tasks of ${name} to the canary's version?`],
  rollback: ["Roll back", (name) => `Return ${name} to its previous spec?`],
  run: ["Run now", (name) => `Start a run of ${name} now?`],
  drain: ["Drain", (name) => `Move all tasks off ${name}?`],
  activate: ["Activate", (name) => `Let ${name} run tasks again?`],
  backup: ["Back up", (name) => `Back up ${name} now?`],
  sleep: ["Sleep", (name) => `Put ${name} to sleep now?`],
  wake: ["Wake", (name) => `Wake ${name} now?`],
};

/** @typedef {{action: string, record: Record}} Question The record as it was when it was asked. */

/**
 * @param {{path: string, name: string, record: Record | null}} props
 * @returns {Markup}
 */
export function Actions({ path, name, record }) {
  const [question, setQuestion] = useState(/** @type {Question | null} */ (null));
  const [done, setDone] = useState(/** @type {number | null} */ (null));
  if (question) {
    /** @type {(isDone: boolean) => void} */
    const onEnd = (isDone) => {
      setDone(isDone && question.action !== "run" ? question.record.revision : null);
      setQuestion(null);
    };
    return html`<${Ask} path=${path} name=${name} question=${question} onEnd=${onEnd} />`;
  }
  if (!record?.actions.length) return html``;
  // Until the next record arrives, an action would be refused as outdated.
  const buttons = record.actions.map((action) => html`
    <button key=${action} data-action=${action} disabled=${done === record.revision}
      onClick=${() => setQuestion({ action, record })}>${ACTIONS[action][0]}</button>
  `);
  return html`<div class="actions">${buttons}</div>`;
}

/**
 * @param {{path: string, name: string, question: Question, onEnd: (isDone: boolean) => void}} props
 * @returns {Markup}
 */
function Ask({ path, name, question: { action, record }, onEnd }) {
  const [replicas, setReplicas] = useState(String(record.replicas));
  const act = async () => {
    try {
      await post(`${path}/${action}`, { revision: record.revision, replicas: Number(replicas) });
    } catch (thrown) {
      const isOutdated = messageOf(thrown) === "update out of sequence";
      throw isOutdated ? new Error(`${name} has changed meanwhile. Cancel, and look again.`) : thrown;
    }
  };
  /** @type {(event: Event) => void} */
  const onInput = (event) => setReplicas(/** @type {HTMLInputElement} */ (event.target).value);
  const [label, ask] = ACTIONS[action];
  return html`
    <${Confirm} question=${ask(name)} label=${label} effects=${record.effects[action] ?? []}
      warnings=${action === "drain" ? record.warnings : []} act=${act} onEnd=${onEnd}>
      ${action === "scale" && html`
        <input type="number" min="0" max=${Number.MAX_SAFE_INTEGER} required aria-label="Tasks"
          value=${replicas} onInput=${onInput} />
      `}
    <//>
  `;
}

/**
 * A question with its consequences, of which empty ones are left out.
 * @param {object} props
 * @param {string} props.question
 * @param {string} props.label
 * @param {unknown[]} props.effects
 * @param {unknown[]} props.warnings
 * @param {boolean} [props.isDestructive]
 * @param {(() => Promise<unknown>) | null} props.act Null while it cannot be confirmed.
 * @param {(isDone: boolean) => void} props.onEnd
 * @param {unknown} [props.children]
 * @returns {Markup}
 */
export function Confirm({ question, label, effects, warnings, isDestructive, act, onEnd, children }) {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  // A second click or key press on the button must not confirm.
  useLayoutEffect(() => {
    const first = form.current?.querySelector("input, [data-cancel]");
    if (first instanceof HTMLElement) first.focus();
  }, []);
  // Its effects may arrive later, and push the buttons down.
  useLayoutEffect(() => void form.current?.scrollIntoView({ block: "nearest" }), [effects.join(), error]);
  /** @type {(event: Event) => Promise<void>} */
  const onSubmit = async (event) => {
    event.preventDefault();
    if (!act) return;
    setBusy(true);
    try {
      await act();
      onEnd(true);
    } catch (thrown) {
      setError(messageOf(thrown));
      setBusy(false);
    }
  };
  return html`
    <form class="actions asking ${isDestructive ? "destructive" : ""}" ref=${form} onSubmit=${onSubmit}>
      <b>${question}</b>
      <ul class="effects">${effects.filter(Boolean).map((text) => html`<li>${text}</li>`)}</ul>
      ${[...warnings, error].filter(Boolean).map((text) => html`<p class="why bad" role="alert">${text}</p>`)}
      ${children}
      <button type="button" data-cancel onClick=${() => onEnd(false)}>Cancel</button>
      <button type="submit" data-confirm disabled=${isBusy || !act}>${label}</button>
    </form>
  `;
}
