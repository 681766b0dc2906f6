// The details of a volume: its snapshots and last operations, and the question before a restore.

import { Actions, Confirm } from "./actions.js";
import { linkToNode } from "./address.js";
import { date, diskSize, relative } from "./format.js";
import { When, links, volumeFacts } from "./inventory.js";
import { Facts, Rest, State } from "./parts.js";
import { useRecord, useResponse } from "./record.js";
import { post } from "./stream.js";
import { html, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Volume } from "./view.js" */

/**
 * As in `/orch/volume-snapshots`.
 * @typedef {object} Snapshot
 * @property {string} ID
 * @property {string} Time
 * @property {number | null} Size
 * @property {string} Repository
 * @property {string} Cluster
 * @property {string} Timeline
 * @property {boolean} Complete
 * @property {boolean} Default
 * @property {boolean} StartedEmpty
 * @property {string} Note
 * @property {string} Relation
 * @property {Record<string, string>} [Companions]
 */
/** @typedef {{ID: string, Kind: string, EndedAt: string, Succeeded: boolean, Message: string}} Outcome */
/** @typedef {{obstacle: string | null, mayList: boolean, mayRestore: boolean, history: Outcome[]}} VolumeRecord */
/** @typedef {{volumes: Record<string, string | null>, moves: boolean, services: string[]}} Replacement */

/** The number of snapshots at first, and of those that each click adds. */
const ROWS = 10;

/**
 * @param {{volume: Volume, sizes: Map<string, string>}} props
 * @returns {Markup}
 */
export function OfVolume({ volume, sizes }) {
  const { name, why, tone, state, repository, others, verified } = volume;
  /** @type {VolumeRecord | null} */
  const record = useRecord("volume", name, state);
  const [chosen, choose] = useState(/** @type {Snapshot | null} */ (null));
  const facts = [
    ...Object.entries(volumeFacts(sizes)).map(([term, value]) => [term, value(volume)]),
    ["Last verified", verified ? html`<${When} time=${verified} />` : repository && "never"],
    ["Other copies", links(others, linkToNode)],
  ];
  const snapshots = !repository
    ? html`<p>To back it up, give its service the label <code>orch.volumes.backup.to=SECRET</code>.</p>`
    : record?.mayList
      ? html`<${Snapshots} volume=${volume} record=${record} onChoose=${choose} />`
      : record && html`<p>Your role cannot list snapshots.</p>`;
  return html`
    ${chosen
      ? html`<${Restore} key=${chosen.ID} volume=${volume} snapshot=${chosen} onEnd=${() => choose(null)} />`
      : html`<${Actions} path="volumes/${name}" name=${name} record=${record} />`}
    <div class="part">
      ${why && html`<p class="why ${tone}">${why}</p>`}
      ${!why && record?.obstacle && html`<p class="why idle">${record.obstacle}</p>`}
      <${Facts} facts=${facts} />
      ${record && record.history.length > 0 && html`<${History} outcomes=${record.history} />`}
      <h3>Snapshots</h3>
      ${snapshots}
    </div>
  `;
}

/**
 * The repository is read once, and again after each operation.
 * @param {{volume: Volume, record: VolumeRecord, onChoose: (snapshot: Snapshot) => void}} props
 * @returns {Markup}
 */
function Snapshots({ volume: { name, repository, tone }, record, onChoose }) {
  /** @type {{value: {Snapshots: Snapshot[], Errors: string[]} | null, error: string}} */
  const { value, error } = useResponse(`volumes/${name}/snapshots`, `${repository} ${record.history[0]?.ID}`);
  const [limit, setLimit] = useState(ROWS);
  if (!value) return error ? html`<p class="why bad">${error}</p>` : html`<p>Reading ${repository}…</p>`;
  const all = [...value.Snapshots].reverse();
  const usual = all.find((snapshot) => snapshot.Default);
  const rows = all.slice(0, limit).map((snapshot) => html`
    <tr key="${snapshot.Repository}/${snapshot.ID}">
      <td>${date(snapshot.Time)} <small><${When} time=${snapshot.Time} /></small></td>
      <td><code>${snapshot.ID.slice(0, 8)}</code> <small>${remarks(snapshot, usual)}</small></td>
      <td class="number">${diskSize(snapshot.Size)}</td>
      <td class="number">
        ${record.mayRestore && snapshot.Complete && html`
          <button data-action="restore" disabled=${tone === "busy"} onClick=${() => onChoose(snapshot)}>
            Restore
          </button>
        `}
      </td>
    </tr>
  `);
  return html`
    ${value.Errors.map((text) => html`<p class="why busy">${text}</p>`)}
    ${usual?.Note && html`<p class="why busy">${usual.Note}</p>`}
    ${all.length === 0 && value.Errors.length === 0 && html`<p>There are none yet.</p>`}
    ${all.length > 0 && html`
      <table class="tasks snapshots">
        <thead><tr><th>Taken</th><th>Snapshot</th><th class="number">Size</th><td /></tr></thead>
        <tbody>${rows}</tbody>
      </table>
    `}
    <${Rest} shown=${limit} total=${all.length} noun="snapshots" onMore=${() => setLimit(limit + ROWS)} />
  `;
}

/**
 * What tells a snapshot from the one that `orchctl volume restore` takes by default.
 * @param {Snapshot} snapshot
 * @param {Snapshot} [usual]
 * @returns {string}
 */
function remarks(snapshot, usual = snapshot) {
  const all = [
    snapshot.Default && "default",
    !snapshot.Complete && "incomplete",
    snapshot.Relation === "inherited" && "inherited",
    ["descendant", "sibling"].includes(snapshot.Relation) && "by a restored copy of the cluster",
    snapshot.Cluster !== usual.Cluster ? "other cluster" : snapshot.Timeline !== usual.Timeline && "other timeline",
    snapshot.StartedEmpty && snapshot.Timeline !== usual.Timeline && "which began with an empty volume",
    snapshot.Repository !== usual.Repository && `in ${snapshot.Repository}`,
  ];
  return all.filter(Boolean).join(", ");
}

/**
 * Asks orchd what a restore would replace, and then the user.
 * @param {{volume: Volume, snapshot: Snapshot, onEnd: () => void}} props
 * @returns {Markup}
 */
function Restore({ volume: { name, nodes }, snapshot: { ID, Time, Repository, Companions = {} }, onEnd }) {
  const companions = Object.entries(Companions).map(([other, id]) => `${other}=${id}`).join(",");
  const query = new URLSearchParams({ snapshot: ID, repository: Repository, with: companions });
  const path = `volumes/${name}/restore?${query}`;
  /** @type {{value: Replacement | null, error: string}} */
  const { value: plan, error } = useResponse(path);
  const others = Object.keys(plan?.volumes ?? {}).filter((other) => other !== name);
  const effects = plan && [
    `It returns to ${date(Time)} (${relative(Time, Date.now())}), without anything written since.`,
    plan.moves && "It is restored on another node.",
    plan.services.length > 0 && `The tasks of ${plan.services.join(", ")} restart.`,
    plan.volumes[name] && `The present data stays on ${nodes.join(", ")} as an old copy.`,
  ];
  const together = others.length > 0 && `Also replaced, from the same backup if it has them: ${others.join(", ")}.`;
  return html`
    <${Confirm} question="Replace the data of ${name} with snapshot ${ID.slice(0, 8)}?" label="Replace data"
      isDestructive effects=${effects ?? []} warnings=${[together, error]}
      act=${plan && (() => post(path, plan))} onEnd=${onEnd} />
  `;
}

/**
 * @param {{outcomes: Outcome[]}} props
 * @returns {Markup}
 */
function History({ outcomes }) {
  const rows = outcomes.slice(0, 3).map(({ ID, Kind, EndedAt, Succeeded, Message }) => html`
    <tr key=${ID}>
      <td><${State} tone=${Succeeded ? "good" : "bad"} word=${Succeeded ? Kind : `${Kind} failed`} /></td>
      <td>${Message}</td>
      <td class="number"><${When} time=${EndedAt} /></td>
    </tr>
  `);
  return html`
    <table class="tasks history">
      <thead><tr><th>Operation</th><th>Result</th><th class="number">Ended</th></tr></thead>
      <tbody>${rows}</tbody>
    </table>
  `;
}
