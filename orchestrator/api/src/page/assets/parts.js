// Small parts that several sections of the page use.

import { linkTo } from "./address.js";
import { ownName, short, speed, whole } from "./format.js";
import { html, useEffect, useRef, useState } from "./vendor/preact.js";
import { NO_TRAFFIC, SAMPLES } from "./view.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Rate, Service, Task, Tone } from "./view.js" */

/**
 * A shape for each tone, so that no state depends on colour alone: a tick in a disc, a clock, a
 * warning triangle, and a dash in a ring. They are 16 units wide, and filled by the even-odd rule.
 * @type {Record<Tone, string>}
 */
export const SHAPES = {
  good: "M8 .5a7.5 7.5 0 100 15 7.5 7.5 0 000-15zM3.9 8.4l1.2-1.2L7 9.1l4-4 1.2 1.2L7 11.5z",
  busy:
    "M8 .5a7.5 7.5 0 100 15 7.5 7.5 0 000-15zM8 2.2a5.8 5.8 0 110 11.6A5.8 5.8 0 018 2.2z" +
    "M8 3.6V8l3.1 3.1A4.4 4.4 0 008 3.6z",
  bad:
    "M7 1.4a1.15 1.15 0 012 0l6.8 11.9a1.15 1.15 0 01-1 1.7H1.2a1.15 1.15 0 01-1-1.7z" +
    "M7.1 5.2l.2 5h1.4l.2-5zM8 11.2a1 1 0 100 2 1 1 0 000-2z",
  idle:
    "M8 .5a7.5 7.5 0 100 15 7.5 7.5 0 000-15zM8 2.2a5.8 5.8 0 110 11.6A5.8 5.8 0 018 2.2z" +
    "M4.8 7.2h6.4v1.6H4.8z",
};

/**
 * @param {{tone: Tone}} props
 * @returns {Markup}
 */
export function Mark({ tone }) {
  return html`
    <svg class="mark ${tone}" viewBox="0 0 16 16" aria-hidden="true">
      <path d=${SHAPES[tone]} />
    </svg>
  `;
}

/**
 * A state as shape and word.
 * @param {{tone: Tone, word: string}} props
 * @returns {Markup}
 */
export function State({ tone, word }) {
  return html`<span class="state ${tone}"><${Mark} tone=${tone} />${word}</span>`;
}

/** The characters of a long text that are shown at first. */
const BRIEF = { narrow: 90, wide: 200 };

/**
 * The beginning of a long text, such as a CA's error, with a button for the rest.
 * @param {{text: string}} props
 * @returns {Markup}
 */
export function Brief({ text }) {
  const [isOpen, setOpen] = useState(false);
  const limit = matchMedia("(max-width: 44rem)").matches ? BRIEF.narrow : BRIEF.wide;
  if (text.length <= limit * 1.2) return html`${text}`;
  const shown = isOpen ? text : `${text.slice(0, limit).replace(/\s+\S{0,20}$/, "")}…`;
  return html`
    ${shown} <button class="brief" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>
      ${isOpen ? "less" : "more"}
    </button>
  `;
}

/**
 * A route's URL as a link, unless it has a wildcard.
 * @param {{url: string, text?: string}} props
 * @returns {Markup}
 */
export function Site({ url, text = url }) {
  if (url.includes("*")) return html`<span>${text}</span>`;
  return html`<a href=${url} title=${url} target="_blank" rel="noreferrer">${text}</a>`;
}

/**
 * A task as a link to its logs. Every state but "running" is also written out.
 * @param {{task: Task, service?: Service, host?: string, chosen?: boolean}} props
 * @returns {Markup}
 */
export function TaskChip({ task, service, host, chosen }) {
  const href = service && linkTo(service.name, task.name);
  return html`
    <li>
      <a class="chip ${task.tone}" href=${href} title=${task.name} aria-current=${chosen}>
        <${Mark} tone=${task.tone} />
        <span class="cut">${host ? ownName(task.name, service?.stack) : task.name}</span>
        ${host && html`<small class="cut">on ${host}</small>`}
        <small class=${task.state === "running" ? "unseen" : "word"}>${task.state}</small>
      </a>
    </li>
  `;
}

/**
 * The bytes per second of a service as a figure, and its last samples as a small line.
 * @param {{name: string, rates: Map<string, Rate>[]}} props
 * @returns {Markup}
 */
export function TrafficLine({ name, rates }) {
  const now = rates.at(-1)?.get(name) ?? NO_TRAFFIC;
  const bytes = rates.map((sample) => sample.get(name)?.bytes ?? 0);
  const peak = Math.max(0, ...bytes);
  // The first samples use the whole width, so that a page has lines soon after it is opened.
  const step = SAMPLES / Math.max(1, bytes.length - 1);
  const points = bytes.map((value, i) => `${i * step},${19 - (16 * value) / peak}`).join(" ");
  const line = html`
    <polygon points="0,20 ${points} ${SAMPLES},20" />
    <polyline points=${points} />
  `;
  const idle = rates.length > 0 ? "no traffic" : "measuring…";
  const note =
    now.refused > 0
      ? html`<small class="refusal">✕ ${short(now.refused)} refused/s</small>`
      : now.connections > 0 && html`<small>${short(now.connections)} conn/s</small>`;
  return html`
    <span class="traffic">
      <span class="figure">
        ${now.bytes > 0 ? speed(now.bytes) : !note && html`<small>${idle}</small>`} ${note}
      </span>
      <svg viewBox="0 0 ${SAMPLES} 20" preserveAspectRatio="none" aria-hidden="true">
        ${peak > 0 && bytes.length > 1 && line}
      </svg>
    </span>
  `;
}

/**
 * Says that a list is cut, and offers more of it. Nothing if the list is complete.
 * @param {{shown: number, total: number, noun: string, hint?: string, onMore?: () => void}} props
 * @returns {Markup | null}
 */
export function Rest({ shown, total, noun, hint, onMore }) {
  if (total <= shown) return null;
  return html`
    <p class="rest">
      <span>${whole(shown)} of ${whole(total)} ${noun} are shown. ${hint}</span>
      ${onMore && html`<button onClick=${onMore}>Show more</button>`}
    </p>
  `;
}

/**
 * Whether a text has each word of a filter.
 * @param {string} filter
 * @returns {(text: string) => boolean}
 */
export function matcher(filter) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  return (text) => words.every((word) => text.toLowerCase().includes(word));
}

/**
 * A search field. The key `shortcut` puts the cursor into it.
 * @param {{label: string, value: string, onChange: (text: string) => void, shortcut?: string}} props
 * @returns {Markup}
 */
export function Search({ label, value, onChange, shortcut }) {
  const field = useRef(/** @type {HTMLInputElement | null} */ (null));
  useEffect(() => {
    /** @type {(event: KeyboardEvent) => void} */
    const onKey = (event) => {
      if (event.key !== shortcut || event.target instanceof HTMLInputElement) return;
      event.preventDefault();
      field.current?.focus();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [shortcut]);
  return html`
    <input ref=${field} type="search" value=${value} aria-label=${label}
      placeholder="${label.split(" ")[0]}  ${shortcut ?? ""}" aria-keyshortcuts=${shortcut}
      autocapitalize="off" autocomplete="off" spellcheck=${false}
      onInput=${() => onChange(field.current?.value ?? "")} />
  `;
}

/**
 * @param {{facts: [string, unknown][]}} props Those without a value are left out.
 * @returns {Markup}
 */
export function Facts({ facts }) {
  const rows = facts
    .filter(([, value]) => value)
    .map(([term, value]) => html`<div key=${term}><dt>${term}</dt><dd>${value}</dd></div>`);
  return html`<dl class="facts">${rows}</dl>`;
}

/**
 * The current time. The caller is drawn again after each period.
 * @param {number} milliseconds
 * @returns {number}
 */
export function useNow(milliseconds) {
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTick(Date.now()), milliseconds);
    return () => clearInterval(timer);
  }, [milliseconds]);
  return Date.now();
}
