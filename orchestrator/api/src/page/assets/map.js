// Which service speaks to which: as a drawing, and as a list for phones and screen readers.

import { linkTo } from "./address.js";
import { count, duration } from "./format.js";
import { BOX, arrange } from "./layout.js";
import { Rest, SHAPES } from "./parts.js";
import { html, useMemo, useState } from "./vendor/preact.js";
import { byName } from "./view.js";

/** @import { Route, Spot } from "./layout.js" */
/** @import { Markup } from "./vendor/preact.js" */
/** @import { Link, Service, View } from "./view.js" */

/** A drawing with more links cannot be read. */
const MOST_DRAWN = 30;
/** The number of links in the list at first, and of those that each click adds. */
const LISTED = 40;
/** The number of characters that fit into a box. */
const LETTERS = 14;
const ARROW = 8;

/** @type {(link: Link) => boolean} */
const fails = (link) => link.refused > 0 || link.denied > 0;

/**
 * Orders links by the magnitude of their figures only, so that rows seldom change places.
 * @param {Link} a
 * @param {Link} b
 * @returns {number}
 */
function refusedFirst(a, b) {
  /** @type {(link: Link) => number} */
  const digits = (link) => String(link.connections).length;
  const refused = Number(fails(b)) - Number(fails(a));
  return refused || digits(b) - digits(a) || byName(a.from, b.from) || byName(a.to, b.to);
}

/**
 * @param {Link} link
 * @returns {string}
 */
function describe({ from, to, connections, refused, denied }) {
  const denials = denied > 0 ? `, denied by policy ${count(denied, "time")}` : "";
  const refusals = refused > 0 ? `, refused ${count(refused, "time")}` : "";
  return `${from} to ${to}: ${count(connections, "connection")}${refusals}${denials}`;
}

/**
 * @param {{view: View}} props
 * @returns {Markup}
 */
export function ServiceMap({ view }) {
  const [wantsList, setWantsList] = useState(false);
  const links = useMemo(() => [...view.links].sort(refusedFirst), [view.links]);
  const drawable = useMemo(() => links.filter(({ from, to }) => from !== to), [links]);
  const isDrawn = drawable.length > 0 && !wantsList;
  const other = wantsList ? "As a map" : "As a list";
  const period = view.seconds === null ? "" : `last ${duration(view.seconds * 1000)}`;
  const toggle = html`<button onClick=${() => setWantsList(!wantsList)}>${other}</button>`;
  return html`
    <section class="map" aria-labelledby="map">
      <header>
        <h2 id="map">Connections <small>${period}</small></h2>
        ${drawable.length > 0 && toggle}
      </header>
      ${isDrawn && html`<${Drawing} links=${drawable} services=${view.services} />`}
      <${List} links=${links} empty=${period ? "No connections to services." : "Measuring…"} />
    </section>
  `;
}

/**
 * @param {{links: Link[], empty: string}} props
 * @returns {Markup}
 */
function List({ links, empty }) {
  const [limit, setLimit] = useState(LISTED);
  const rows = links.slice(0, limit).map(({ from, to, connections, refused, denied }) => html`
    <li key="${from} ${to}" data-from=${from} data-to=${to}>
      <span>
        <b>${from}</b> <span aria-hidden="true">→</span><span class="unseen">to</span> <b>${to}</b>
      </span>
      ${connections > 0 && html`<small>${count(connections, "connection")}</small>`}
      ${refused > 0 && html`<small class="refusal">✕ refused ${count(refused, "time")}</small>`}
      ${denied > 0 && html`<small class="refusal">✕ denied ${count(denied, "time")}</small>`}
    </li>
  `);
  return html`
    <div class="links">
      <ul class="card">
        ${rows.length > 0 ? rows : html`<li class="empty">${empty}</li>`}
      </ul>
      <${Rest} shown=${limit} total=${links.length} noun="links"
        onMore=${() => setLimit(limit + LISTED)} />
    </div>
  `;
}

/**
 * The map. While the pointer is on a box, the links of other boxes fade.
 * @param {{links: Link[], services: Map<string, Service>}} props
 * @returns {Markup}
 */
function Drawing({ links, services }) {
  const [pointed, point] = useState(/** @type {string | null} */ (null));
  const layout = useMemo(() => arrange(links.slice(0, MOST_DRAWN)), [links]);
  const named = useMemo(() => new Map([...services.values()].map((s) => [s.name, s])), [services]);
  const { boxes, routes, width, height } = layout;
  const isPointed = boxes.some(({ name }) => name === pointed);
  /** @type {(route: Route) => boolean} */
  const fades = ({ link }) => isPointed && link.from !== pointed && link.to !== pointed;
  // Refused links come last, so that they are drawn over the others.
  const ordered = [...routes].sort((a, b) => refusedFirst(b.link, a.link));
  const size = { maxWidth: `${width / 15}rem`, minWidth: `${width / 26}rem` };
  return html`
    <div class="drawing" aria-hidden="true">
      <div class="card" tabindex="-1">
        <svg viewBox="0 0 ${width} ${height}" style=${size}>
          ${ordered.map((route) => html`<${Arrow} route=${route} fades=${fades(route)} />`)}
          ${boxes.map((box) => {
            const service = named.get(box.name ?? "");
            return html`<${Box} key=${box.name} box=${box} service=${service} point=${point} />`;
          })}
        </svg>
      </div>
      <${Rest} shown=${MOST_DRAWN} total=${links.length} noun="links"
        hint="Refused and busy connections are shown first. See the list for all." />
    </div>
  `;
}

/**
 * A service, or another client such as "(outside)".
 * @param {{box: Spot, service?: Service, point: (name: string | null) => void}} props
 * @returns {Markup}
 */
function Box({ box, service, point }) {
  const name = box.name ?? "";
  // Names in a stack begin alike, so the end of a long name is kept too.
  const label = name.length > LETTERS ? `${name.slice(0, 5)}…${name.slice(6 - LETTERS)}` : name;
  return html`
    <a class="box ${service?.tone ?? "other"}" href=${service && linkTo(name)} tabindex="-1"
      transform="translate(${box.x} ${box.y})"
      onMouseEnter=${() => point(name)} onMouseLeave=${() => point(null)}>
      <title>${service ? `${name}: ${service.state}` : name}</title>
      <rect y=${-BOX.height / 2} width=${BOX.width} height=${BOX.height} rx="8" />
      ${service && html`<path d=${SHAPES[service.tone]} transform="translate(9 -7) scale(.875)" />`}
      <svg y=${-BOX.height / 2} width=${BOX.width - 2} height=${BOX.height}>
        <text x=${service ? 28 : BOX.width / 2} y="50%">${label}</text>
      </svg>
    </a>
  `;
}

/**
 * A link, which is thicker the more connections it has. A refused one is dashed and says so.
 * @param {{route: Route, fades: boolean}} props
 * @returns {Markup}
 */
function Arrow({ route: { link, spots }, fades }) {
  const direction = Math.sign(spots[1].x - spots[0].x);
  // A link that points left is lower, so that it does not hide the link in the other direction.
  const drop = direction < 0 ? 13 : 0;
  const reach = (direction * BOX.width) / 2;
  const [first, ...others] = spots.map(({ x, y }) => ({ x: x + BOX.width / 2, y: y + drop }));
  let [x, y] = [first.x + reach, first.y];
  let path = `M${x} ${y}`;
  others.forEach((next, index) => {
    const isLast = index === others.length - 1;
    const entry = next.x - reach - (isLast ? direction * ARROW : 0);
    const middle = (x + entry) / 2;
    path += `C${middle} ${y} ${middle} ${next.y} ${entry} ${next.y}`;
    [x, y] = [isLast ? entry : next.x + reach, next.y];
    path += `H${x}`;
  });
  // The word is right before the service that refuses, where it cannot mean another one.
  const refusal = html`
    <g transform="translate(${x - direction * 34} ${y})">
      <rect x="-33" y="-9" width="66" height="18" rx="9" />
      <text>${link.denied > 0 ? "✕ denied" : "✕ refused"}</text>
    </g>
  `;
  const thickness = Math.min(4, 1.2 + Math.log10(1 + link.connections) / 2);
  return html`
    <g class="arrow ${fails(link) ? "refused" : ""} ${fades ? "faded" : ""}"
      data-from=${link.from} data-to=${link.to}>
      <title>${describe(link)}</title>
      <path class="line" d=${path} stroke-width=${thickness} />
      <path class="head" d="M${x} ${y - 5}v10l${direction * ARROW} -5z" />
      ${fails(link) && refusal}
    </g>
  `;
}
