// The volumes of services: trouble first, with a limit on the number of rows.

import { moment, whole } from "./format.js";
import { Rest, State } from "./parts.js";
import { html, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Volume } from "./view.js" */

/** The number of rows at first, and of those that each click adds. */
const ROWS = 20;

/**
 * Nothing if no service has a volume.
 * @param {{volumes: Map<string, Volume>}} props
 * @returns {Markup | null}
 */
export function Volumes({ volumes }) {
  const [limit, setLimit] = useState(ROWS);
  if (volumes.size === 0) return null;
  const rows = [...volumes.values()].slice(0, limit).map((volume) => {
    return html`<${Row} key=${volume.id} volume=${volume} />`;
  });
  return html`
    <section class="volumes" aria-labelledby="volumes">
      <header><h2 id="volumes">Volumes <small>${whole(volumes.size)}</small></h2></header>
      <ul class="card">${rows}</ul>
      <${Rest} shown=${limit} total=${volumes.size} noun="volumes"
        hint="Volumes with problems are listed first." onMore=${() => setLimit(limit + ROWS)} />
    </section>
  `;
}

/**
 * @param {{volume: Volume}} props
 * @returns {Markup}
 */
function Row({ volume: { name, policy, tone, state, why, nodes, others, services, size, backup } }) {
  const facts = [
    nodes.length > 0 && `on ${nodes.join(", ")}`,
    size,
    `policy ${policy}`,
    services.length > 0 && `used by ${services.join(", ")}`,
    others.length > 0 && `other copies on ${others.join(", ")}`,
    backup === null ? "no backup" : `last backup ${moment(backup)}`,
  ];
  return html`
    <li class="volume ${tone}" data-name=${name}>
      <b class="cut" title=${name}>${name}</b>
      <${State} tone=${tone} word=${state} />
      <small>${facts.filter(Boolean).join(" · ")}</small>
      ${why && html`<span class="why">${why}</span>`}
    </li>
  `;
}
