// The list of services: trouble first, with a filter, and with a limit on the number of rows.

import { linkTo } from "./address.js";
import { runs, whole } from "./format.js";
import { Rest, State, TrafficLine } from "./parts.js";
import { html, useEffect, useMemo, useRef, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Rate, Service, View } from "./view.js" */

/** The number of rows at first, and of those that each click adds. */
const ROWS = 40;
const MOST_ROWS = 400;

/**
 * The services that have each word of the filter in their name, stack, image, state or ports.
 * @param {Map<string, Service>} services
 * @param {string} filter
 * @returns {Service[]}
 */
function matching(services, filter) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  if (words.length === 0) return [...services.values()];
  return [...services.values()].filter(({ name, stack, image, state, ports }) => {
    // Without its digest, in which every short number would be found.
    const text = [name, stack, image.split("@")[0], state, ...ports].join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

/**
 * The field of the filter. The key `/` puts the cursor into it.
 * @param {{onFilter: (text: string) => void}} props
 * @returns {Markup}
 */
function Filter({ onFilter }) {
  const field = useRef(/** @type {HTMLInputElement | null} */ (null));
  useEffect(() => {
    /** @type {(event: KeyboardEvent) => void} */
    const onKey = (event) => {
      if (event.key !== "/" || event.target === field.current) return;
      event.preventDefault();
      field.current?.focus();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return html`
    <input ref=${field} type="search" placeholder="Filter  /" aria-label="Filter the services"
      aria-keyshortcuts="/" autocapitalize="off" autocomplete="off" spellcheck=${false}
      onInput=${() => onFilter(field.current?.value ?? "")} />
  `;
}

/**
 * @param {{view: View}} props
 * @returns {Markup}
 */
export function Services({ view: { services, rates, ejected, silent } }) {
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(ROWS);
  const found = useMemo(() => matching(services, filter), [services, filter]);
  const rows = found.slice(0, limit).map((service) => {
    return html`<${Row} key=${service.id} service=${service} rates=${rates}
      ejected=${ejected[service.id]} />`;
  });
  const total = `${filter.trim() && `${whole(found.length)} of `}${whole(services.size)}`;
  const empty =
    services.size > 0
      ? "No service matches the filter."
      : html`<span>Add the first one with <code>orchctl service create</code>.</span>`;
  return html`
    <section class="services" aria-labelledby="services">
      <header>
        <h2 id="services">Services <small>${total}</small></h2>
        <${Filter} onFilter=${setFilter} />
      </header>
      <ul class="card">${rows.length > 0 ? rows : html`<li class="empty">${empty}</li>`}</ul>
      <${Rest} shown=${limit} total=${found.length} noun="services"
        hint="Unhealthy services are listed first. Use the filter to find others."
        onMore=${limit < MOST_ROWS ? () => setLimit(limit + ROWS) : undefined} />
      ${silent.length > 0 && html`<${Silent} hosts=${silent} />`}
    </section>
  `;
}

/**
 * @param {{hosts: string[]}} props
 * @returns {Markup}
 */
function Silent({ hosts }) {
  const names = hosts.length > 5 ? `${whole(hosts.length)} nodes` : hosts.join(", ");
  return html`<p class="rest">Traffic data is incomplete: no metrics from ${names}.</p>`;
}

/**
 * @param {{service: Service, rates: Map<string, Rate>[], ejected?: string}} props
 * @returns {Markup}
 */
function Row({ service, rates, ejected }) {
  const { name, image, ports, tone, state, why, schedule, running, wanted } = service;
  return html`
    <li>
      <a class="service ${tone}" href=${linkTo(name)} data-name=${name}>
        <span class="name">
          <b class="cut" title=${name}>${name}</b>
          <small class="cut">${[...ports, image.split("@")[0]].join(" · ")}</small>
        </span>
        <${State} tone=${tone} word=${state} />
        <span class="replicas">
          ${whole(running)}/${whole(wanted)}<span class="unseen"> tasks</span>
        </span>
        <${TrafficLine} name=${name} rates=${rates} />
        ${schedule && html`<small class="runs">${runs(schedule)}</small>`}
        ${why && html`<span class="why">${why}</span>`}
        ${ejected && html`<span class="why bad">${ejected}</span>`}
      </a>
    </li>
  `;
}
