// A project's last deployments, and the question before a rollback.

import { Confirm } from "./actions.js";
import { ownName } from "./format.js";
import { When } from "./inventory.js";
import { Brief, State } from "./parts.js";
import { useResponse } from "./record.js";
import { post } from "./stream.js";
import { html, useState } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */
/** @import { Tone } from "./view.js" */

/**
 * @typedef {object} Deployment
 * @property {number} number
 * @property {number | string} time
 * @property {string} author
 * @property {string | null} commit
 * @property {number | null} restores The deployment that this one has rolled back to.
 * @property {string[]} changes
 * @property {string} state
 * @property {Tone} tone
 * @property {string} why
 * @property {boolean} mayRestore
 */

/**
 * @param {{path: string, name: string, deployments: Deployment[]}} props The newest comes first.
 * @returns {Markup}
 */
export function Deployments({ path, name, deployments }) {
  const [chosen, choose] = useState(/** @type {number | null} */ (null));
  const rows = deployments.map((deployment) => {
    const { number, time, author, commit, restores, changes, state, tone, why, mayRestore } = deployment;
    const unchanged = author ? "No service changed." : "What ran before the history began.";
    return html`
      <li key=${number} class="deployment ${tone}" data-number=${number}>
        <b>#${number}</b>
        <${State} tone=${tone} word=${state} />
        <div class="what">
          <p>
            ${restores && html`<b>Rollback to #${restores}. </b>`}
            <${Brief} text=${changes.map((change) => ownName(change, name)).join(" · ") || unchanged} />
          </p>
          <small>
            <${When} time=${time} />${author && ` by ${author}`}${commit && html`, commit <code>${commit}</code>`}
          </small>
          ${why && html`<div class="why"><${Brief} text=${why} /></div>`}
        </div>
        ${chosen === number
          ? html`<${Rollback} path=${path} name=${name} number=${number} onEnd=${() => choose(null)} />`
          : mayRestore && html`<button data-action="rollback" onClick=${() => choose(number)}>Roll back to this</button>`}
      </li>
    `;
  });
  const empty = html`<li class="empty">Deployments with <code>orchctl compose up</code> appear here.</li>`;
  return html`
    <section class="deployments" aria-labelledby="deployments">
      <header><h2 id="deployments">History</h2></header>
      <ol class="card">${rows.length > 0 ? rows : empty}</ol>
    </section>
  `;
}

/**
 * Asks orchd what a rollback would change, and then the user.
 * @param {{path: string, name: string, number: number, onEnd: () => void}} props
 * @returns {Markup}
 */
function Rollback({ path, name, number, onEnd }) {
  const target = `${path}/rollback?to=${number}`;
  /** @type {{value: {revision: number, effects: string[]} | null, error: string}} */
  const { value: plan, error } = useResponse(target);
  return html`
    <${Confirm} question="Roll ${name} back to deployment #${number}?" label="Roll back"
      effects=${plan?.effects ?? []} warnings=${[error]}
      act=${plan && (() => post(target, { revision: plan.revision }))} onEnd=${onEnd} />
  `;
}
