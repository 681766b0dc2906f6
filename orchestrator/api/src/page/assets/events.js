// The cluster's last events, the newest first.

import { moment } from "./format.js";
import { Mark } from "./parts.js";
import { html, useMemo } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { ClusterEvent } from "./view.js" */

/**
 * @param {{events: Map<string, ClusterEvent>}} props
 * @returns {Markup}
 */
export function Events({ events }) {
  const today = new Date().toDateString();
  const rows = useMemo(() => [...events.values()].map(row), [events, today]);
  return html`
    <section class="events" aria-labelledby="events">
      <header><h2 id="events">Events</h2></header>
      <ol class="card" tabindex="0" aria-labelledby="events">
        ${rows.length > 0 ? rows : html`<li class="empty">Events appear here as they happen.</li>`}
      </ol>
    </section>
  `;
}

/**
 * @param {ClusterEvent} event
 * @returns {Markup}
 */
function row({ id, time, name, text, tone }) {
  return html`
    <li key=${id} class="event ${tone}">
      <${Mark} tone=${tone} />
      <p><b>${name}</b> ${text}</p>
      <time>${moment(time)}</time>
    </li>
  `;
}
