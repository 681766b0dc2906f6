// The list of services: a row for each stack, which opens, and for each service outside of one.

import { linkTo, useParameter, viewLink } from "./address.js";
import { count, ownName, runs, whole } from "./format.js";
import { Rest, Search, Site, State, TrafficLine, matcher } from "./parts.js";
import { Figure, sumOf } from "./usage.js";
import { html, useMemo, useState } from "./vendor/preact.js";
import { troubleFirst } from "./view.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Service, Tone, View } from "./view.js" */

/**
 * A stack, or a service that is in none.
 * @typedef {{name: string, tone: Tone, isStack: boolean, services: Service[]}} Group
 */

/** The number of rows at first, and of those that each click adds. */
const ROWS = 40;
const MOST_ROWS = 400;
/** A closed stack still shows this many of its services that have a problem. */
const TROUBLED = 3;

/**
 * The services that have each word of the filter in their name, stack, image, state, ports or nodes.
 * @param {View} view
 * @param {string} filter
 * @returns {Service[]}
 */
function matching({ services, hosts }, filter) {
  if (!filter.trim()) return [...services.values()];
  /** @type {Map<string, Set<string>>} */
  const nodes = new Map();
  for (const host of hosts.values()) {
    for (const { service } of host.tasks) {
      nodes.set(service, (nodes.get(service) ?? new Set()).add(host.name));
    }
  }
  const matches = matcher(filter);
  return [...services.values()].filter(({ id, name, stack, image, state, ports }) => {
    return matches([name, stack, image, state, ...ports, ...(nodes.get(id) ?? [])].join(" "));
  });
}

/**
 * The services that decide a stack's state. Jobs that have ended do so only if it has no others.
 * @param {Service[]} services
 * @returns {Service[]}
 */
function decisive(services) {
  const lasting = services.filter(({ state, tone }) => tone !== "good" || !["done", "scheduled"].includes(state));
  return lasting.length > 0 ? lasting : services;
}

/**
 * @param {Service[]} services With trouble first, so each stack gets the tone of its worst one.
 * @returns {Group[]}
 */
export function grouped(services) {
  /** @type {Map<string, Group>} */
  const groups = new Map();
  for (const service of services) {
    const { id, stack, tone } = service;
    const key = stack ? `stack ${stack}` : id;
    const name = stack || service.name;
    const group = groups.get(key) ?? { name, tone, isStack: Boolean(stack), services: [] };
    group.services.push(service);
    groups.set(key, group);
  }
  for (const group of groups.values()) group.tone = decisive(group.services)[0].tone;
  return [...groups.values()].sort(troubleFirst);
}

/**
 * The word for a stack's state.
 * @param {{tone: Tone, services: Service[]}} stack
 * @returns {string}
 */
export function stateOf({ tone, services }) {
  const alike = decisive(services).filter((service) => service.tone === tone);
  if (tone === "bad") return count(alike.length, "problem");
  return (alike.find((service) => service.running > 0) ?? alike[0]).state;
}

/**
 * The groups and their services, with those first that use the most.
 * @param {Group[]} groups
 * @param {View} view
 * @param {"Cpu" | "Memory"} field
 * @returns {Group[]}
 */
function largestFirst(groups, view, field) {
  /** @type {(service: Service) => number} */
  const used = ({ id }) => view.usage.get(id)?.[field] ?? 0;
  const sorted = groups.map((group) => {
    const services = [...group.services].sort((a, b) => used(b) - used(a));
    return { ...group, services, sum: services.reduce((sum, of) => sum + used(of), 0) };
  });
  return sorted.sort((a, b) => b.sum - a.sum);
}

/**
 * @param {{view: View}} props
 * @returns {Markup}
 */
export function Services({ view }) {
  const [filter, setFilter] = useParameter("filter");
  const [order, setOrder] = useParameter("sort");
  const [open, setOpen] = useParameter("open");
  const [limit, setLimit] = useState(ROWS);
  const found = useMemo(() => matching(view, filter), [view.services, view.hosts, filter]);
  const groups = useMemo(() => {
    const field = order === "cpu" ? "Cpu" : order === "memory" ? "Memory" : null;
    return field ? largestFirst(grouped(found), view, field) : grouped(found);
  }, [found, order, order && view.usage]);
  const opened = new Set(open.split(",").filter(Boolean));
  const rows = groups.flatMap((group) => {
    const { name, isStack, services } = group;
    /** @type {(service: Service) => Markup} */
    const row = (service) => html`<${Row} key=${service.id} service=${service} view=${view} />`;
    if (!isStack) return services.map(row);
    const isOpen = opened.has(name) || filter.trim() !== "";
    const others = [...opened].filter((other) => other !== name);
    const toggle = () => setOpen((opened.has(name) ? others : [...others, name]).join(","));
    const troubled = services.filter((service) => service.tone === "bad");
    const shown = isOpen ? services : troubled.slice(0, TROUBLED);
    const hidden = troubled.length - shown.length;
    const more = html`
      <li key="more ${name}"><button class="more bad" onClick=${toggle}>${count(hidden, "more problem")}</button></li>
    `;
    const head = html`<${StackRow} key="stack ${name}" stack=${group} view=${view}
      isOpen=${isOpen} onToggle=${toggle} />`;
    return [head, ...shown.map(row), ...(hidden > 0 ? [more] : [])];
  });
  const total = `${filter.trim() && `${whole(found.length)} of `}${whole(view.services.size)}`;
  const empty =
    view.services.size > 0
      ? "No service matches the filter."
      : html`<span>Add the first one with <code>orchctl compose up</code>.</span>`;
  return html`
    <section class="services" aria-labelledby="services">
      <header>
        <h2 id="services">Services <small>${total}</small></h2>
        <${Order} order=${order} onChange=${setOrder} />
        <${Search} label="Filter the services" shortcut="/" value=${filter} onChange=${setFilter} />
      </header>
      <div class="card">
        ${rows.length > 0 && html`<${Headers} />`}
        <ul>${rows.length > 0 ? rows.slice(0, limit) : html`<li class="empty">${empty}</li>`}</ul>
      </div>
      <${Rest} shown=${limit} total=${rows.length} noun="rows" hint="Use the filter to find others."
        onMore=${limit < MOST_ROWS ? () => setLimit(limit + ROWS) : undefined} />
      ${view.silent.length > 0 && html`<${Silent} hosts=${view.silent} />`}
    </section>
  `;
}

/** @returns {Markup} */
export function Headers() {
  return html`
    <div class="headers" aria-hidden="true">
      <span>Name</span><span>State</span><span>Tasks</span>
      <span>CPU</span><span>Memory</span><span>Traffic</span>
    </div>
  `;
}

/**
 * @param {{order: string, onChange: (order: string) => void}} props
 * @returns {Markup}
 */
function Order({ order, onChange }) {
  /** @type {(event: {currentTarget: HTMLSelectElement}) => void} */
  const choose = (event) => onChange(event.currentTarget.value);
  return html`
    <select aria-label="Order of the services" value=${order} onChange=${choose}>
      <option value="">Problems first</option>
      <option value="memory">Most memory</option>
      <option value="cpu">Most CPU</option>
    </select>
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
 * @param {{stack: Group, view: View, isOpen: boolean, onToggle: () => void}} props
 * @returns {Markup}
 */
function StackRow({ stack: { name, tone, services }, view, isOpen, onToggle }) {
  const { usage, curve } = useMemo(() => {
    return sumOf(services.map(({ id }) => id), view);
  }, [services, view.usage, view.curves]);
  const [url] = services.flatMap((service) => service.urls ?? []).sort();
  let [running, wanted] = [0, 0];
  for (const service of services) [running, wanted] = [running + service.running, wanted + service.wanted];
  return html`
    <li class="stack-row ${tone}">
      <button class="service stack ${tone}" data-stack=${name} aria-expanded=${isOpen}
        onClick=${onToggle}>
        <span class="name">
          <b>${name}</b>
          <small class="cut">stack · ${count(services.length, "service")}</small>
        </span>
        <${State} tone=${tone} word=${stateOf({ tone, services })} />
        <${Replicas} running=${running} wanted=${wanted} />
        <${Figure} resource="cpu" usage=${usage} curve=${curve} />
        <${Figure} resource="memory" usage=${usage} curve=${curve} />
      </button>
      <div class="stack-links">
        <a ...${viewLink("projects", name)} data-project=${name}>Open project</a>
        ${url && html`<span class="cut"><${Site} url=${url} text=${url.replace("https://", "")} /></span>`}
      </div>
    </li>
  `;
}

/**
 * @param {{running: number, wanted: number}} props
 * @returns {Markup}
 */
function Replicas({ running, wanted }) {
  return html`
    <span class="replicas">${whole(running)}/${whole(wanted)}<span class="unseen"> tasks</span></span>
  `;
}

/**
 * @param {{service: Service, view: View}} props
 * @returns {Markup}
 */
export function Row({ service, view }) {
  const { id, name, stack, image, ports, tone, state, why, schedule, running, wanted } = service;
  const [usage, curve, ejected] = [view.usage.get(id), view.curves.get(id), view.ejected[id]];
  return html`
    <li>
      <a class="service ${tone} ${stack ? "member" : ""}" href=${linkTo(name)} data-name=${name}>
        <span class="name">
          <b title=${name}>${ownName(name, stack)}</b>
          <small class="cut">${[...ports, image].join(" · ")}</small>
        </span>
        <${State} tone=${tone} word=${state} />
        <${Replicas} running=${running} wanted=${wanted} />
        <${Figure} resource="cpu" usage=${usage} curve=${curve} />
        <${Figure} resource="memory" usage=${usage} curve=${curve} />
        <${TrafficLine} name=${name} rates=${view.rates} />
        ${schedule && html`<small class="runs">${runs(schedule)}</small>`}
        ${why && html`<span class="why">${why}</span>`}
        ${ejected && html`<span class="why bad">${ejected}</span>`}
      </a>
    </li>
  `;
}
