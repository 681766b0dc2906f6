// The hosts as columns with their tasks.

import { linkToNode } from "./address.js";
import { count, whole } from "./format.js";
import { Rest, State, TaskChip } from "./parts.js";
import { Meter } from "./usage.js";
import { html, useMemo, useState } from "./vendor/preact.js";
import { troubleFirst } from "./view.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Host, View } from "./view.js" */

/** The number of hosts at first, and of those that each click adds. */
const HOSTS = 12;
/** The number of tasks that all hosts together show without a click. */
const TASKS = 36;

/**
 * @param {{view: View}} props
 * @returns {Markup}
 */
export function Hosts({ view }) {
  const { hosts } = view;
  const [limit, setLimit] = useState(HOSTS);
  const shown = [...hosts.values()].slice(0, limit);
  const room = Math.floor(TASKS / Math.min(Math.max(hosts.size, 3), HOSTS));
  const columns = shown.map((host) => {
    return html`<${Column} key=${host.id} host=${host} view=${view} room=${room} />`;
  });
  return html`
    <section class="hosts" aria-labelledby="hosts">
      <header><h2 id="hosts">Nodes <small>${whole(hosts.size)}</small></h2></header>
      <div class="columns">${columns}</div>
      <${Rest} shown=${limit} total=${hosts.size} noun="nodes" hint="Unhealthy nodes are listed first."
        onMore=${() => setLimit(limit + HOSTS)} />
    </section>
  `;
}

/**
 * @param {{host: Host, view: View, room: number}} props
 * @returns {Markup}
 */
function Column({ host, view, room }) {
  const [usage, curve] = [view.usage.get(host.id), view.curves.get(host.id)];
  const [isOpen, setOpen] = useState(false);
  const tasks = useMemo(() => [...host.tasks].sort(troubleFirst), [host]);
  const shown = isOpen ? tasks : tasks.slice(0, room);
  const total = tasks.length + host.more;
  const availability = host.availability === "active" ? [] : [host.availability];
  const toggle = html`
    <li>
      <button class="chip" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>
        ${isOpen ? "Show fewer" : `${whole(total - room)} more`}
      </button>
    </li>
  `;
  return html`
    <article class="host card ${host.tone}" data-name=${host.name}>
      <header>
        <h3 class="cut" title=${host.name}><a href=${linkToNode(host.name)}>${host.name}</a></h3>
        <${State} tone=${host.tone} word=${[host.state, ...availability].join(", ")} />
      </header>
      <p class="note">${host.role} · ${count(total, "task")}</p>
      ${host.trouble && html`<p class="why">${host.trouble}</p>`}
      ${usage?.IsUnderPressure && html`<p class="why busy">Under memory pressure</p>`}
      <div class="meters">
        <${Meter} resource="cpu" usage=${usage} curve=${curve} />
        <${Meter} resource="memory" usage=${usage} curve=${curve} />
      </div>
      <ul class="chips">
        ${shown.map((task) => {
          const service = view.services.get(task.service);
          return html`<${TaskChip} key=${task.id} task=${task} service=${service} />`;
        })}
        ${tasks.length > room && toggle}
      </ul>
      ${isOpen && html`<${Rest} shown=${tasks.length} total=${total} noun="tasks" />`}
    </article>
  `;
}
