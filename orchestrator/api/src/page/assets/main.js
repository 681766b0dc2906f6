// Puts the page together. All text reaches the document through Preact as text nodes or values of
// attributes, so names and log lines never become HTML.

import { useChoice } from "./address.js";
import { useConnection } from "./connection.js";
import { Details } from "./details.js";
import { Events } from "./events.js";
import { Hosts } from "./hosts.js";
import { Addresses, Volumes } from "./inventory.js";
import { ServiceMap } from "./map.js";
import { Services } from "./services.js";
import { Bar, Door, Stale, Summary } from "./summary.js";
import { useTab } from "./tab.js";
import { html, render } from "./vendor/preact.js";

/** @import { Markup } from "./vendor/preact.js" */

/** @returns {Markup} */
function Page() {
  const connection = useConnection();
  const choice = useChoice();
  useTab(connection);
  const { view, phase } = connection;
  if (!view.summary) return html`<${Door} connection=${connection} />`;
  const isOld = phase === "broken";
  return html`
    ${isOld && html`<${Stale} connection=${connection} />`}
    <div class="page ${isOld ? "old" : ""}">
      <${Bar} manager=${view.summary.manager} isOld=${isOld} />
      <main>
        <${Summary} summary=${view.summary} view=${view} />
        <${Hosts} view=${view} />
        <${Services} view=${view} />
        <${Events} events=${view.events} />
        <${ServiceMap} view=${view} />
        <${Addresses} addresses=${view.addresses} />
        <${Volumes} volumes=${view.volumes} />
      </main>
    </div>
    ${choice && html`<${Details} choice=${choice} connection=${connection} />`}
  `;
}

render(html`<${Page} />`, document.body);
