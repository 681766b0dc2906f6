// The details of one service, in a dialog beside the page: its state, tasks and logs.

import { closeDetails, linkTo } from "./address.js";
import { runs, whole } from "./format.js";
import { Logs } from "./logs.js";
import { Rest, State, TaskChip, TrafficLine } from "./parts.js";
import { Stale } from "./summary.js";
import { html, useLayoutEffect, useMemo, useRef } from "./vendor/preact.js";
import { troubleFirst } from "./view.js";

/** @import { Choice } from "./address.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Markup } from "./vendor/preact.js" */
/** @import { Host, Service, View } from "./view.js" */

const MOST_TASKS = 60;

/**
 * @param {{choice: Choice, connection: Connection}} props
 * @returns {Markup}
 */
export function Details({ choice, connection }) {
  const { view, phase } = connection;
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    // Closing it gives the keyboard's focus back to the link that has opened it.
    return () => element?.close();
  }, []);
  const service = useMemo(
    () => [...view.services.values()].find(({ name }) => name === choice.service),
    [view.services, choice.service],
  );
  /** @type {(event: MouseEvent) => void} */
  const onBackdrop = (event) => {
    if (event.target === dialog.current) closeDetails();
  };
  /** @type {(service: Service) => Markup} */
  const body = (service) => html`
    <div class="about">
      ${service.why && html`<p class="why ${service.tone}">${service.why}</p>`}
      ${view.ejected[service.id] && html`<p class="why bad">${view.ejected[service.id]}</p>`}
      <${Facts} service=${service} view=${view} />
      <${Tasks} service=${service} hosts=${view.hosts} chosen=${choice.task} />
    </div>
    <${Logs} key="${service.id}/${choice.task}" service=${service.id} task=${choice.task} />
  `;
  return html`
    <dialog ref=${dialog} aria-labelledby="chosen" oncancel=${closeDetails}
      onMouseDown=${onBackdrop}>
      ${phase === "broken" && html`<${Stale} connection=${connection} />`}
      <div class="details">
        <header>
          <h2 id="chosen" class="cut" title=${choice.service}>${choice.service}</h2>
          ${service && html`<${State} tone=${service.tone} word=${service.state} />`}
          <button class="close" onClick=${closeDetails}>Close</button>
        </header>
        ${service ? body(service) : html`<p class="empty">The cluster has no such service.</p>`}
      </div>
    </dialog>
  `;
}

/**
 * @param {{service: Service, view: View}} props
 * @returns {Markup}
 */
function Facts({ service, view }) {
  const { name, image, mode, stack, ports, running, wanted } = service;
  /** @type {[string, string | Markup | null][]} */
  const facts = [
    ["Tasks", `${whole(running)} of ${whole(wanted)}, ${mode}`],
    ["Schedule", service.schedule && runs(service.schedule)],
    ["Stack", stack],
    ["Ports", ports.join(", ")],
    ["Traffic", html`<${TrafficLine} name=${name} rates=${view.rates} />`],
    ["Image", image],
  ];
  const rows = facts
    .filter(([, value]) => value)
    .map(([term, value]) => html`<div key=${term}><dt>${term}</dt><dd>${value}</dd></div>`);
  return html`<dl class="facts">${rows}</dl>`;
}

/**
 * The service's tasks. A click on one limits the logs to it.
 * @param {{service: Service, hosts: Map<string, Host>, chosen: string | null}} props
 * @returns {Markup}
 */
function Tasks({ service, hosts, chosen }) {
  const tasks = useMemo(() => {
    const all = [...hosts.values()].flatMap((host) => {
      const own = host.tasks.filter((task) => task.service === service.id);
      return own.map((task) => ({ ...task, host: host.name }));
    });
    return all.sort(troubleFirst);
  }, [hosts, service.id]);
  /** @type {(task: typeof tasks[number]) => Markup} */
  const chip = (task) => html`
    <${TaskChip} key=${task.id} task=${task} service=${service} host=${task.host}
      chosen=${task.name === chosen} />
  `;
  return html`
    <ul class="chips" aria-label="Tasks whose logs are shown">
      <li><a class="chip" href=${linkTo(service.name)} aria-current=${!chosen}>All tasks</a></li>
      ${tasks.slice(0, MOST_TASKS).map(chip)}
    </ul>
    <${Rest} shown=${MOST_TASKS} total=${tasks.length} noun="tasks" />
  `;
}
