// Floating IPs and volumes: trouble first, with a limit on the number of rows.

import { moment, whole } from "./format.js";
import { Rest, State } from "./parts.js";
import { html, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Address, Volume } from "./view.js" */

/** The number of rows at first, and of those that each click adds. */
const ROWS = 20;

/**
 * @param {{addresses: Map<string, Address>}} props
 * @returns {Markup}
 */
export function Addresses({ addresses }) {
  /** @param {Address} address */
  const facts = ({ holders, announce, services }) => [
    holders.length > 0 ? `on ${holders.join(", ")}` : "no holder",
    `announced by ${announce}`,
    services.length > 0 && `own ports of ${services.join(", ")}`,
  ];
  return html`<${List} kind="address" title="Floating IPs" items=${addresses} facts=${facts} />`;
}

/**
 * @param {{volumes: Map<string, Volume>}} props
 * @returns {Markup}
 */
export function Volumes({ volumes }) {
  /** @param {Volume} volume */
  const facts = ({ policy, nodes, others, services, size, backup }) => [
    nodes.length > 0 && `on ${nodes.join(", ")}`,
    size,
    `policy ${policy}`,
    services.length > 0 && `used by ${services.join(", ")}`,
    others.length > 0 && `other copies on ${others.join(", ")}`,
    backup === null ? "no backup" : `last backup ${moment(backup)}`,
  ];
  return html`<${List} kind="volume" title="Volumes" items=${volumes} facts=${facts} />`;
}

/**
 * Nothing if there are no items.
 * @template {Address | Volume} T
 * @param {{kind: string, title: string, items: Map<string, T>, facts: (item: T) => unknown[]}} props
 * @returns {Markup | null}
 */
function List({ kind, title, items, facts }) {
  const [limit, setLimit] = useState(ROWS);
  if (items.size === 0) return null;
  const rows = [...items.values()].slice(0, limit).map((item) => {
    const { id, name, tone, state, why } = item;
    return html`
      <li key=${id} class="${kind} ${tone}" data-name=${name}>
        <b class="cut" title=${name}>${name}</b>
        <${State} tone=${tone} word=${state} />
        <small>${facts(item).filter(Boolean).join(" · ")}</small>
        ${why && html`<span class="why">${why}</span>`}
      </li>
    `;
  });
  return html`
    <section class="inventory" aria-labelledby="${kind}-list">
      <header><h2 id="${kind}-list">${title} <small>${whole(items.size)}</small></h2></header>
      <ul class="card">${rows}</ul>
      <${Rest} shown=${limit} total=${items.size} noun="rows"
        hint="Those with problems are listed first." onMore=${() => setLimit(limit + ROWS)} />
    </section>
  `;
}
