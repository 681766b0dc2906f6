// CPU and memory: figures, meters, and curves of the last hour.

import { UNKNOWN, cpus, size } from "./format.js";
import { html } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Curve, Usage, View } from "./view.js" */

/** @typedef {"cpu" | "memory"} Resource */

/** The number of minutes that a full curve covers. */
const MINUTES = 60;
/** The share from which a meter is drawn as a warning. */
const NEARLY_FULL = 0.9;

/**
 * For each resource: its fields in `Usage`, the unit of its curve, the least height of a curve, so
 * that the noise of an idle service stays flat, and how an amount is written.
 */
const RESOURCES = /** @type {const} */ ({
  cpu: { title: "CPU", used: "Cpu", total: "CpuTotal", unit: 1e6, least: 1e8, show: cpus },
  memory: {
    title: "Memory", used: "Memory", total: "MemoryTotal", unit: 1024, least: 2 ** 24, show: size,
  },
});

/**
 * The sum for some nodes or services, with its curves. A figure is unknown if no one has it.
 * @param {string[]} ids
 * @param {View} view
 * @returns {{usage: Usage, curve: Curve}}
 */
export function sumOf(ids, view) {
  /** @type {(all: (number | null | undefined)[]) => number | null} */
  const sum = (all) => {
    const known = all.filter((value) => typeof value === "number");
    return known.length > 0 ? known.reduce((a, b) => a + b) : null;
  };
  const all = ids.flatMap((id) => view.usage.get(id) ?? []);
  const curves = ids.flatMap((id) => view.curves.get(id) ?? []);
  const length = Math.max(0, ...curves.map((curve) => curve.cpu.length));
  /** @type {(resource: Resource) => (number | null)[]} */
  const points = (resource) => {
    return Array.from({ length }, (_, i) => sum(curves.map((of) => of[resource].at(i - length))));
  };
  const [Cpu, Memory] = [sum(all.map((of) => of.Cpu)), sum(all.map((of) => of.Memory))];
  return {
    usage: { id: "", Cpu, Memory, OomKills: null },
    curve: { id: "", cpu: points("cpu"), memory: points("memory") },
  };
}

/**
 * The amounts of the last hour, which end with the current one.
 * @param {Resource} resource
 * @param {Usage | undefined} usage
 * @param {Curve | undefined} curve
 * @returns {(number | null)[]}
 */
function history(resource, usage, curve) {
  const { used, unit } = RESOURCES[resource];
  const past = (curve?.[resource] ?? []).map((value) => (value === null ? null : value * unit));
  return [...past, usage?.[used] ?? null];
}

/**
 * A line with a gap wherever a figure was unknown. In the first hour it uses the whole width too.
 * @param {{values: (number | null)[], top: number}} props
 * @returns {Markup}
 */
function Line({ values, top }) {
  const step = MINUTES / Math.max(1, values.length - 1);
  /** @type {[number, number][][]} */
  const runs = [[]];
  values.forEach((value, i) => {
    if (value === null) runs.push([]);
    else runs.at(-1)?.push([i * step, 19.5 - 18 * Math.min(1, value / top)]);
  });
  const lines = runs.filter((run) => run.length > 1).map((run) => {
    const [points, from, to] = [run.join(" "), run[0][0], run[run.length - 1][0]];
    return html`<polygon points="${from},20 ${points} ${to},20" /><polyline points=${points} />`;
  });
  return html`
    <svg class="curve" viewBox="0 0 ${MINUTES} 20" preserveAspectRatio="none" aria-hidden="true">
      ${lines}
    </svg>
  `;
}

/**
 * A figure above its small curve, for the row of a service or stack. Blank if it is unknown.
 * @param {{resource: Resource, usage?: Usage, curve?: Curve}} props
 * @returns {Markup}
 */
export function Figure({ resource, usage, curve }) {
  const { title, used, least, show } = RESOURCES[resource];
  const values = history(resource, usage, curve);
  const top = Math.max(least, ...values.map((value) => value ?? 0));
  if (typeof usage?.[used] !== "number") return html`<span class="used ${resource}" />`;
  return html`
    <span class="used ${resource}" title=${title}>
      <span>${show(usage?.[used])}${resource === "cpu" && html`<small> CPU</small>`}</span>
      <${Line} values=${values} top=${top} />
    </span>
  `;
}

/**
 * How full a node is, with its curve.
 * @param {{resource: Resource, usage?: Usage, curve?: Curve}} props
 * @returns {Markup}
 */
export function Meter({ resource, usage, curve }) {
  const { title, used, total, show } = RESOURCES[resource];
  const [amount, capacity] = [usage?.[used] ?? null, usage?.[total] ?? null];
  const share = amount !== null && capacity ? amount / capacity : null;
  return html`
    <div class="meter ${resource} ${(share ?? 0) >= NEARLY_FULL ? "bad" : ""}">
      <small>${title}</small>
      <b>${share === null ? UNKNOWN : `${Math.round(100 * share)}%`}</b>
      <small class="cut">${show(amount)} of ${show(capacity)}</small>
      <${Line} values=${history(resource, usage, curve)} top=${capacity ?? Infinity} />
    </div>
  `;
}

/**
 * Both curves in large, for the details of a node or service.
 * @param {{id: string, view: View}} props
 * @returns {Markup}
 */
export function Charts({ id, view }) {
  const [usage, curve] = [view.usage.get(id), view.curves.get(id)];
  const charts = /** @type {Resource[]} */ (["cpu", "memory"]).map((resource) => {
    const { title, used, total, least, show } = RESOURCES[resource];
    const values = history(resource, usage, curve);
    const known = values.filter((value) => value !== null);
    const highest = known.length > 0 ? Math.max(...known) : null;
    const top = usage?.[total] ?? Math.max(least, highest ?? 0);
    return html`
      <figure class="chart ${resource}">
        <figcaption>
          <small>${title}</small> <b>${show(usage?.[used])}</b>
          ${usage?.[total] && html`<small>of ${show(top)}</small>`}
          <small class="range">highest in ${Math.max(1, values.length - 1)} min: ${show(highest)}</small>
        </figcaption>
        <${Line} values=${values} top=${top} />
      </figure>
    `;
  });
  return html`<div class="charts">${charts}</div>`;
}
