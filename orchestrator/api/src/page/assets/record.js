// What orchd says about one object on request, such as its settings and its tasks.

import { linkTo, linkToNode } from "./address.js";
import { cpus, moment, size } from "./format.js";
import { Rest, State } from "./parts.js";
import { get, messageOf, pause, useVisible } from "./stream.js";
import { html, useEffect, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Tone } from "./view.js" */

/**
 * @typedef {object} TaskRow
 * @property {string} id
 * @property {string} name
 * @property {string | null} service
 * @property {string | null} node
 * @property {string} state
 * @property {Tone} tone
 * @property {number} since
 * @property {string} error
 * @property {number | null} cpu
 * @property {number | null} memory
 */

/**
 * @typedef {object} Record
 * @property {number} created
 * @property {[string, string[]][]} settings
 * @property {TaskRow[]} tasks
 * @property {number} total
 * @property {string[]} actions What the login can do to the object now.
 * @property {{[action: string]: string[]}} effects What some of them would do.
 * @property {boolean} mayReadLogs
 * @property {string[]} warnings What a drain would leave behind.
 * @property {number} revision
 * @property {number | null} replicas
 */

const REFRESH_MS = 3000;

/**
 * The record of an object, which is kept current; null until it has arrived.
 * @template [T=Record]
 * @param {"service" | "node" | "volume" | "stack"} kind
 * @param {string} id
 * @param {string} [version] When it changes, the record is read at once.
 * @returns {T | null}
 */
export function useRecord(kind, id, version) {
  const [record, setRecord] = useState(/** @type {T | null} */ (null));
  const visible = useVisible();
  useEffect(() => {
    const stop = new AbortController();
    const follow = async () => {
      while (visible && !stop.signal.aborted) {
        const response = get(`details/${kind}/${encodeURIComponent(id)}`, stop.signal);
        // The view's own stream tells the user about a lost connection.
        await response.then((body) => body.json()).then(setRecord, () => {});
        await pause(REFRESH_MS, stop.signal);
      }
    };
    follow();
    return () => stop.abort();
  }, [kind, id, version, visible]);
  return record;
}

/**
 * The response to a request that is too costly to repeat, unless `version` changes.
 * @template T
 * @param {string | null} path Nothing is asked for while it is null.
 * @param {string} [version]
 * @returns {{value: T | null, error: string}}
 */
export function useResponse(path, version) {
  const [result, setResult] = useState({ value: /** @type {T | null} */ (null), error: "" });
  useEffect(() => {
    if (path === null) return;
    const stop = new AbortController();
    get(path, stop.signal).then((response) => response.json()).then(
      (value) => setResult({ value, error: "" }),
      (thrown) => stop.signal.aborted || setResult({ value: null, error: messageOf(thrown) }),
    );
    return () => stop.abort();
  }, [path, version]);
  return result;
}

/**
 * @param {{record: Record}} props
 * @returns {Markup}
 */
export function Settings({ record }) {
  const rows = record.settings.map(([name, values]) => html`
    <dt key=${name}>${name}</dt>
    <dd>${values.map((value) => html`<code>${value}</code>`)}</dd>
  `);
  return html`<dl class="settings">${rows}</dl>`;
}

/**
 * @param {{record: Record}} props
 * @returns {Markup}
 */
export function TaskTable({ record: { tasks, total } }) {
  if (tasks.length === 0) return html`<p class="empty">No tasks.</p>`;
  const rows = tasks.map(({ id, name, service, node, state, tone, since, error, cpu, memory }) => html`
    <tr key=${id} class=${tone}>
      <td><a href=${service && linkTo(service, name)}>${name}</a></td>
      <td class="node">${node && html`<a href=${linkToNode(node)}>${node}</a>`}</td>
      <td><${State} tone=${tone} word=${state} />${error && html`<div class="why">${error}</div>`}</td>
      <td><time>${moment(since)}</time></td>
      <td class="number">${cpus(cpu)}</td>
      <td class="number">${size(memory)}</td>
    </tr>
  `);
  return html`
    <table class="tasks">
      <thead>
        <tr>
          <th>Task</th><th>Node</th><th>State</th><th>Since</th>
          <th class="number">CPUs</th><th class="number">Memory</th>
        </tr>
      </thead>
      <tbody>${rows}</tbody>
    </table>
    <${Rest} shown=${tasks.length} total=${total} noun="tasks" />
  `;
}
