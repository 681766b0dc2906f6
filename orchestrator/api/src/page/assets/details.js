// The details of one service, node or volume, in a dialog beside the page.

import { Actions } from "./actions.js";
import { closeDetails, linkTo, useParameter } from "./address.js";
import { UNKNOWN, count, duration, runs, size, whole } from "./format.js";
import { Logs } from "./logs.js";
import { Facts, Rest, State, TaskChip, TrafficLine } from "./parts.js";
import { Settings, TaskTable, useRecord } from "./record.js";
import { Stale } from "./summary.js";
import { Charts } from "./usage.js";
import { html, useLayoutEffect, useMemo, useRef } from "./vendor/preact.js";
import { troubleFirst } from "./view.js";
import { OfVolume } from "./volume.js";

/** @import { Choice } from "./address.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Markup } from "./vendor/preact.js" */
/** @import { Host, Service, View } from "./view.js" */

const MOST_TASKS = 60;
/** The parts of a service's details, by their value in the address. */
const TABS = { "": "Logs", tasks: "Tasks", settings: "Settings" };

/**
 * @param {{choice: Choice, connection: Connection, sizes: Map<string, string>}} props
 * @returns {Markup}
 */
export function Details({ choice: { kind, name, task }, connection, sizes }) {
  const { view, phase } = connection;
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    // Closing it gives the keyboard's focus back to the link that has opened it.
    return () => element?.close();
  }, []);
  const all = { node: view.hosts, service: view.services, volume: view.volumes }[kind];
  const found = useMemo(() => [...all.values()].find((of) => of.name === name), [all, name]);
  /** @type {(event: MouseEvent) => void} */
  const onBackdrop = (event) => {
    if (event.target === dialog.current) closeDetails();
  };
  const body = {
    node: html`<${OfNode} key=${found?.id} host=${found} view=${view} />`,
    service: html`<${OfService} key="${found?.id}/${task}" service=${found} task=${task} view=${view} />`,
    volume: html`<${OfVolume} key=${found?.id} volume=${found} sizes=${sizes} />`,
  }[kind];
  return html`
    <dialog ref=${dialog} aria-labelledby="chosen" oncancel=${closeDetails}
      onMouseDown=${onBackdrop}>
      ${phase === "broken" && html`<${Stale} connection=${connection} />`}
      <div class="details">
        <header>
          <h2 id="chosen">${name}</h2>
          ${found && html`<${State} tone=${found.tone} word=${found.state} />`}
          <button class="close" onClick=${closeDetails}>Close</button>
        </header>
        ${found ? body : html`<p class="empty">The cluster has no such ${kind}.</p>`}
      </div>
    </dialog>
  `;
}

/**
 * @param {{service: Service, task: string | null, view: View}} props
 * @returns {Markup}
 */
function OfService({ service, task, view }) {
  const { id, name, image, mode, stack, ports, running, wanted, schedule, why, tone } = service;
  const [record, usage] = [useRecord("service", id), view.usage.get(id)];
  const [chosenTab, setTab] = useParameter("tab");
  const tab = chosenTab in TABS && chosenTab ? chosenTab : record?.mayReadLogs ? "" : "tasks";
  // A task is chosen for its logs.
  useLayoutEffect(() => void (task && setTab("")), []);
  const facts = [
    ["Tasks", `${whole(running)} of ${whole(wanted)}, ${mode}`],
    ["Not measured", usage?.UnmeasuredTasks && count(usage.UnmeasuredTasks, "task")],
    ["Restarts", figure(usage?.Restarts)],
    ["OOM kills", figure(usage?.OomKills)],
    ["Peak of a task", size(usage?.PeakMemory)],
    ["Age", record && duration(Date.now() - record.created)],
    ["Schedule", schedule && runs(schedule)],
    ["Stack", stack],
    ["Ports", ports.join(", ")],
    ["URLs", service.urls?.join(", ")],
    ["Traffic", html`<${TrafficLine} name=${name} rates=${view.rates} />`],
    ["Image", image],
  ];
  const allowed = Object.entries(TABS).filter(([value]) => value || record?.mayReadLogs);
  const tabs = allowed.map(([value, title]) => html`
    <button data-tab=${title} aria-pressed=${value === tab} onClick=${() => setTab(value)}>${title}</button>
  `);
  const logs = html`
    <${Tasks} service=${service} hosts=${view.hosts} chosen=${task} />
    <${Logs} service=${service} task=${task} />
  `;
  const Part = tab === "tasks" ? TaskTable : tab === "settings" ? Settings : null;
  return html`
    <${Actions} path="services/${id}" name=${name} record=${record} />
    <div class="about">
      ${why && html`<p class="why ${tone}">${why}</p>`}
      ${view.ejected[id] && html`<p class="why bad">${view.ejected[id]}</p>`}
      <${Facts} facts=${facts} />
      <${Charts} id=${id} view=${view} />
    </div>
    <nav class="tabs">${record && tabs}</nav>
    ${Part ? html`<div class="part">${record && html`<${Part} record=${record} />`}</div>` : logs}
  `;
}

/**
 * @param {{host: Host, view: View}} props
 * @returns {Markup}
 */
function OfNode({ host, view }) {
  const [record, usage] = [useRecord("node", host.id), view.usage.get(host.id)];
  const pressure = usage?.MemoryPressure ?? null;
  const facts = [
    ["Role", host.role],
    ["Availability", host.availability],
    ["Reserved memory", size(usage?.MemoryReserved)],
    ["Memory pressure", pressure === null ? UNKNOWN : `${pressure.toFixed(1)}%`],
    ["OOM kills", figure(usage?.OomKills)],
    ["Disk", `${size(usage?.Disk)} of ${size(usage?.DiskTotal)}`],
    ["Joined", record && `${duration(Date.now() - record.created)} ago`],
  ];
  return html`
    <${Actions} path="nodes/${host.id}" name=${host.name} record=${record} />
    <div class="part">
      ${host.trouble && html`<p class="why bad">${host.trouble}</p>`}
      <${Facts} facts=${facts} />
      <${Charts} id=${host.id} view=${view} />
      ${record && html`<${Settings} record=${record} /><${TaskTable} record=${record} />`}
    </div>
  `;
}

/**
 * @param {number | null | undefined} number
 * @returns {string}
 */
function figure(number) {
  return typeof number === "number" ? whole(number) : UNKNOWN;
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
